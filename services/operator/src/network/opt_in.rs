//! Narrows the operator's own choice of `network.beside.optInNamespaces`, once the other pod
//! network has gained encryption or policies of its own kinds.
//!
//! A pod that asks for Berth leaves those protections. So only the namespaces that already use
//! Berth may go on asking. Without them, a static pod would lose its address at its next start.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_conventions::beside::{Beside, opts_in};
use kube::api::{ListParams, ObjectMeta};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, ResourceExt};
use tokio::time::Instant;
use tracing::warn;

use super::other_network;
use crate::failure::{Failure, with_timeout};

/// How often the other network is inspected while every namespace may ask for Berth.
const INSPECT_EVERY: Duration = Duration::from_secs(60);
/// The number of objects to request per page of a list.
const PAGE_SIZE: u32 = 500;

#[derive(Default)]
pub struct OptIn {
    /// When the other network was last found to have no protections.
    inspected_at: Option<Instant>,
}

impl OptIn {
    /// Replaces the namespaces of `setting` if the other network has protections now.
    pub async fn narrow(
        &mut self,
        kubernetes: &kube::Client,
        setting: &mut Beside,
    ) -> Result<(), Failure> {
        let is_recent = |time: Instant| time.elapsed() < INSPECT_EVERY;
        if self.inspected_at.is_some_and(is_recent) {
            return Ok(());
        }
        let other = other_network::describe(kubernetes, setting.clone()).await;
        if other.policy_kinds.is_empty() && other.encryption.is_empty() {
            self.inspected_at = Some(Instant::now());
            return Ok(());
        }
        let asks_for_berth = |pod: &ObjectMeta| pod.annotations.as_ref().is_some_and(opts_in);
        let mut users = namespaces(kubernetes, ["", "v1", "pods"], asks_for_berth).await?;
        users.extend(namespaces(kubernetes, ["berth.io", "v1beta1", "ipclaims"], |_| true).await?);
        warn!(
            namespaces = ?users,
            "the other pod network now has encryption or its own policies, so only the namespaces that already use Berth may ask \
             for it; to allow others, set the Helm value network.beside.optInNamespaces"
        );
        setting.opt_in_namespaces = Vec::from_iter(users);
        Ok(())
    }
}

/// Returns the namespaces that have an object which passes `is_wanted`. `kind` is the objects' API
/// group, version and resource.
async fn namespaces(
    kubernetes: &kube::Client,
    kind: [&str; 3],
    is_wanted: fn(&ObjectMeta) -> bool,
) -> Result<BTreeSet<String>, Failure> {
    let [group, version, plural] = kind;
    let kind = GroupVersionKind::gvk(group, version, "");
    let resource = ApiResource::from_gvk_with_plural(&kind, plural);
    let objects = Api::<DynamicObject>::all_with(kubernetes.clone(), &resource);
    let mut parameters = ListParams::default().limit(PAGE_SIZE);
    let mut found = BTreeSet::new();
    loop {
        let page = with_timeout(objects.list_metadata(&parameters)).await?;
        let wanted = page.items.iter().filter(|item| is_wanted(&item.metadata));
        found.extend(wanted.filter_map(ResourceExt::namespace));
        parameters.continue_token = page.metadata.continue_.filter(|rest| !rest.is_empty());
        if parameters.continue_token.is_none() {
            return Ok(found);
        }
    }
}
