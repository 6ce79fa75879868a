//! Reads the machine ID. The servers use it to distinguish a rebooted node from a different machine
//! with the same node name.

use std::fs;
use std::os::unix::fs::MetadataExt;

const MACHINE_ID_FILE: &str = "/etc/machine-id";
/// The file in which systemd keeps a machine ID that has not been saved to disk yet. Until the ID
/// is saved, systemd mounts this file over `/etc/machine-id`. The file remains afterwards, so its
/// presence alone does not mean that the ID is transient.
const TRANSIENT_MACHINE_ID_FILE: &str = "/run/machine-id";

/// Returns the content of `/etc/machine-id` without validating it. The content may be a dummy value
/// such as "uninitialized".
///
/// Returns `None` if the file is empty or unreadable. That happens, for example, if the host has no
/// such file, because the container runtime then mounts a directory in its place.
pub fn raw_id() -> Option<String> {
    let text = fs::read_to_string(MACHINE_ID_FILE).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Returns the machine ID if it is valid and persists across reboots. Otherwise returns an empty
/// string.
pub fn persistent_id() -> String {
    let inode = |path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_persistent =
        |id: &String| is_valid(id) && inode(MACHINE_ID_FILE) != inode(TRANSIENT_MACHINE_ID_FILE);
    raw_id().filter(is_persistent).unwrap_or_default()
}

/// Returns true if `id` is a usable machine ID. This rejects the dummy values that OS images
/// contain before their first boot. It also rejects the content of a corrupt file, which would make
/// the servers refuse every request.
fn is_valid(id: &str) -> bool {
    let is_placeholder = id == "uninitialized" || id.bytes().all(|byte| byte == b'0');
    !is_placeholder && id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    /// Promise: only a real machine id ties a node.
    #[test]
    fn only_a_real_id_counts() {
        for text in [
            "",
            "uninitialized",
            "a\nb",
            &"0".repeat(32),
            &"a".repeat(65),
        ] {
            assert!(!is_valid(text), "{text:?}");
        }
        assert!(is_valid("0123456789abcdef0123456789abcdef"));
    }
}
