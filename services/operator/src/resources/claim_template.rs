//! Applies `IPClaimTemplate` objects. Each declares a set of static addresses (slots) that the pods
//! of one workload share.

use berth_client::Error;
use berth_proto::v1::{
    DeclaredFact, DeleteClaimTemplateRequest, GetClaimTemplateRequest, SetClaimTemplateRequest,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::json;

use super::Kind;
use super::problem::Problem;
use super::spec::{ReleaseStrategy, Row, Spec, Target, release_policy, texts};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IpClaimTemplate {
    workload: Option<Workload>,
    pod_selector: Option<LabelSelector>,
    v_switch: String,
    slots: u32,
    overflow: String,
    release_strategy: Option<ReleaseStrategy>,
    release_after: String,
    addresses: Vec<String>,
    #[serde(rename = "securityGroupIDs")]
    security_groups: Vec<String>,
}

#[derive(Default, Deserialize)]
struct Workload {
    kind: String,
    name: String,
}

// === impl IpClaimTemplate ===

impl Spec for IpClaimTemplate {
    const KIND: Kind = Kind::CLAIM_TEMPLATE;
    const NOUN: &str = "claim template";

    fn name(&self, at: &Target) -> String {
        format!("{}/{}/{}", at.cluster, at.namespace, at.name)
    }

    fn affected_pods(&self, _name: &str) -> Result<DeclaredFact, Problem> {
        Ok(DeclaredFact {
            workload: self.workload(),
            pod_selector: self.pod_labels()?,
            ..DeclaredFact::default()
        })
    }

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let request = GetClaimTemplateRequest { name, stale };
        let row = at.berth.get_claim_template(request).await?;
        let used = row
            .slots
            .iter()
            .filter(|slot| !slot.holder.is_empty())
            .count();
        let addresses: Vec<_> = row.slots.iter().flat_map(|slot| &slot.addresses).collect();
        let mut settings = json!({
            "workload": row.workload, "vSwitch": row.vswitch, "slots": row.slot_count, "overflow": row.overflow,
            "releaseStrategy": row.policy, "securityGroupIDs": row.security_groups,
        });
        // Omit these two fields when they are empty. The object's status stores a hash of
        // `settings`, and older releases computed that hash without these fields. Leaving them out
        // keeps the hash the same.
        if !row.addresses.is_empty() {
            settings["addresses"] = json!(row.addresses);
        }
        if !row.pod_labels.is_empty() {
            settings["podSelector"] = json!(row.pod_labels);
        }
        Ok(Row {
            settings,
            status: json!({"used": used, "addresses": addresses}),
            // Always attempt the deletion, because only the servers can tell whether the pods that
            // hold the addresses are already terminating.
            is_used: false,
            warnings: row.warnings,
            unservable: None,
        })
    }

    async fn put(&self, at: &Target<'_>, before: Option<&Row>) -> Result<(), Problem> {
        let last = self.last_addresses(at).filter(|_| before.is_none());
        let request = SetClaimTemplateRequest {
            change: at.change(),
            cluster: at.cluster.to_owned(),
            namespace: at.namespace.to_owned(),
            name: at.name.to_owned(),
            workload: self.workload(),
            vswitch: self.v_switch.clone(),
            slots: self.slots,
            overflow: self.overflow.to_lowercase(),
            policy: release_policy(self.release_strategy, &self.release_after),
            addresses: self.addresses.clone(),
            security_groups: self.security_groups.clone(),
            update_mask: None,
            pod_labels: self.pod_labels()?.unwrap_or_default(),
        };
        // If the ledger has lost the template, recreate it in two steps. First set it with the
        // addresses that it had before. Then set it as the spec describes, which leaves the slots
        // with those addresses.
        if let Some(addresses) = last {
            let former = SetClaimTemplateRequest {
                addresses,
                ..request.clone()
            };
            at.berth.set_claim_template(former).await?;
        }
        at.berth.set_claim_template(request).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        let request = DeleteClaimTemplateRequest { change, name };
        at.berth.delete_claim_template(request).await.map(drop)
    }
}

impl IpClaimTemplate {
    /// Returns the workload as "KIND/NAME", such as "Deployment/web". Empty if the pods are
    /// selected only by labels.
    fn workload(&self) -> String {
        let named = self.workload.as_ref();
        named.map_or_else(String::new, |workload| {
            format!("{}/{}", workload.kind, workload.name)
        })
    }

    fn pod_labels(&self) -> Result<Option<String>, Problem> {
        super::pod_networking::selector_text("podSelector", &self.pod_selector)
    }

    /// Returns the addresses that the object's status lists, if there are enough of them for all
    /// slots. If the ledger has lost the template, the operator requests these same addresses
    /// again.
    fn last_addresses(&self, at: &Target) -> Option<Vec<String>> {
        let all: Vec<String> = texts(&at.status["addresses"]).map(str::to_owned).collect();
        let ipv6 = all.iter().filter(|address| address.contains(':')).count();
        (ipv6.max(all.len() - ipv6) >= self.slots as usize).then_some(all)
    }
}
