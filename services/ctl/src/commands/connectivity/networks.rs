//! Determines which pod networks the test pods can use when Berth runs alongside another pod
//! network. This module does no I/O.

use std::collections::BTreeMap;

use berth_conventions::beside::{Beside, Serve};

/// A fixed name for the test namespace. The test normally uses a random name. But to test Berth
/// alongside another pod network, an administrator may have to list the namespace in the Helm value
/// `network.beside.optInNamespaces`. That requires a name that is known in advance.
pub const NAMESPACE: &str = "berth-connectivity";

/// Describes which pod networks the connectivity test can put its pods on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Networks {
    /// Berth is the cluster's only pod network.
    Only,
    /// The cluster has two pod networks, but all test pods end up on the same one. The string
    /// explains to the user why.
    OneOfTwo(&'static str),
    /// Both networks can be tested, because pods in any namespace can choose Berth with an
    /// annotation.
    Both,
    /// Both networks can be tested, but only in [`NAMESPACE`], where pods can choose Berth with an
    /// annotation.
    BothInNamespace,
}

impl Networks {
    pub fn from_setting(beside: &Beside) -> Self {
        if beside.cidrs.is_empty() {
            Self::Only
        } else if beside.depends_on_annotations("*") {
            Self::Both
        } else if beside.depends_on_annotations(NAMESPACE) {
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
