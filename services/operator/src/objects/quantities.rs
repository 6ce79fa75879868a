//! Parses the amounts of Berth's extended resources in a container's requests or a Node's status.

use std::collections::BTreeMap;

use berth_conventions::resources::is_own;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::Deserialize;

/// Maps each of Berth's extended resources to its amount. An amount in a format that Berth never
/// writes is read as `u32::MAX`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "BTreeMap<String, Quantity>")]
pub struct Quantities(pub BTreeMap<String, u32>);

impl From<BTreeMap<String, Quantity>> for Quantities {
    fn from(all: BTreeMap<String, Quantity>) -> Self {
        // Kubernetes normalizes 1000 to "1k", so expand that suffix before parsing.
        let count = |text: &str| text.replace('k', "000").parse().unwrap_or(u32::MAX);
        let own = all.into_iter().filter(|(name, _)| is_own(name));
        Self(
            own.map(|(name, quantity)| (name, count(&quantity.0)))
                .collect(),
        )
    }
}
