//! Implements `berthctl operator`, which stops pods from waiting for an absent berth-operator.

use berth_proto::v1;
use clap::{Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::facts::Dismissed;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Example:
  berthctl operator dismiss --reason 'the operator is removed for good'

Pods then start without the labels and owners that the operator reports. No PodNetworking, claim template or egress selector applies to
them, so they may get ordinary addresses and security groups until they are re-created. Annotations still count if the runtime passes
them on. The TTLs of unused claims run again. The operator's next report undoes this command, which needs only Berth's servers.";

/// The subcommands of `berthctl operator`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Dismiss(Dismiss),
}

/// Start the pods that wait for berth-operator, even if they then get ordinary addresses
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Dismiss {
    /// The Kubernetes cluster whose operator is away
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
    #[command(flatten)]
    change: Change,
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let Self::Dismiss(Dismiss { cluster, change }) = self;
        let request = v1::DismissOperatorRequest {
            change: Some(change.to_wire()),
            cluster: cluster.clone(),
        };
        let revision = session.client().dismiss_operator(request).await?.revision;
        Ok(Box::new(Dismissed { cluster, revision }))
    }
}
