//! Implements `berthctl flows`, which lists the network connections that the nodes have recorded.

mod watch;

use berth_proto::v1;
use clap::{Args, ValueEnum};

use crate::commands::holder_options::{not_empty, place_subject};
use crate::commands::holdings::pages;
use berthctl_common::error::Error;
use berthctl_common::options::period::Period;
use berthctl_common::output::Document;
use berthctl_common::output::pieces::Printed;
use berthctl_common::output::view::flow;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};

const EXAMPLES: &str = "\
Examples:
  berthctl flows --namespace shop --by workload
  berthctl flows shop/db-0 --port 5432 --since 1d -o csv
  berthctl flows 203.0.113.9 --since 'yesterday 09:00' --until 'yesterday 17:00'
  berthctl flows --denied --watch

A line sums up one caller's attempts to connect to one port, and its open connections. --watch prints only what is new.
One of a line's ends must match all names and addresses that you give; a node's address also finds the calls made under it.
Pods have the names of that moment, and a call of a Service shows its backend. What the answer lacks goes to stderr.";

/// List recorded connections: source, destination, port, count, and whether they were allowed
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Flows {
    /// An address or a pod; short for --ip or --pod
    #[arg(value_name = "ADDRESS_OR_POD", value_parser = not_empty)]
    subject: Option<String>,
    /// Only connections from or to this address, CIDR or range; several may be separated by commas
    #[arg(long, visible_aliases = ["address", "cidr"], value_name = "ADDRESSES", value_parser = not_empty)]
    ip: Option<String>,
    /// Only connections from or to this namespace's pods
    #[arg(short, long, value_name = "NAME", value_parser = not_empty)]
    namespace: Option<String>,
    /// Only connections from or to these pods, as NAME or NAMESPACE/NAME; * stands for any text
    #[arg(long, value_name = "PATTERN", value_parser = not_empty)]
    pod: Option<String>,
    /// Only connections from or to this workload's pods, as NAME or NAMESPACE/NAME
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    workload: Option<String>,
    /// Only connections that this node has recorded
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    node: Option<String>,
    /// Only connections to this port
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Only connections that NetworkPolicies denied, or that they would deny if they were enforced
    /// instead of audited
    #[arg(long)]
    denied: bool,
    /// Whether each line sums up the connections of a pod or of a whole workload
    #[arg(long, value_enum, ignore_case = true, default_value_t = Grouping::Pod)]
    by: Grouping,
    /// The start of the period [default: an hour before its end]
    #[arg(long, value_name = "TIME", value_parser = time::parse_past)]
    since: Option<Moment>,
    /// The end of the period, which is not included [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    until: Option<Moment>,
    /// Instead of listing connections, show how far back each node's records go
    #[arg(long, conflicts_with_all = ["subject", "ip", "namespace", "pod", "workload", "port", "denied", "by", "since", "until"])]
    retention: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Grouping {
    /// Sum up the connections between two pods or addresses
    Pod,
    /// Sum up the connections of all pods of a workload
    Workload,
}

impl Flows {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let is_retention = self.retention;
        let until = self.until;
        let request = self.into_request()?;
        let client = session.client_with_long_timeout();
        let answer = client.list_flows(request.clone()).await?;
        if is_retention {
            return Ok(Box::new(flow::Retention {
                items: answer.retention,
                gaps: answer.gaps,
            }));
        }
        let until_wall_ms = answer.until_wall_ms;
        let mut flows = flow::Flows::from(answer);
        // Show the end time that the user asked for. The request used the millisecond before it,
        // because the API's end is inclusive.
        if let Some(until) = until.filter(|_| until_wall_ms == request.until_wall_ms) {
            flows.until = until.rfc3339();
        }
        if flows.items.is_empty() {
            let names = v1::ListHintsRequest {
                namespace: request.namespace.clone(),
                pod: request.pod.clone(),
                workload: request.workload.clone(),
                ..Default::default()
            };
            if names != v1::ListHintsRequest::default() {
                flows.hints = pages::hints(session, names).await;
            }
            if request.from_wall_ms == 0 {
                flows
                    .hints
                    .push("only one hour was searched; go further back with --since".into());
            }
        }
        if session.listing().watch {
            watch::follow(session, request, flows, until_wall_ms).await?;
            return Ok(Box::new(Printed::default()));
        }
        Ok(Box::new(flows))
    }

    fn into_request(mut self) -> Result<v1::ListFlowsRequest, Error> {
        let period = Period {
            since: self.since,
            until: self.until,
        };
        if let Some(reversal) = period.reversed_error() {
            return Err(Error::Period(reversal));
        }
        place_subject(self.subject, &mut self.pod, &mut self.ip)?;
        Ok(v1::ListFlowsRequest {
            from_wall_ms: period.since_wall_ms(),
            // Subtract one millisecond, because `--until` is exclusive but the API's end time is
            // inclusive.
            until_wall_ms: self.until.map_or(0, |until| {
                until.0.saturating_sub(1).max(period.since_wall_ms())
            }),
            address: self.ip.map(pages::plain_address).unwrap_or_default(),
            namespace: self.namespace.unwrap_or_default(),
            pod: self.pod.unwrap_or_default(),
            workload: self.workload.unwrap_or_default(),
            node: self.node.unwrap_or_default(),
            port: self.port.unwrap_or(0).into(),
            // With `--retention`, we need only the retention times, which every response includes.
            // Asking for denied connections only keeps the response small.
            denied: self.denied || self.retention,
            by_workload: self.by == Grouping::Workload,
        })
    }
}
