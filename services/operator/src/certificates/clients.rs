//! Lists the ServiceAccounts, besides the agents', whose certificate requests are approved
//! automatically.

use std::str::FromStr;

use clap::Args;

/// The ServiceAccounts listed in the Helm value `clients`, whose pods get a client certificate
/// automatically.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Kubernetes")]
pub struct Clients {
    /// With --authority-for: ServiceAccounts whose pods get a certificate with the identity of the
    /// node that they run on
    #[arg(
        long,
        env = "BERTH_SHIMS",
        value_name = "NAMESPACE/NAME",
        value_delimiter = ',',
        requires = "authority_for"
    )]
    pub shims: Vec<ServiceAccount>,
    /// With --authority-for: ServiceAccounts that get a read-only certificate
    #[arg(
        long,
        env = "BERTH_OBSERVERS",
        value_name = "NAMESPACE/NAME",
        value_delimiter = ',',
        requires = "authority_for"
    )]
    pub observers: Vec<ServiceAccount>,
}

/// A reference to a Kubernetes ServiceAccount, parsed from `NAMESPACE/NAME`.
#[derive(Clone, Debug)]
pub struct ServiceAccount {
    namespace: String,
    name: String,
}

impl ServiceAccount {
    /// Returns true if `user` is the Kubernetes user name of this ServiceAccount.
    pub fn has_user_name(&self, user: &str) -> bool {
        user == format!("system:serviceaccount:{}:{}", self.namespace, self.name)
    }

    /// Returns `NAMESPACE:NAME`, which follows `observer/` in the name of this account's read-only
    /// certificate. A slash is not safe as the separator: a namespace called `admin` would then be
    /// read as the admin role.
    pub fn observer_name(&self) -> String {
        format!("{}:{}", self.namespace, self.name)
    }
}

impl FromStr for ServiceAccount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        let is_name = |part: &str| !part.is_empty() && part.bytes().all(is_allowed);
        match text.trim().split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => Ok(Self {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            }),
            _ => Err(
                "write a ServiceAccount as NAMESPACE/NAME in lower case, such as kube-system/my-shim",
            ),
        }
    }
}
