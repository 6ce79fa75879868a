//! Determines how the agent identifies its machine to the servers.

use std::io;

use berth_conventions::machine;

use crate::arguments::Arguments;
use crate::clock;

/// Identifies this node and its current boot.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The node's name, as registered with the servers.
    pub node: String,
    /// The identities under which the node may be registered, the most likely first.
    pub identities: Vec<String>,
    /// An ID of the machine that stays the same across reboots. Empty if there is none.
    pub machine: String,
    pub boot_id: String,
    /// True if Berth serves only secondary networks on this node.
    pub secondary_only: bool,
}

impl Identity {
    pub fn of_this_node(arguments: &Arguments) -> io::Result<Self> {
        let uname = rustix::system::uname();
        let host = uname.nodename().to_string_lossy();
        let node = non_empty(arguments.node.as_deref()).unwrap_or_else(|| host.into_owned());
        let mut identity = Self {
            // Normalize the name as Kubernetes does: lower case, and without the trailing dot of a
            // fully qualified hostname.
            node: node.trim_end_matches('.').to_lowercase(),
            identities: Vec::new(),
            machine: String::new(),
            boot_id: clock::boot_id()?,
            secondary_only: arguments.secondary_only,
        };
        if let Some(given) = non_empty(arguments.identity.as_deref()) {
            identity.identities.push(given.clone());
            identity.machine = given;
            return Ok(identity);
        }
        // Try the raw machine ID even if it is only a dummy value, because an older agent may have
        // registered the node with it.
        identity.identities.extend(machine::raw_id());
        // A node that was registered without an identity uses its name as its identity.
        identity.identities.push(identity.node.clone());
        identity.machine = machine::persistent_id();
        Ok(identity)
    }
}

/// Trims an option's value, and treats an empty one as unset. A service's environment file may set
/// a variable to nothing.
fn non_empty(text: Option<&str>) -> Option<String> {
    Some(text?.trim().to_owned()).filter(|text| !text.is_empty())
}
