//! Decides on which pod networks the test pods can run while Berth is beside another one. Pure.

use std::collections::BTreeMap;

use berth_conventions::beside::{Beside, Serve};

/// The namespace that an install can let opt in, since it cannot list a random name.
pub const NAMESPACE: &str = "berth-connectivity";

/// The pod networks that get test pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Networks {
    /// The cluster has no other pod network.
    Only,
    /// All test pods get the same one of the two networks, for this reason.
    OneOfTwo(&'static str),
    /// An annotation decides, in every namespace.
    Both,
    /// An annotation decides, but only in [`NAMESPACE`].
    BothInNamespace,
}

impl Networks {
    pub fn of(beside: &Beside) -> Self {
        if beside.cidrs.is_empty() {
            Self::Only
        } else if beside.goes_by_annotations("*") {
            Self::Both
        } else if beside.goes_by_annotations(NAMESPACE) {
            Self::BothInNamespace
        } else if beside.chooses("*", &BTreeMap::new()) {
            Self::OneOfTwo("Berth serves all new pods, so no test pod is on the other network")
        } else if beside.serve == Serve::None {
            Self::OneOfTwo(
                "only the other network was tested, because the Helm value network.beside.serve is none",
            )
        } else {
            Self::OneOfTwo(
                "only the other network was tested; add berth-connectivity to the Helm value network.beside.optInNamespaces",
            )
        }
    }

    pub fn has_both(self) -> bool {
        matches!(self, Self::Both | Self::BothInNamespace)
    }
}
