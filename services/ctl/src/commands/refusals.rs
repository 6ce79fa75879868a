//! Implements `berthctl refusals`, which lists the pods that were refused an address.

use std::collections::BTreeMap;

use berth_client::Client;
use berth_proto::v1;
use clap::Args;

use crate::commands::check::Replicas;
use crate::commands::denials::subject;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view;
use berthctl_common::output::view::refusal::RefusalList;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};

const EXAMPLES: &str = "\
Examples:
  berthctl refusals
  berthctl refusals --pod shop/db-0
  berthctl refusals --namespace shop --since '1h ago' --filter reason=SubnetFull -o csv

Each server records the requests that it refused as the leader, so this command queries all servers. A pod stays in the list
after it gets an address.";

/// List pods that were refused an address, with the reason, count and time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Refusals {
    /// Only pods of this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Only this pod: NAMESPACE/NAME, or NAME with --namespace
    #[arg(long)]
    pod: Option<String>,
    /// Only pods on this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only pods whose latest refusal was at or after this time
    #[arg(long, value_name = "TIME", value_parser = time::parse_past)]
    since: Option<Moment>,
}

impl Refusals {
    /// Queries every server and merges the results, because each server only records the refusals
    /// from its own time as leader.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let (namespace, pod) = subject(self.namespace, self.pod)?;
        let request = v1::ListRefusedPodsRequest {
            namespace,
            pod,
            node: self.node.unwrap_or_default(),
            stale: true,
        };
        let ask = |client: Client| {
            let request = request.clone();
            async move { client.list_refused_pods(request).await }
        };
        let replicas = Replicas::discover(session, false).await?;
        let mut answers = Vec::new();
        let mut failures = Vec::new();
        for (endpoint, answer) in session.each(&replicas.endpoints, ask).await? {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => failures.push((endpoint, error)),
            }
        }
        if answers.is_empty()
            && let Some((_, error)) = failures.pop()
        {
            return Err(error);
        }
        let mut list = merged(answers, self.since.map_or(0, |moment| moment.0));
        let silent = failures.iter().map(|(endpoint, error)| {
            format!(
                "the list may be incomplete: cannot ask the server {endpoint} which pods it refused an address: {}",
                error.to_full_message()
            )
        });
        let unknown = replicas.unknown.iter().map(|member| {
            format!("the list may be incomplete: cannot ask {member} which pods it refused an address, because its endpoint is not known yet; \
                     try again")
        });
        list.left_out.extend(silent.chain(unknown));
        Ok(Box::new(list))
    }
}

/// Merges the servers' lists, newest first. Entries for the same pod, node and reason from
/// different leaders are combined into one.
fn merged(answers: Vec<v1::ListRefusedPodsResponse>, since_wall_ms: u64) -> RefusalList {
    let dropped = answers
        .iter()
        .map(|answer| answer.dropped_until_wall_ms)
        .max().filter(|until| *until > since_wall_ms).map(|until| {
        format!(
            "pods that were refused an address up to {} may be missing from the list: the servers keep only the newest refusals",
            view::moment(until)
        )
    });
    let mut all: Vec<_> = answers.into_iter().flat_map(|answer| answer.pods).collect();
    all.sort_by_key(|refused| std::cmp::Reverse(refused.last_wall_ms));
    let mut items = Vec::<v1::RefusedPod>::new();
    let mut places = BTreeMap::new();
    for refused in all {
        let key = [
            &refused.cluster,
            &refused.namespace,
            &refused.pod,
            &refused.node,
            &refused.reason,
        ]
        .map(String::clone);
        let place = *places.entry(key).or_insert(items.len());
        match items.get_mut(place) {
            Some(newest) => {
                newest.count += refused.count;
                newest.first_wall_ms = newest.first_wall_ms.min(refused.first_wall_ms);
            }
            None => items.push(refused),
        }
    }
    items.retain(|refused| refused.last_wall_ms >= since_wall_ms);
    RefusalList {
        items,
        left_out: Vec::from_iter(dropped),
    }
}
