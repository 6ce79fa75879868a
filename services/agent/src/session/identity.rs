//! What the agent tells the servers about its machine.

use std::fs;
use std::io;
use std::path::Path;

use crate::arguments::Arguments;
use crate::clock;

/// The machine's id, for nodes that no cloud has named.
const MACHINE_ID_FILE: &str = "/etc/machine-id";
/// systemd has the machine's id here where it cannot keep it: the next boot has another one.
const PASSING_MACHINE_ID_FILE: &str = "/run/machine-id";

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
        let machine_id = read_machine_id(Path::new(MACHINE_ID_FILE));
        // Also a placeholder, with which an older agent may have registered the node.
        identity.identities.extend(machine_id.clone());
        // A node that was registered without an identity has its name for one.
        identity.identities.push(identity.node.clone());
        if !Path::new(PASSING_MACHINE_ID_FILE).exists() {
            identity.machine = machine_id
                .filter(|id| !is_placeholder(id))
                .unwrap_or_default();
        }
        Ok(identity)
    }
}

/// An empty line of a service's environment says nothing.
fn said(text: Option<&str>) -> Option<String> {
    Some(text?.trim().to_owned()).filter(|text| !text.is_empty())
}

/// A runtime makes a directory where it should mount a file that is missing.
fn read_machine_id(path: &Path) -> Option<String> {
    said(fs::read_to_string(path).ok().as_deref())
}

/// Images have these until a first boot makes an id.
fn is_placeholder(id: &str) -> bool {
    id == "uninitialized" || id.bytes().all(|byte| byte == b'0')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: only a real machine id ties a node, and the lack of one is no error.
    #[test]
    fn only_a_real_id_counts() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("machine-id");
        assert_eq!(read_machine_id(&file), None);
        assert_eq!(read_machine_id(folder.path()), None);
        let counts = |text: &str| {
            fs::write(&file, text).expect("it is ours");
            read_machine_id(&file).is_some_and(|id| !is_placeholder(&id))
        };
        for text in ["", "\n", "uninitialized\n", &"0".repeat(32)] {
            assert!(!counts(text), "{text:?}");
        }
        assert!(counts("0123456789abcdef0123456789abcdef\n"));
    }
}
