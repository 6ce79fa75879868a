//! Reads Calico's objects from whichever API group this cluster uses for them.
//!
//! Older installs store the objects in `crd.projectcalico.org/v1`. Some of these installs also run
//! Calico's own API server, which mirrors the objects in `projectcalico.org/v3`. Newer installs
//! store the objects directly in `projectcalico.org/v3`.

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

/// Returns true if the policy is a Calico policy that an administrator wrote. Calico's own system
/// policies do not count. Nor do policies with the prefix `knp.`: they are Calico's read-only views
/// of Kubernetes NetworkPolicies, which Berth enforces too.
pub fn is_user_policy(policy: &DynamicObject) -> bool {
    let tier = policy.data["spec"]["tier"].as_str().unwrap_or_default();
    !SYSTEM_TIERS.contains(&tier) && !policy.name_any().starts_with("knp.")
}

/// Lists the Calico objects of one resource, such as `ippools`, and returns those that pass
/// `is_wanted`. It stops reading further pages once it has found `enough` objects. If Calico is not
/// installed, the result is empty.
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
        // The old API group is empty, so try the new group, in case the objects were migrated.
        // Ignore an error from the new group. Without a migration, Calico's own API server serves
        // that group, and might be down. That server only mirrors the empty old group, so no
        // objects are missed.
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
