//! Handles the `egress` field of an `IPClaim`, which declares a source address that the selected
//! pods share for outgoing connections.

use berth_proto::v1::{EgressSpec, EgressStatus, PortBlock, SetEgressClaimRequest};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::{Value, json};

use super::IpClaim;
use crate::resources::pod_networking::selector_text;
use crate::resources::problem::{Problem, ProblemKind};
use crate::resources::spec::{Row, Spec, Target};

/// The most pod names to list in the object's status, to keep it small. `berthctl claim show` lists
/// the rest.
const PODS_MAX: usize = 100;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Egress {
    pod_selector: Option<LabelSelector>,
    destinations: Vec<String>,
    except: Vec<String>,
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
            return Err(Problem::new(ProblemKind::Conflict, message));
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
                except: self.except.clone(),
            }),
        };
        at.berth.set_egress_claim(request).await?;
        Ok(())
    }
}

/// Returns true if `row` is an egress claim that is suspended, because an earlier namespace of the
/// same name was deleted.
pub fn is_suspended(row: &Row) -> bool {
    row.settings["egress"]["suspended"] == true
}

/// Adds an egress claim's settings and current state to `row`, from which the IPClaim's status is
/// written.
pub fn add_to_row(state: EgressStatus, row: &mut Row) {
    let spec = state.spec.unwrap_or_default();
    row.settings["egress"] = json!({
        "podSelector": spec.pod_selector, "destinations": spec.destinations, "portsPerNode": spec.ports_per_node, "deleted": state.is_ending,
    });
    // Omit an empty `except` list. The object's status holds a digest of these settings, and stored
    // digests were computed without this field. If the digest changed, an upgrade would apply every
    // object again.
    if !spec.except.is_empty() {
        row.settings["egress"]["except"] = spec.except.into();
    }
    if state.is_suspended {
        row.settings["egress"]["suspended"] = true.into();
    }
    let pods = state.pods.iter().take(PODS_MAX).map(|pod| &pod.name);
    row.status["state"] = "egress".into();
    row.status["node"] = state.announcing.join(",").into();
    row.status["egress"] = json!({
        "pods": Vec::from_iter(pods), "nodes": ports_by_node(&state.blocks), "announcers": state.announcers,
    });
    row.unservable = Some(state.unready).filter(|why| !why.is_empty());
}

/// Returns the status field `egress.nodes`, which lists each node's source ports. The nodes are
/// sorted by their lowest port. A node's adjacent port ranges are merged, and the resulting ranges
/// are joined with commas.
fn ports_by_node(blocks: &[PortBlock]) -> Value {
    let mut nodes = Vec::from_iter(berth_proto::v1::ranges_by_node(blocks));
    nodes.sort_by_key(|(_, ranges)| ranges.first().map(|ports| *ports.start()));
    Value::from_iter(nodes.into_iter().map(|(name, ranges)| {
        let texts = Vec::from_iter(
            ranges
                .iter()
                .map(|ports| format!("{}-{}", ports.start(), ports.end())),
        );
        json!({"name": name, "ports": texts.join(",")})
    }))
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::{Claim, EgressSpec, EgressStatus, PortBlock};
    use serde_json::json;

    use super::Row;

    fn row(except: &[&str], blocks: Vec<PortBlock>) -> Row {
        let spec = EgressSpec {
            except: Vec::from_iter(except.iter().map(ToString::to_string)),
            ports_per_node: 2_016,
            ..EgressSpec::default()
        };
        let status = EgressStatus {
            spec: Some(spec),
            blocks,
            ..EgressStatus::default()
        };
        Row::from(Claim {
            egress: Some(Box::new(status)),
            ..Claim::default()
        })
    }

    /// Promise: a claim without exceptions has the settings that release 0.8.0 hashed, so an upgrade
    /// applies no object again. A claim with exceptions has other settings.
    #[test]
    fn an_upgrade_keeps_the_digest() {
        let released =
            json!({"podSelector": "", "destinations": [], "portsPerNode": 2016, "deleted": false});
        assert_eq!(row(&[], Vec::new()).settings["egress"], released);
        assert_ne!(
            row(&["10.0.0.0/8"], Vec::new()).settings["egress"],
            released
        );
    }

    /// Promise: an object is applied again while its claim is suspended, and only then.
    #[test]
    fn a_suspended_claim_is_declared_again() {
        for is_suspended in [true, false] {
            let status = EgressStatus {
                is_suspended,
                ..EgressStatus::default()
            };
            let row = Row::from(Claim {
                egress: Some(Box::new(status)),
                ..Claim::default()
            });
            assert_eq!(super::is_suspended(&row), is_suspended);
        }
    }

    /// Promise: the status has one entry for each node, however many blocks the node has.
    #[test]
    fn a_node_has_one_entry() {
        let blocks = [("b", 1_056), ("b", 1_024), ("a", 1_088), ("b", 1_120)];
        let blocks = blocks.map(|(node, first_port)| PortBlock {
            node: node.to_owned(),
            first_port,
            last_port: first_port + 31,
        });
        assert_eq!(
            row(&[], blocks.into()).status["egress"]["nodes"],
            json!([{"name": "b", "ports": "1024-1087,1120-1151"}, {"name": "a", "ports": "1088-1119"}])
        );
    }
}
