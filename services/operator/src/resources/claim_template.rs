//! `IPClaimTemplate`: static addresses that the pods of one workload share.

use berth_client::Error;
use berth_proto::v1::{
    DeleteClaimTemplateRequest, GetClaimTemplateRequest, SetClaimTemplateRequest,
};
use serde::Deserialize;
use serde_json::json;

use super::Kind;
use super::spec::{Problem, Row, Spec, Target, release_policy, texts};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IpClaimTemplate {
    workload: Workload,
    v_switch: String,
    slots: u32,
    overflow: String,
    release_strategy: String,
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

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let (name, stale) = (self.name(at), false);
        let request = GetClaimTemplateRequest { name, stale };
        let row = at.berth.get_claim_template(request).await?;
        let used = row
            .slots
            .iter()
            .filter(|slot| !slot.holder.is_empty())
            .count();
        let addresses: Vec<_> = row.slots.iter().flat_map(|slot| &slot.addresses).collect();
        Ok(Row {
            settings: json!({
                "workload": row.workload, "vSwitch": row.vswitch, "slots": row.slot_count, "overflow": row.overflow,
                "releaseStrategy": row.policy, "securityGroupIDs": row.security_groups,
            }),
            status: json!({"used": used, "addresses": addresses}),
            is_used: used > 0,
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
            workload: format!("{}/{}", self.workload.kind, self.workload.name),
            vswitch: self.v_switch.clone(),
            slots: self.slots,
            overflow: self.overflow.to_lowercase(),
            policy: release_policy(&self.release_strategy, &self.release_after),
            addresses: last.unwrap_or_else(|| self.addresses.clone()),
            security_groups: self.security_groups.clone(),
            update_mask: None,
        };
        at.berth.set_claim_template(request).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let (change, name) = (at.change(), self.name(at));
        let request = DeleteClaimTemplateRequest { change, name };
        at.berth.delete_claim_template(request).await.map(drop)
    }
}

impl IpClaimTemplate {
    /// What the status shows, if that is enough for all slots. A template that the ledger has lost asks for these again.
    fn last_addresses(&self, at: &Target) -> Option<Vec<String>> {
        let all: Vec<String> = texts(&at.status["addresses"]).map(str::to_owned).collect();
        let ipv6 = all.iter().filter(|address| address.contains(':')).count();
        (ipv6.max(all.len() - ipv6) >= self.slots as usize).then_some(all)
    }
}
