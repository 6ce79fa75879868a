//! Reads the machine id, by which the servers tell a node's reboot from another machine with its name.

use std::fs;
use std::os::unix::fs::MetadataExt;

const MACHINE_ID_FILE: &str = "/etc/machine-id";
/// systemd mounts this over the other file until it has stored the id. It leaves the file behind afterwards.
const PASSING_MACHINE_ID_FILE: &str = "/run/machine-id";

/// The file's content, which may be a placeholder. A runtime makes a directory where it should mount a file that is missing.
pub fn raw_id() -> Option<String> {
    let text = fs::read_to_string(MACHINE_ID_FILE).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// The id that outlasts a reboot; empty = the machine has none.
pub fn lasting_id() -> String {
    let inode = |path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let lasts =
        |id: &String| is_valid(id) && inode(MACHINE_ID_FILE) != inode(PASSING_MACHINE_ID_FILE);
    raw_id().filter(lasts).unwrap_or_default()
}

/// Images have a placeholder until their first boot. A damaged file must not get every call refused.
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
