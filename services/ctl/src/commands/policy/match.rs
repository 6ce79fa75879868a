//! Implements `berthctl policy match`, which shows the PodNetworking rule that applies to a pod.

use berth_proto::v1;
use clap::Args;

use crate::commands::allocation::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::pod_networking;
use berthctl_common::session::Session;

/// Show which PodNetworking rule applies to a pod, and why the others do not
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl policy match shop/db-0")]
pub struct Match {
    /// An existing pod, as NAMESPACE/NAME
    pod: PodName,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
}

// === impl Match ===

impl Match {
    /// Asks the leader to match the pod against the rules, since only the leader has the pod's
    /// labels.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let pod = self.pod.to_string();
        let request = v1::MatchPodRequest {
            cluster: self.cluster,
            namespace: self.pod.namespace,
            pod: self.pod.name,
        };
        let answer = session.client().match_pod(request).await?;
        Ok(Box::new(pod_networking::Match { pod, answer }))
    }
}
