//! Reads Calico's objects, in whichever API group this cluster keeps them.
//!
//! Older installs store them in `crd.projectcalico.org/v1`, and may mirror them in
//! `projectcalico.org/v3` through an API server of Calico's own. Newer installs store them directly
//! in `projectcalico.org/v3`.

use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, ResourceExt};

use crate::failure::{Failure, NOT_FOUND, with_timeout};

const OLD_GROUP: &str = "crd.projectcalico.org";
const NEW_GROUP: &str = "projectcalico.org";
/// The tiers in which Calico's operator keeps the policies for Calico's own pods.
const SYSTEM_TIERS: [&str; 2] = ["calico-system", "allow-tigera"];
/// The number of objects to request per page of a list.
const PAGE_SIZE: u32 = 100;

/// The objects of one kind that [`find`] has selected.
pub struct Found {
    /// The kind's name for kubectl, such as `ippools.projectcalico.org`.
    pub kind: String,
    pub objects: Vec<DynamicObject>,
}

/// Returns true if an administrator wrote the policy, and not Calico itself. The prefix `knp.`
/// marks Calico's read-only view of a Kubernetes NetworkPolicy, which Berth enforces too.
pub fn is_user_policy(policy: &DynamicObject) -> bool {
    let tier = policy.data["spec"]["tier"].as_str().unwrap_or_default();
    !SYSTEM_TIERS.contains(&tier) && !policy.name_any().starts_with("knp.")
}

/// Lists the objects of the resource `plural` for which `is_wanted` is true. It stops reading once
/// it has `enough` of them. A cluster without Calico has none.
pub async fn find(
    kubernetes: &kube::Client,
    plural: &str,
    is_wanted: fn(&DynamicObject) -> bool,
    enough: usize,
) -> Result<Found, Failure> {
    let list = async |group: &str, version: &str| -> Result<Found, Failure> {
        let kind = GroupVersionKind::gvk(group, version, "");
        let resource = ApiResource::from_gvk_with_plural(&kind, plural);
        let api = Api::<DynamicObject>::all_with(kubernetes.clone(), &resource);
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        let mut objects = Vec::new();
        loop {
            let page = with_timeout(api.list(&parameters)).await?;
            objects.extend(page.items.into_iter().filter(is_wanted));
            parameters.continue_token = page.metadata.continue_.filter(|rest| !rest.is_empty());
            if parameters.continue_token.is_none() || objects.len() >= enough {
                let kind = format!("{plural}.{group}");
                return Ok(Found { kind, objects });
            }
        }
    };
    match list(OLD_GROUP, "v1").await {
        Ok(old) if !old.objects.is_empty() => Ok(old),
        // The old API group is empty, so the objects may have been migrated to the new group. If
        // they were not, the new group only mirrors the old one, through a server that may be down.
        // An error from the new group then hides no objects, so it is ignored.
        Ok(old) => Ok(list(NEW_GROUP, "v3").await.unwrap_or(old)),
        Err(failure) if failure.has_status(NOT_FOUND) => match list(NEW_GROUP, "v3").await {
            Err(failure) if failure.has_status(NOT_FOUND) => Ok(Found {
                kind: String::new(),
                objects: Vec::new(),
            }),
            new => new,
        },
        Err(failure) => Err(failure),
    }
}
