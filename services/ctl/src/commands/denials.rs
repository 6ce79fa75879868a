//! Implements `berthctl denials`, which lists the connections that NetworkPolicies have recently
//! blocked.

use berth_proto::v1;
use clap::Args;

use crate::commands::allocation::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::network_policy::DenialList;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl denials
  berthctl denials --pod shop/db-0 --watch
  berthctl denials --namespace shop --filter port=53 -o csv

The leader keeps this list in memory, so it is reset when the leader changes.";

/// List the connections that NetworkPolicies recently denied, newest first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Denials {
    /// Only denied connections from or to pods of this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Only denied connections from or to this pod: NAMESPACE/NAME, or NAME with --namespace
    #[arg(long)]
    pod: Option<String>,
    /// Only connections that this node has denied
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

// === impl Denials ===

impl Denials {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let (namespace, pod) = subject(self.namespace, self.pod)?;
        let request = v1::ListDenialsRequest {
            namespace,
            pod,
            node: self.node.unwrap_or_default(),
        };
        let answer = session.client().list_denials(request).await?;
        Ok(Box::new(DenialList {
            items: answer.denials,
            dropped: answer.dropped,
        }))
    }
}

/// Combines the `--namespace` and `--pod` options into a namespace and a pod name. An empty string
/// in the result matches everything.
pub(crate) fn subject(
    namespace: Option<String>,
    pod: Option<String>,
) -> Result<(String, String), Error> {
    let Some(pod) = pod else {
        return Ok((namespace.unwrap_or_default(), String::new()));
    };
    match (pod.parse::<PodName>(), namespace) {
        (Ok(pod), Some(other)) if pod.namespace != other => Err(Error::with_remedy(
            format!("the pod {pod} is not in the namespace {other}"),
            "leave out --namespace",
        )),
        (Ok(pod), _) => Ok((pod.namespace, pod.name)),
        (Err(_), Some(namespace)) if !pod.contains('/') => Ok((namespace, pod)),
        (Err(why), _) => Err(Error::with_remedy(
            why,
            "or give only the pod's name, and its namespace with --namespace",
        )),
    }
}
