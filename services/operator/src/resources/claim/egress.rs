//! Handles the `egress` field of an `IPClaim`, which declares a source address that the selected
//! pods share for outgoing connections.

use berth_proto::v1::{EgressSpec, EgressStatus, SetEgressClaimRequest};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::{Value, json};

use super::IpClaim;
use crate::resources::pod_networking::selector_text;
use crate::resources::spec::{Problem, Row, Spec, Target};

/// The most pod names to list in the object's status, to keep it small. `berthctl claim show` lists
/// the rest.
const PODS_MAX: usize = 100;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Egress {
    pod_selector: Option<LabelSelector>,
    destinations: Vec<String>,
    ports_per_node: u32,
}

impl Egress {
    /// Returns the pod selector in the text form that `kubectl --selector` accepts.
    pub fn selector(&self) -> Result<String, Problem> {
        Ok(selector_text("egress.podSelector", &self.pod_selector)?.unwrap_or_default())
    }

    pub async fn put(
        &self,
        claim: &IpClaim,
        at: &Target<'_>,
        before: Option<&Row>,
    ) -> Result<(), Problem> {
        if let Some(Row { settings, .. }) = before
            && let Some(field) = claim.mismatched_field(settings)?
        {
            let message = format!(
                "the claim has {field} {}, which cannot change while nodes use it; edit the object to match, or create another IPClaim and \
                 then delete this one",
                settings[field]
            );
            return Err(Problem::new("Conflict", message));
        }
        let request = SetEgressClaimRequest {
            change: at.change(),
            name: claim.name(at),
            vswitches: claim.v_switch_options.clone(),
            addresses: claim.to_create(at).addresses,
            spec: Some(EgressSpec {
                pod_selector: self.selector()?,
                destinations: self.destinations.clone(),
                ports_per_node: self.ports_per_node,
            }),
        };
        at.berth.set_egress_claim(request).await?;
        Ok(())
    }
}

/// Adds an egress claim's settings and current state to `row`, from which the IPClaim's status is
/// written.
pub fn add_to_row(state: EgressStatus, row: &mut Row) {
    let spec = state.spec.unwrap_or_default();
    row.settings["egress"] = json!({
        "podSelector": spec.pod_selector, "destinations": spec.destinations, "portsPerNode": spec.ports_per_node, "deleted": state.is_ending,
    });
    let pods = state.pods.iter().take(PODS_MAX).map(|pod| &pod.name);
    let nodes = state.blocks.iter().map(|block| {
        json!({"name": block.node, "ports": format!("{}-{}", block.first_port, block.last_port)})
    });
    row.status["state"] = "egress".into();
    row.status["node"] = state.announcing.join(",").into();
    row.status["egress"] = json!({
        "pods": Vec::from_iter(pods), "nodes": Value::from_iter(nodes), "announcers": state.announcers,
    });
    row.unservable = Some(state.unready).filter(|why| !why.is_empty());
}
