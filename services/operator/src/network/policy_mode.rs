//! Defines the Helm value `network.policy`, which selects whether the nodes enforce
//! NetworkPolicies.

use berth_proto::v1::NetworkPolicyMode;
use clap::ValueEnum;

/// How the nodes treat NetworkPolicies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Deserialize)]
#[serde(try_from = "String")]
pub enum PolicyMode {
    /// Drop traffic that NetworkPolicies deny.
    Enforce,
    /// Report traffic that NetworkPolicies deny, but allow it.
    Audit,
    /// Ignore NetworkPolicies.
    Off,
}

// === impl PolicyMode ===

impl PolicyMode {
    /// Returns the mode as a value for the agent's `--network-policy` flag.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Audit => "audit",
            Self::Off => "off",
        }
    }

    /// Converts the mode into the protobuf enum that is reported to the servers. `None` becomes
    /// `Unspecified`.
    pub fn to_proto(choice: Option<Self>) -> NetworkPolicyMode {
        match choice {
            Some(Self::Enforce) => NetworkPolicyMode::Enforce,
            Some(Self::Audit) => NetworkPolicyMode::Audit,
            Some(Self::Off) => NetworkPolicyMode::Off,
            None => NetworkPolicyMode::Unspecified,
        }
    }
}

impl TryFrom<String> for PolicyMode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::from_str(text.trim(), true)
            .map_err(|_| format!("invalid NetworkPolicy mode {text:?}; use enforce, audit or off"))
    }
}
