//! Implements `berthctl allocation explain`, which shows a pod's addresses or why it has none.

use std::collections::BTreeSet;

use berth_conventions::input::parse_service;
use berth_proto::v1;
use clap::Args;

use super::list::all_pages;
use super::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::explanation::Explanation;
use berthctl_common::session::Session;

/// The API takes a Service in place of a pod if the name has this prefix.
const SERVICE_PREFIX: &str = "svc/";

/// Explain a pod's state: which addresses it has, what it is waiting for, and what to do
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  berthctl explain shop/db-0\n  berthctl explain shop/svc/web")]
pub struct Explain {
    /// The pod, as NAMESPACE/NAME; or a Service, as NAMESPACE/svc/NAME or by its DNS name
    #[arg(value_parser = pod_or_service)]
    pod: PodName,
    /// Also show every field of the pod's allocations and claim
    #[arg(short, long)]
    verbose: bool,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Explain ===

impl Explain {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let pod = self.pod.to_string();
        let request = v1::ExplainPodRequest {
            cluster: self.cluster,
            namespace: self.pod.namespace,
            pod: self.pod.name,
            stale: self.freshness.stale,
        };
        let mut answer = session.client().explain_pod(request.clone()).await?;
        if answer.allocations.is_empty() && !request.pod.starts_with(SERVICE_PREFIX) {
            answer
                .findings
                .extend(other_cluster_hints(session, request).await);
        }
        Ok(Box::new(Explanation {
            pod,
            answer,
            is_verbose: self.verbose,
        }))
    }
}

/// Parses a pod's name, or a Service's in any form that `berthctl trace` accepts.
fn pod_or_service(text: &str) -> Result<PodName, String> {
    match parse_service(text) {
        Some((namespace, name)) => Ok(PodName {
            namespace,
            name: format!("{SERVICE_PREFIX}{name}"),
        }),
        None => text.parse(),
    }
}

/// Returns a hint for each other Kubernetes cluster in which a pod with the same name has an
/// address. The hints are optional, so errors are ignored.
async fn other_cluster_hints(
    session: &Session,
    explain_request: v1::ExplainPodRequest,
) -> BTreeSet<String> {
    let request = v1::ListAllocationsRequest {
        namespace: explain_request.namespace,
        pod: explain_request.pod,
        stale: explain_request.stale,
        ..Default::default()
    };
    let all = all_pages(session, request).await.unwrap_or_default().items;
    all.into_iter()
        .filter_map(|allocation| Some(allocation.attachment?.cluster))
        .filter(|cluster| *cluster != explain_request.cluster)
        .map(|cluster| {
            format!(
                "A pod of this name has an address in another cluster; add --cluster {cluster}."
            )
        })
        .collect()
}
