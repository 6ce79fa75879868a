//! Every form of command and changed row that a release can have written: one line each, `entry` or `group` and its bytes.

use super::log::bytes;
use super::releases;
use berth_domain::event::Chain;
use berth_domain::id::Revision;
use berth_domain::invariant::chain_follows;
use berthd_replica::codec::{decode_entry, decode_group, encode_entry, encode_group};
use std::fs;

const FILE: &str = "forms.txt";
/// The groups' own revision is the next one.
const BEFORE: Revision = Revision(6);

/// What is wrong with a line; none = it is read as it was meant.
fn trouble(line: &str) -> Option<String> {
    let (kind, hex) = line.split_once(' ').expect("a kind and its bytes");
    let stored = bytes(hex);
    match kind {
        "entry" => match decode_entry(&stored) {
            Ok(entry) if encode_entry(&entry) == stored => None,
            other => Some(format!("{other:?}")),
        },
        "group" => match decode_group(&stored) {
            Ok(group) if encode_group(&group) == stored => {
                chain_follows((BEFORE, Chain::default()), &[group])
                    .err()
                    .map(|violation| violation.to_string())
            }
            other => Some(format!("{other:?}")),
        },
        other => panic!("{other} is no kind"),
    }
}

/// Promise: each form of command and row that a release wrote is read, is written with the same bytes, and hashes to the same chain.
#[test]
fn every_form_is_read_and_keeps_its_bytes() {
    let files: Vec<String> = releases()
        .iter()
        .filter_map(|release| fs::read_to_string(release.join(FILE)).ok())
        .collect();
    assert!(!files.is_empty(), "one release has them at least");
    for line in files.iter().flat_map(|file| file.lines()) {
        assert_eq!(trouble(line), None, "{line}");
    }
}

/// Promise (negative control): a row that says something else does not hash to the chain any more.
#[test]
fn another_row_is_noticed() {
    let release = releases()
        .into_iter()
        .rfind(|path| path.join(FILE).exists());
    let file = fs::read_to_string(release.expect("one has it").join(FILE)).expect("read");
    let group = file
        .lines()
        .find(|line| line.starts_with("group"))
        .expect("one");
    // The revision, which every group begins with.
    let other = group.replacen("group 0807", "group 0808", 1);
    assert_ne!(other, group);
    assert!(trouble(&other).is_some());
}
