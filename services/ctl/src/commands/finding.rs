//! Implements `berthctl finding`, which lists the problems that the servers have detected, and lets
//! an administrator acknowledge a problem for a limited time.

use std::time::Duration;

use berth_proto::v1;
use clap::{ArgGroup, Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};

const EXAMPLES: &str = "\
Example:
  berthctl finding acknowledge AgentSilent/Node/worker-3 --for 2d --reason 'waits for a new disk'

Until the end, the finding fails neither `check` nor `status`, also if it goes away and comes back. Repeat the command to change the end.";

/// The subcommands of `berthctl finding`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the findings with their IDs, errors first
    #[command(after_help = "Example:\n  berthctl finding list --filter severity=error")]
    List,
    /// Accept one finding for a limited time, so that it does not fail `check` or `status`
    #[command(visible_alias = "ack", after_help = EXAMPLES)]
    Acknowledge(Acknowledge),
    /// End an acknowledgement early
    #[command(
        visible_alias = "unack",
        after_help = "Example:\n  berthctl finding unacknowledge AgentSilent/Node/worker-3"
    )]
    Unacknowledge {
        /// The finding's ID, as shown by `berthctl finding list`
        finding: String,
        #[command(flatten)]
        change: Change,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("end").required(true)))]
pub struct Acknowledge {
    /// The finding's ID, as shown by `berthctl finding list`
    finding: String,
    /// Why the finding is acceptable, up to 256 bytes; recorded in the history
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// When the acknowledgement ends; at most a year from now
    #[arg(long, value_name = "TIME", value_parser = end, group = "end")]
    until: Option<Moment>,
    /// How long the acknowledgement lasts from now, such as 2d
    #[arg(long = "for", value_name = "TIME", value_parser = time::parse_distance, group = "end")]
    lasts: Option<Duration>,
}

fn end(text: &str) -> Result<Moment, &'static str> {
    let ahead = time::parse(text).ok().filter(|end| *end > Moment::now());
    ahead.ok_or("expected a future date such as 2031-03-31 18:00; for a duration, use --for")
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::List => list(session).await,
            Self::Acknowledge(command) => command.run(session).await,
            Self::Unacknowledge { finding, change } => {
                let request = v1::UnacknowledgeFindingRequest {
                    change: Some(change.to_wire()),
                    finding: finding.clone(),
                };
                let done = session.client().unacknowledge_finding(request).await?;
                Ok(Box::new(Done::deleted(
                    "acknowledgement",
                    finding,
                    done.revision,
                )))
            }
        }
    }
}

impl Acknowledge {
    async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let lasts_ms =
            u64::try_from(self.lasts.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        let request = v1::AcknowledgeFindingRequest {
            change: Some(v1::Change {
                reason: self.reason,
                ..Default::default()
            }),
            finding: self.finding,
            until_wall_ms: self
                .until
                .map_or(Moment::now().0.saturating_add(lasts_ms), |until| until.0),
        };
        Ok(Box::new(
            session
                .client_with_long_timeout()
                .acknowledge_finding(request)
                .await?,
        ))
    }
}

async fn list(session: &Session) -> Result<Box<dyn Document>, Error> {
    let listed = session.client().list_warnings(Default::default()).await?;
    let mut items = [listed.warnings, listed.notes, listed.acknowledged].concat();
    for unused in listed.unused_acknowledgements {
        items.push(v1::Trouble {
            id: unused.finding.clone(),
            message: "not found at present".into(),
            acknowledgement: Some(unused),
            ..Default::default()
        });
    }
    let mut list = List::new(items, listed.revision);
    list.left_out = listed.left_out;
    if listed.reports_pending {
        list.left_out.push(
            "the leader is new, and has not heard all nodes yet; ask again in a minute".into(),
        );
    }
    Ok(Box::new(list))
}
