//! Sets up the CNI project's `host-local` plugin for the benchmark. That plugin stores one file per
//! address, in one directory per network.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use berth_conventions::output::note;
use berth_loadtest::Error;
use serde_json::json;

use super::pool::{CIDR, FIRST};
use super::series::Subject;

const NETWORK: &str = "plugins";
/// The file in which `host-local` stores its last assigned address. Its next search starts from
/// there.
const LAST_RESERVED: &str = "last_reserved_ip.0";

/// The `host-local` plugin and its data folder. The folder is removed when this value is dropped.
pub(crate) struct HostLocal {
    program: PathBuf,
    folder: PathBuf,
    in_use: u64,
    size: u64,
}

// === impl HostLocal ===

impl HostLocal {
    /// Creates a new data folder for the plugin under `data`. `size` is the number of addresses
    /// that pods can get.
    pub(crate) fn make(program: &Path, data: &Path, size: u64) -> Result<Self, Error> {
        let folder = data.join(format!("host-local-{}", std::process::id()));
        let made = Self {
            program: program.to_owned(),
            folder,
            in_use: 0,
            size,
        };
        fs::create_dir_all(made.network()).map_err(|source| made.failed(source))?;
        Ok(made)
    }

    /// Marks addresses as allocated until `in_use` addresses are allocated in total. It writes the
    /// plugin's files directly. Their format is defined by plugins/ipam/host-local/backend/disk in
    /// containernetworking/plugins 1.1.
    pub(crate) fn fill(&mut self, in_use: u64) -> Result<(), Error> {
        assert!(in_use <= self.size, "more than there are");
        while self.in_use < in_use {
            let address = address(self.in_use);
            let holder = berth_loadtest::target::container_id(self.in_use, self.in_use);
            let write = |name: &str, text: String| fs::write(self.network().join(name), text);
            write(&address.to_string(), format!("{holder}\r\neth0"))
                .and_then(|()| write(LAST_RESERVED, address.to_string()))
                .map_err(|source| self.failed(source))?;
            self.in_use += 1;
        }
        Ok(())
    }

    fn network(&self) -> PathBuf {
        self.folder.join(NETWORK)
    }

    fn failed(&self, source: std::io::Error) -> Error {
        Error::File {
            path: self.folder.clone(),
            source,
        }
    }
}

/// Returns the pod address with the given index. The first one follows the gateway's address, as in
/// Berth.
fn address(number: u64) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST.to_bits().wrapping_add(number as u32))
}

impl Subject for HostLocal {
    fn program(&self) -> &Path {
        &self.program
    }

    fn config(&self, _: u64) -> String {
        let ipam =
            json!({"type": "host-local", "dataDir": self.folder, "ranges": [[{"subnet": CIDR}]]});
        json!({"cniVersion": "1.0.0", "name": NETWORK, "type": "bridge", "ipam": ipam}).to_string()
    }
}

impl Drop for HostLocal {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.folder) {
            note(&format!("cannot remove {}: {error}", self.folder.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::HostLocal;
    use std::path::Path;

    /// Promise: what is filled is what host-local itself would have written, and it goes with the measurement.
    #[test]
    fn files_are_written_and_removed() {
        let folder = tempfile::tempdir().unwrap();
        let mut host_local = HostLocal::make(Path::new("/bin/false"), folder.path(), 9).unwrap();
        host_local.fill(1).unwrap();
        host_local.fill(3).unwrap();
        let network = host_local.network();
        assert_eq!(std::fs::read_dir(&network).unwrap().count(), 4);
        let read = |name| std::fs::read_to_string(network.join(name)).unwrap();
        assert_eq!(read("last_reserved_ip.0"), "10.250.0.4");
        let holder = read("10.250.0.2");
        assert!(
            holder.len() == 64 + 6 && holder.ends_with("\r\neth0"),
            "{holder:?}"
        );
        drop(host_local);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
