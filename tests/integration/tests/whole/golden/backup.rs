//! The golden backup: what a release's `berthctl snapshot save` wrote.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use berth_testkit::process::{Cluster, Setup, binary};
use serde_json::Value;
use tempfile::TempDir;

use super::directory::{held, held_in};
use super::releases_with;
use crate::programs::client;

const BACKUP: &str = "backup.bin";
/// What the release's `berthd snapshot inspect` said of it.
const CONTENTS: &str = "backup.json";

fn snapshot(verb: &str, file: &Path) -> Command {
    let mut berthd = Command::new(binary("berthd").expect("it is built"));
    berthd.args(["snapshot", verb, "--output=json"]).arg(file);
    berthd
}

fn succeeded(command: &mut Command) -> Output {
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    output
}

/// Promise: a release's backup has what the release said it has, and a server restored from it has every allocation and holding.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_every_release_is_restored() {
    let restored = super::sample(releases_with(BACKUP));
    for release in releases_with(BACKUP) {
        let file = release.join(BACKUP);
        let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
        let golden = json(&fs::read(release.join(CONTENTS)).expect("what it has"));
        let contents = json(&succeeded(&mut snapshot("inspect", &file)).stdout);
        assert_eq!(golden["replayed"], true);
        for (field, value) in golden.as_object().expect("a document") {
            assert_eq!(&contents[field], value, "{field}");
        }
        if !restored.contains(&release) {
            continue;
        }

        let folder = TempDir::with_prefix("berth-golden-").expect("a folder");
        let data = folder.path().join("restored");
        succeeded(
            snapshot("restore", &file)
                .args(["--reason=golden", "--into"])
                .arg(&data),
        );
        let start = move || Cluster::start_with(1, &Setup::default().made(&data));
        let cluster = tokio::task::spawn_blocking(start).await.expect("no panic");
        let cluster = cluster.expect("it starts");
        let client = client(&cluster.endpoints());
        assert_eq!(held(&client).await, held_in(&release));
        super::holdings::assert_agree_with_who_has(&client).await;
    }
}

/// Promise (negative control): the same backup with one other byte is refused.
#[test]
fn a_changed_backup_is_refused() {
    let mut bytes = fs::read(releases_with(BACKUP)[0].join(BACKUP)).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let folder = TempDir::with_prefix("berth-golden-").expect("a folder");
    let file = folder.path().join(BACKUP);
    fs::write(&file, bytes).expect("written");
    let output = snapshot("inspect", &file).output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
}
