//! Answers the API server's AdmissionReviews for new pods by adding resource requests and node
//! affinity. It never denies a pod.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::routing::post;
use berth_client::{Client, fail_open_limit};
use berth_conventions::resources::POD;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{GetPodPlacementRequest, GetPodPlacementResponse, PodFact, PodNetwork};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::warn;

use super::{Settings, elsewhere, mutation};
use crate::objects::{Object, Pod};

pub const PATH: &str = "/pods";

const NO_ANSWER_WARNING: &str = "Berth's servers did not answer, so this pod may be placed on a node that cannot give it its address";
const TERWAY_WARNING: &str = "Berth removed the request for Terway's aliyun/eni or aliyun/member-eni; choose the ENI type in a PodNetworking";

/// Returns how long to wait for the servers before admitting a pod without their answer. The limit
/// is long enough to cover a leader election.
pub fn time_limit() -> Duration {
    fail_open_limit(Duration::from_secs(2))
}

pub(super) fn router(berth: Client, settings: watch::Receiver<Option<Settings>>) -> Router {
    let answer = move |body: Bytes| async move {
        let settings = settings.borrow().clone().filter(|settings| settings.is_on);
        match review(&berth, settings, &body).await {
            Some(review) => Ok((
                [(header::CONTENT_TYPE, "application/json")],
                review.to_string(),
            )),
            None => Err((
                StatusCode::BAD_REQUEST,
                "send the AdmissionReview of a pod\n",
            )),
        }
    };
    Router::new().route(PATH, post(answer))
}

async fn review(berth: &Client, settings: Option<Settings>, body: &[u8]) -> Option<Value> {
    let review: Value = serde_json::from_slice(body).ok()?;
    let request = &review["request"];
    let pod = &request["object"];
    let fact = fact(request)?;
    let mut response = json!({"uid": request["uid"], "allowed": true});
    if let Some(settings) = settings.filter(|_| !mutation::is_mirror(pod)) {
        let placement = if elsewhere::requires_unsupported_node(pod) {
            Some(GetPodPlacementResponse::default())
        } else {
            placement(berth, settings.network, fact).await
        };
        let warnings = [
            placement.is_none().then_some(NO_ANSWER_WARNING),
            mutation::asks_for_terway(pod).then_some(TERWAY_WARNING),
        ];
        response["warnings"] = warnings.into_iter().flatten().collect();
        // If the servers did not answer, request only the resource that every Berth pod needs. Do
        // not also request a new address. The pod may already have a static address, and the extra
        // request could keep it from being scheduled.
        let placement = placement.unwrap_or_else(|| GetPodPlacementResponse {
            resources: vec![POD.to_owned()],
            ..GetPodPlacementResponse::default()
        });
        let patch = Value::from(mutation::patch(pod, &placement)?);
        response["patchType"] = "JSONPatch".into();
        response["patch"] = json!(ByteString(patch.to_string().into_bytes()));
    }
    Some(
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}),
    )
}

/// Converts the pod in an admission request into a report for the servers. The status is dropped:
/// if the pod is a copy of another pod, it still has the original's status during admission.
fn fact(request: &Value) -> Option<PodFact> {
    let pod = json!({"metadata": request["object"]["metadata"], "spec": request["object"]["spec"]});
    let Report::Pod(fact) = serde_json::from_str::<Pod>(&pod.to_string()).ok()?.fact() else {
        return None;
    };
    let namespace = request["namespace"].as_str()?.to_owned();
    Some(PodFact { namespace, ..fact })
}

/// Asks the servers which resources and node affinity the pod needs. Returns `None` if they do not
/// answer.
async fn placement(
    berth: &Client,
    network: PodNetwork,
    pod: PodFact,
) -> Option<GetPodPlacementResponse> {
    // Add no resource requests if the pod needs no address, or if it already has a `nodeName`. A
    // pod with a `nodeName` bypasses the scheduler. If its node lacked the resource, the kubelet
    // would reject the pod, and its controller would recreate it endlessly.
    if pod.no_address || !pod.node.is_empty() {
        return Some(GetPodPlacementResponse::default());
    }
    let request = GetPodPlacementRequest {
        network: Some(network),
        pod: Some(pod),
    };
    let answer = berth.within(time_limit()).get_pod_placement(request).await;
    answer.inspect_err(|error| warn!(%error, "cannot ask the servers where a new pod can run; it only requests {POD}")).ok()
}
