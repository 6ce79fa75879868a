use std::fs;
use std::path::Path;

use berth_proto::v1::{AttachmentKey, ReleaseRequest};
use tempfile::TempDir;

use super::{Error, Outbox, Pending, WAITING_MAX};

fn del(container: &str) -> Pending {
    let attachment = AttachmentKey {
        container_id: container.into(),
        interface: "eth0".into(),
        ..AttachmentKey::default()
    };
    Pending {
        release: Some(ReleaseRequest {
            attachment: Some(attachment),
            invoked_at_ms: 5,
            ..ReleaseRequest::default()
        }),
        ..Pending::default()
    }
}

/// Delivers everything, in order.
fn drained(releases: &Outbox) -> Vec<String> {
    let mut containers = Vec::new();
    while let Some(waiting) = releases.first() {
        containers.push(waiting.key().expect("a key").container_id);
        releases.delivered().expect("the disk");
    }
    containers
}

fn open(path: &Path) -> Outbox {
    Outbox::open(path).expect("it opens")
}

/// Promise: what was acknowledged is delivered in its order, over restarts, and after a crash at any byte of the file; at the most
/// something is told twice.
#[test]
fn an_acknowledged_del_is_never_lost() {
    let folder = TempDir::with_prefix("berth-releases-").expect("a folder");
    let path = folder.path().join("releases");
    let releases = open(&path);
    let mut ends = Vec::new();
    for container in ["a", "b", "c"] {
        releases.push(del(container)).expect("there is room");
        ends.push(fs::read(&path).expect("the file").len());
    }
    let whole = fs::read(&path).expect("the file");
    for cut in 0..=whole.len() {
        fs::write(&path, &whole[..cut]).expect("the cut file");
        let acknowledged = ends.iter().filter(|end| **end <= cut).count();
        assert_eq!(drained(&open(&path)), ["a", "b", "c"][..acknowledged]);
        assert_eq!(drained(&open(&path)), [""; 0], "nothing is left behind");
    }
    fs::write(&path, &whole).expect("the file");
    let releases = open(&path);
    releases.delivered().expect("the disk");
    drop(releases);
    assert_eq!(
        drained(&open(&path)),
        ["a", "b", "c"],
        "told twice, not lost"
    );
}

/// Promise: the queue has an end, and says so; when DELs are delivered there is room again, and the file stays small.
#[test]
fn the_queue_has_an_end() {
    let folder = TempDir::with_prefix("berth-releases-").expect("a folder");
    let path = folder.path().join("releases");
    let releases = open(&path);
    for at in 0..WAITING_MAX {
        releases.push(del(&at.to_string())).expect("there is room");
    }
    assert!(matches!(releases.push(del("more")), Err(Error::Full)));
    let full = fs::metadata(&path).expect("the file").len();
    for at in 0..WAITING_MAX {
        releases.delivered().expect("the disk");
        releases.push(del(&at.to_string())).expect("there is room");
    }
    assert!(fs::metadata(&path).expect("the file").len() <= 2 * full);
    assert_eq!(drained(&releases).len(), WAITING_MAX);
    assert_eq!(fs::metadata(&path).expect("the file").len(), 0);
}
