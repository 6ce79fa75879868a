//! Applies `PodNetworking` objects, which select pods by labels and choose their vSwitches. The
//! fields are those of Terway's PodNetworking, plus `priority` and `selector.matchAll`.

use berth_client::{Client, Error};
use berth_proto::v1::{
    DeclaredFact, DeletePodNetworkingRequest, GetPodNetworkingRequest, ListVSwitchesRequest,
    SetPodNetworkingRequest,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde_json::json;

use super::Kind;
use super::problem::Problem;
use super::spec::{
    ReleaseStrategy, Row, SelectionPolicy, Spec, Target, release_policy, selection_policy,
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodNetworking {
    priority: i32,
    selector: Selector,
    allocation_type: AllocationType,
    eni_options: EniOptions,
    v_switch_options: Vec<String>,
    v_switch_select_options: SelectOptions,
    #[serde(rename = "securityGroupIDs")]
    security_groups: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Selector {
    pod_selector: Option<LabelSelector>,
    namespace_selector: Option<LabelSelector>,
    match_all: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AllocationType {
    r#type: Allocation,
    release_strategy: Option<ReleaseStrategy>,
    release_after: String,
}

#[derive(Clone, Copy, Default, Deserialize)]
enum Allocation {
    #[default]
    Elastic,
    Fixed,
    ElasticOnly,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct EniOptions {
    eni_type: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SelectOptions {
    v_switch_selection_policy: Option<SelectionPolicy>,
}

// === impl PodNetworking ===

impl Spec for PodNetworking {
    const KIND: Kind = Kind::POD_NETWORKING;
    const NOUN: &str = "policy";

    fn affected_pods(&self, _name: &str) -> Result<DeclaredFact, Problem> {
        let all = self.selector.match_all.then(String::new);
        Ok(DeclaredFact {
            pod_selector: selector_text("podSelector", &self.selector.pod_selector)?.or(all),
            namespace_selector: selector_text(
                "namespaceSelector",
                &self.selector.namespace_selector,
            )?,
            ..DeclaredFact::default()
        })
    }

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let request = GetPodNetworkingRequest { name, stale };
        let row = at.berth.get_pod_networking(request).await?;
        Ok(Row {
            settings: json!({
                "priority": row.priority, "podSelector": row.pod_selector, "namespaceSelector": row.namespace_selector,
                "matchAll": row.match_all, "vSwitchOptions": row.vswitches, "vSwitchSelectionPolicy": row.choice,
                "securityGroupIDs": row.security_groups, "eniType": row.eni_type, "allocationType": row.allocation_type,
                "releaseStrategy": row.release,
            }),
            status: row.reach.map_or_else(
                || json!({}),
                |reach| json!({"pods": reach.applies, "podsOutside": reach.outside}),
            ),
            is_used: false,
            warnings: row.warnings,
            unservable: Some(row.unservable).filter(|why| !why.is_empty()),
        })
    }

    async fn put(&self, at: &Target<'_>, _before: Option<&Row>) -> Result<(), Problem> {
        let selector = &self.selector;
        let allocation = &self.allocation_type;
        let release = release_policy(allocation.release_strategy, &allocation.release_after);
        let (allocation_type, release) = match allocation.r#type {
            Allocation::Fixed => ("fixed", release),
            Allocation::ElasticOnly => ("elastic-only", String::new()),
            Allocation::Elastic => ("elastic", String::new()),
        };
        let request = SetPodNetworkingRequest {
            change: at.change(),
            name: self.name(at),
            priority: self.priority,
            pod_selector: selector_text("podSelector", &selector.pod_selector)?,
            namespace_selector: selector_text("namespaceSelector", &selector.namespace_selector)?,
            match_all: selector.match_all,
            vswitches: self.vswitches(at.berth).await?,
            choice: selection_policy(self.v_switch_select_options.v_switch_selection_policy),
            security_groups: self.security_groups.clone(),
            eni_type: self.eni_options.eni_type.to_lowercase(),
            allocation_type: allocation_type.to_owned(),
            release,
            dry_run: false,
            update_mask: None,
        };
        at.berth.set_pod_networking(request).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        let request = DeletePodNetworkingRequest { change, name };
        at.berth.delete_pod_networking(request).await.map(drop)
    }
}

impl PodNetworking {
    /// Returns the names of the vSwitches that the spec lists. Objects copied from Terway list
    /// cloud ids instead of names, so each such id is replaced by the vSwitch's name in Berth.
    async fn vswitches(&self, berth: &Client) -> Result<Vec<String>, Error> {
        let mut names = self.v_switch_options.clone();
        let mut pages = berth.pages(ListVSwitchesRequest::default());
        while let Some(page) = pages.next().await? {
            for name in &mut names {
                if let Some(row) = page.vswitches.iter().find(|row| row.cloud_id == *name) {
                    name.clone_from(&row.name);
                }
            }
        }
        Ok(names)
    }
}

/// Converts a label selector into the text form that `kubectl --selector` accepts. No escaping is
/// needed, because the CRD forbids commas and brackets in keys and values.
pub(super) fn selector_text(
    field: &str,
    selector: &Option<LabelSelector>,
) -> Result<Option<String>, Problem> {
    let read = selector
        .clone()
        .map(kube::core::Selector::try_from)
        .transpose()
        .map_err(|why| Problem::invalid(field, why))?;
    Ok(read.map(|selector| selector.to_string()))
}
