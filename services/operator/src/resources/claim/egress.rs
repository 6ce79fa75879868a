//! The field `egress` of an `IPClaim`: an address that the selected pods share for their outgoing calls.

use berth_proto::v1::{EgressSpec, EgressStatus, SetEgressClaimRequest};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::{Value, json};

use super::IpClaim;
use crate::resources::pod_networking::text;
use crate::resources::spec::{Problem, Row, Spec, Target};

/// More names would make the status large, and `berthctl claim show` has the rest.
const PODS_MAX: usize = 100;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Egress {
    pod_selector: Option<LabelSelector>,
    destinations: Vec<String>,
    ports_per_node: u32,
}

impl Egress {
    /// The selector as `kubectl` takes it.
    pub fn selector(&self) -> Result<String, Problem> {
        Ok(text("egress.podSelector", &self.pod_selector)?.unwrap_or_default())
    }

    pub async fn put(
        &self,
        claim: &IpClaim,
        at: &Target<'_>,
        before: Option<&Row>,
    ) -> Result<(), Problem> {
        if let Some(Row { settings, .. }) = before
            && let Some(field) = claim.moved(settings)?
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

/// Adds an egress claim's spec and state to its row.
pub fn show(state: EgressStatus, row: &mut Row) {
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
