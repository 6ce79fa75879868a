//! Determines this machine's node name and boot ID.

use std::{fs, io};

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::session::Session;

const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";
const UPTIME_FILE: &str = "/proc/uptime";

/// Identifies this machine and its current boot.
pub(super) struct Machine {
    /// The machine's node name.
    pub(super) node: String,
    /// The kernel's ID for the current boot.
    pub(super) boot_id: String,
}

/// Returns the milliseconds since this machine booted. The servers use this clock to order the CNI
/// calls made during one boot.
pub(super) fn boot_time_ms() -> Result<u64, Error> {
    let text = read(UPTIME_FILE)?;
    let seconds = text
        .split(' ')
        .next()
        .and_then(|text| text.parse::<f64>().ok())
        .ok_or_else(|| Error::Unreadable {
            path: UPTIME_FILE.into(),
            source: io::Error::other(
                "the file does not begin with a number; run the command directly on the node",
            ),
        })?;
    Ok((seconds * 1_000.0) as u64)
}

fn read(path: &str) -> Result<String, Error> {
    fs::read_to_string(path).map_err(|source| Error::Unreadable {
        path: path.into(),
        source,
    })
}

// === impl Machine ===

impl Machine {
    pub(super) fn this(node: Option<String>) -> Result<Self, Error> {
        let host = || read(HOST_NAME_FILE).map(|name| name.trim().to_lowercase());
        Ok(Self {
            node: node.map_or_else(host, Ok)?,
            boot_id: read(BOOT_ID_FILE)?.trim().to_owned(),
        })
    }

    /// Fails if Berth's allocations on this node have a different boot ID than this machine.
    ///
    /// We must not continue in that case. A request with a new boot ID tells the servers that the
    /// node has rebooted, and they would release the addresses of all its pods.
    pub(super) async fn check_same_boot(&self, session: &Session) -> Result<(), Error> {
        let request = v1::ListAllocationsRequest {
            node: self.node.clone(),
            page_size: 1,
            ..Default::default()
        };
        let known = session.client().list_allocations(request).await?;
        let is_other = |allocation: &v1::Allocation| {
            !allocation.boot_id.is_empty() && allocation.boot_id != self.boot_id
        };
        if known.allocations.iter().any(is_other) {
            Err(Error::NothingFound {
                what: format!(
                    "Berth has pods on node {} with a boot id other than this machine's: either this is a different machine, or it has \
                     rebooted and no pod has started since",
                    self.node
                ),
                next: "run the command on the node itself; after a reboot, first let a pod start there".to_owned(),
            })
        } else {
            Ok(())
        }
    }
}
