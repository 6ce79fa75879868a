//! What the agent tells the servers about its machine.

use std::io;

use berth_conventions::machine;

use crate::arguments::Arguments;
use crate::clock;

/// Which node this is, in which boot.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The name, as registered.
    pub node: String,
    /// The identities that the node may be registered with, the likeliest first.
    pub identities: Vec<String>,
    /// Identifies the machine across reboots; empty = nothing does.
    pub machine: String,
    pub boot_id: String,
    /// Berth serves only secondary networks here.
    pub secondary_only: bool,
}

impl Identity {
    pub fn of_this_node(arguments: &Arguments) -> io::Result<Self> {
        let host = rustix::system::uname();
        let host = host.nodename().to_string_lossy();
        let node = said(arguments.node.as_deref()).unwrap_or_else(|| host.into_owned());
        let mut identity = Self {
            // As Kubernetes calls it; a host's full name may end in a dot.
            node: node.trim_end_matches('.').to_lowercase(),
            identities: Vec::new(),
            machine: String::new(),
            boot_id: clock::boot_id()?,
            secondary_only: arguments.secondary_only,
        };
        if let Some(given) = said(arguments.identity.as_deref()) {
            identity.identities.push(given.clone());
            identity.machine = given;
            return Ok(identity);
        }
        // Also a placeholder, with which an older agent may have registered the node.
        identity.identities.extend(machine::raw_id());
        // A node that was registered without an identity has its name for one.
        identity.identities.push(identity.node.clone());
        identity.machine = machine::lasting_id();
        Ok(identity)
    }
}

/// An empty line of a service's environment says nothing.
fn said(text: Option<&str>) -> Option<String> {
    Some(text?.trim().to_owned()).filter(|text| !text.is_empty())
}
