//! Implements `berthctl allocation release`, which frees the addresses of a pod that is gone.

use std::net::IpAddr;
use std::str::FromStr;

use berth_address::parse;
use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl allocation release shop/db-0 --reason 'the DEL was lost'
  berthctl allocation release 10.0.3.7 --reason 'worker-3 was unplugged'
  berthctl allocation release --node worker-3 --boot-id 5f0e4c1a-8d2b-4f6e-9a37-0c1d2e3f4a5b

Use this for an address that stays allocated although its pod is gone. Normally Berth frees it as soon as the node, a reboot or
Kubernetes proves that the pod is gone. The command is refused while the node's agent still sees the pod, or Kubernetes still has it.
A static address stays with its claim; to free it, use `berthctl claim delete`.

If a node boots at another IP address, it may be a clone, so Berth keeps the addresses of the old boot. `berthctl check` shows that
boot's ID. Release them with --node and --boot-id once you know that the old machine is off.";

/// Release the addresses of a pod that is gone; they become free after the cooling period
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Release {
    /// The pod, as [NAMESPACE/]NAME, or one of its addresses
    #[arg(value_name = "POD|ADDRESS", required_unless_present = "node", conflicts_with_all = ["node", "boot_id"])]
    who: Option<ReleaseTarget>,
    /// Release all addresses that this node got in the boot --boot-id
    #[arg(
        long,
        value_name = "NAME",
        requires = "boot_id",
        conflicts_with = "cluster"
    )]
    node: Option<String>,
    /// The ID of a boot of --node that no longer runs
    #[arg(long, value_name = "ID", requires = "node")]
    boot_id: Option<String>,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Release even if the agent or Kubernetes still reports the pod. If it is running, two pods
    /// may get the same address
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: Change,
}

/// The command-line argument that selects the allocations to release: either an IP address or a
/// pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseTarget {
    Address(IpAddr),
    /// A pod name. If no namespace is given, all namespaces are searched.
    Pod {
        /// The pod's namespace, or an empty string if none was given.
        namespace: String,
        /// The pod's name, which is never empty.
        name: String,
    },
}

// === impl Release ===

impl Release {
    /// Asks the leader to release the allocations, and returns the allocations that were released.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let mut request = v1::ReleaseAllocationsRequest {
            change: Some(self.change.to_wire()),
            cluster: self.cluster.unwrap_or_default(),
            force: self.force,
            node: self.node.unwrap_or_default(),
            boot_id: self.boot_id.unwrap_or_default(),
            ..Default::default()
        };
        match self.who.clone() {
            Some(ReleaseTarget::Address(address)) => request.address = address.to_string(),
            Some(ReleaseTarget::Pod { namespace, name }) => {
                (request.namespace, request.pod) = (namespace, name)
            }
            None => {}
        }
        let response = match session.client().release_allocations(request).await {
            Err(error) if error.code() == v1::RefusalCode::NotFound => {
                return Err(self.who.map_or_else(boot_not_found, |who| who.not_found()));
            }
            response => response?,
        };
        let mut released = List::default();
        released.extend(response.allocations, response.revision);
        Ok(Box::new(released))
    }
}

fn boot_not_found() -> Error {
    Error::with_remedy(
        "the node has no address from that boot, so there is nothing to release",
        "`berthctl check` shows the boots whose addresses Berth keeps",
    )
}

// === impl Who ===

impl ReleaseTarget {
    fn not_found(&self) -> Error {
        match self {
            Self::Address(address) => Error::with_remedy(
                format!("no pod has {address}, so there is nothing to release"),
                format!(
                    "`berthctl whohas {address}` shows whether a claim or a reservation keeps it"
                ),
            ),
            Self::Pod { namespace, name } => {
                let pod = format!("{namespace}/{name}");
                Error::with_remedy(
                    format!(
                        "pod {} has no address, so there is nothing to release",
                        pod.trim_start_matches('/')
                    ),
                    "check its name with `berthctl allocation list`, or free a static address with `berthctl claim delete`",
                )
            }
        }
    }
}

impl FromStr for ReleaseTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        // Decide whether the argument is an address or a pod. It is an address if the part before
        // any slash contains a colon or four dot-separated numbers. A namespace cannot look like
        // that, and in practice no pod does.
        let host = text.split('/').next().unwrap_or(text);
        let is_number = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_digit());
        let is_address =
            host.contains(':') || host.split('.').filter(|part| is_number(part)).count() == 4;
        if is_address {
            let address = parse::address(text).map_err(|error| error.to_string())?;
            return Ok(Self::Address(address));
        }
        let (namespace, name) = text.split_once('/').unwrap_or(("", text));
        let is_named = !name.is_empty() && !name.contains('/');
        if !is_named || text.starts_with('/') {
            return Err(format!(
                "{text:?} is neither a pod nor an address; write shop/db-0, db-0 or 10.0.3.7"
            ));
        }
        Ok(Self::Pod {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ReleaseTarget;

    /// Promise: a pod with or without its namespace and an address in any spelling are told apart; nothing else passes for one.
    #[test]
    fn pods_and_addresses_are_told_apart() {
        for (text, namespace, name) in [
            ("shop/db-0", "shop", "db-0"),
            (" db-0 ", "", "db-0"),
            ("shop/a.b.c.d", "shop", "a.b.c.d"),
        ] {
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            assert_eq!(
                text.parse::<ReleaseTarget>(),
                Ok(ReleaseTarget::Pod { namespace, name })
            );
        }
        let address = "10.0.3.7".parse().expect("one");
        for text in ["10.0.3.7", "10.0.3.7/24", "::FFFF:10.0.3.7"] {
            assert_eq!(
                text.parse::<ReleaseTarget>(),
                Ok(ReleaseTarget::Address(address))
            );
        }
        for text in ["", "/db-0", "shop/", "a/b/c", "10.0.3.010", "fe80::x"] {
            assert!(text.parse::<ReleaseTarget>().is_err(), "{text}");
        }
    }
}
