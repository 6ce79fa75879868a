//! Scheduled backups in a folder: made, kept, counted and restored.

use crate::harness::*;
use berth_domain::version::supported_versions;
use berth_testkit::berthd::Listeners;
use berthd_recovery::archive::Name;
use serde_json::Value;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

pub const MADE: &str = "made and verified a backup";
pub const FAILED: &str = "the scheduled backup failed";
const BACKUP_OF_0_9_0: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/integration/tests/golden/0.9.0/backup.bin"
);

/// `berthd ARGUMENTS -o json`: its answer, or its error.
pub fn offline(arguments: &[&str], variables: &[(&str, &str)]) -> Result<Value, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_berthd"));
    command.args(arguments).args(["-o", "json"]);
    let output = command.env_clear().envs(variables.iter().copied()).output();
    let output = output.expect("berthd starts");
    if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

/// Oldest first.
pub fn listed(location: &str, variables: &[(&str, &str)]) -> Vec<String> {
    let listing = offline(&["snapshot", "list", location], variables).expect("a list");
    let backups = listing["backups"].as_array().expect("a list").iter();
    backups
        .map(|value| value["name"].as_str().expect("a name").into())
        .collect()
}

/// Waits for the next backup that has this revision or a later one.
pub fn next_backup(berthd: &mut Berthd, revision: u64) -> String {
    loop {
        if let Some(name) = backup_with(&berthd.until(MADE), revision) {
            return name;
        }
    }
}

/// The backup that this line of the log announces, if it has this revision or a later one.
pub fn backup_with(line: &str, revision: u64) -> Option<String> {
    if !line.contains(MADE) {
        return None;
    }
    let line: Value = serde_json::from_str(line).expect("a JSON line");
    let name = line["name"].as_str().expect("a name");
    let parsed = Name::parse(name).expect("ours");
    (parsed.revision >= revision).then(|| name.to_owned())
}

/// Gives a pod an address; returns the ledger's revision after that.
pub async fn one_pod(berthd: &Berthd) -> u64 {
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("one")).await.expect("an address");
    let nodes = admin.list_nodes(berth_proto::v1::ListNodesRequest::default());
    nodes.await.expect("nodes").into_inner().revision
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a path")
}

fn age_s(berthd: &Berthd) -> f64 {
    let scrape = berthd.scrape();
    let mut lines = scrape.lines();
    let age = lines.find_map(|line| line.strip_prefix("berth_backup_age_seconds "));
    age.expect("the metric").parse().expect("a number")
}

async fn is_reported(berthd: &Berthd, reason: &str) -> bool {
    let client = crate::load::client(std::slice::from_ref(&berthd.client));
    let listed = client.list_warnings(Default::default()).await;
    let all = listed.expect("a list").warnings;
    all.iter().any(|trouble| trouble.id.contains(reason))
}

pub fn has_history(folder: &Path, name: &str) -> bool {
    berthd_replica::backup::verify_checksums(&folder.join(name)).expect("it is sound")
}

/// Restores a backup, and returns what the command has warned of.
fn restore(file: &Path) -> String {
    let into = directory();
    let mut command = Command::new(env!("CARGO_BIN_EXE_berthd"));
    command.args([
        "snapshot",
        "restore",
        text(file),
        "--reason=drill",
        "--into",
        text(into.path()),
    ]);
    let output = command.env_clear().output().expect("berthd starts");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

/// Promise: only the two newest backups keep the history, and an older one restores with it, also if the newest is damaged. The control:
/// without both, it says that the history starts anew.
#[tokio::test]
async fn older_backups_borrow_the_history() {
    const WARNING: &str = "the history starts anew";
    let (data, folder) = (directory(), directory());
    let folder = folder.path();
    let flags = ["--backup-to", text(folder), "--backup-interval-s", "1"];
    let mut berthd = Berthd::dev(data.path(), &flags);
    let revision = one_pod(&berthd).await;
    let first = next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    berthd.kill();
    let mut whole = listed(text(folder), &[]);
    whole.retain(|name| has_history(folder, name));
    // The kill may fall between the trimming of one and the arrival of the next.
    assert!(whole.len() <= 2 && !whole.contains(&first), "{whole:?}");

    // A damaged backup is newer than all.
    let mut newest = Name::parse(&whole[whole.len() - 1]).expect("ours");
    let mut bytes = fs::read(folder.join(newest.to_string())).expect("read");
    let last = bytes.len() - 100;
    bytes[last] ^= 1;
    newest.saved_s += 1;
    fs::write(folder.join(newest.to_string()), bytes).expect("written");
    assert!(!restore(&folder.join(&first)).contains(WARNING));
    for name in whole {
        fs::remove_file(folder.join(name)).expect("removed");
    }
    assert!(restore(&folder.join(&first)).contains(WARNING));
}

/// Promise: a server keeps its newest backups and touches nobody else's, and the newest restores its pods.
#[tokio::test]
async fn backups_are_made_pruned_and_restorable() {
    let (data, folder) = (directory(), directory());
    let to = text(folder.path());
    let foreign = "berth_2020-01-01T00-00-00Z_5_another-cluster_dev.snapshot";
    for file in [foreign, "by-hand.snapshot"] {
        fs::write(folder.path().join(file), "mine").expect("written");
    }
    let flags = [
        "--backup-to",
        to,
        "--backup-interval-s",
        "1",
        "--backup-keep",
        "2",
    ];
    let mut berthd = Berthd::dev(data.path(), &flags);
    let revision = one_pod(&berthd).await;
    let first = next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    next_backup(&mut berthd, revision);
    berthd.kill();

    let names = listed(to, &[]);
    // The kill may fall between a backup and the deletion of the oldest.
    assert!(matches!(names.len(), 3 | 4), "{names:?}");
    assert!(names[0] == foreign && !names.contains(&first), "{names:?}");
    assert!(folder.path().join("by-hand.snapshot").exists());
    let newest = format!("{to}/{}", names[names.len() - 1]);
    let plan = offline(&["snapshot", "restore", &newest, "--plan"], &[]).expect("a plan");
    assert_eq!(plan["allocations_kept"], 1);
}

/// Promise: a server that is set up again, or whose disk is reverted, deletes no backup of the lost
/// ledger, although it has the same name and cluster id as before. Control: the server still
/// deletes the backups of its current ledger.
#[tokio::test]
async fn the_backups_of_a_lost_ledger_stay() {
    let (data, folder) = (directory(), directory());
    let to = text(folder.path());
    let flags = [
        "--backup-to",
        to,
        "--backup-interval-s=1",
        "--backup-keep=1",
    ];
    let mut berthd = Berthd::dev(data.path(), &flags);
    let revision = one_pod(&berthd).await;
    berthd.kill();
    let reverted = directory();
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--no-target-directory"]);
    let copied = copy.args([data.path(), reverted.path()]).status();
    assert!(copied.expect("cp runs").success());

    berthd = Berthd::dev(data.path(), &flags);
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("lost")).await.expect("an address");
    next_backup(&mut berthd, revision + 1);
    berthd.kill();
    // Date the backup back, so that no later one can get the same name.
    let made = listed(to, &[]).pop().expect("a backup");
    let mut name = Name::parse(&made).expect("ours");
    name.saved_s = 2_000;
    let lost = name.to_string();
    fs::rename(folder.path().join(made), folder.path().join(&lost)).expect("renamed");

    // Each `--dev` cluster has a new id, so another installation's backup is renamed to this one's.
    name.saved_s = 1_000;
    fs::copy(BACKUP_OF_0_9_0, folder.path().join(name.to_string())).expect("copied");
    berthd = Berthd::dev(reverted.path(), &flags);
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("other")).await.expect("an address");
    let first = next_backup(&mut berthd, revision + 1);
    next_backup(&mut berthd, revision + 1);
    berthd.kill();
    let names = listed(to, &[]);
    assert!(
        names.contains(&lost) && !names.contains(&first),
        "{names:?}"
    );
    let foreign = fs::read(folder.path().join(name.to_string())).expect("it is there");
    assert!(foreign == fs::read(BACKUP_OF_0_9_0).expect("read"));

    // The newest backup has no claims, unlike the other installation's.
    let newest = folder.path().join(&names[names.len() - 1]);
    let warning = restore(&newest);
    assert!(warning.contains(&name.to_string()), "{warning}");
}

/// Promise: by default, a server keeps backups in its data directory. The cluster version does not
/// rise until a backup exists, and the last backup from before the rise is never deleted. Control:
/// later backups are deleted.
#[tokio::test]
async fn a_backup_from_before_the_upgrade_is_made_and_kept() {
    let data = directory();
    let folder = data.path().join("backups");
    let newest = supported_versions().highest.0;
    let older = (newest - 1).to_string();
    let berthd = Berthd::dev(data.path(), &["--hold-cluster-version", &older]);
    let revision = one_pod(&berthd).await;
    berthd.kill();

    fs::write(&folder, "a file in the folder's place").expect("written");
    let mut command = command(1);
    command.env_remove("BERTH_BACKUP_IN_DATA_DIR");
    command.args(["--dev", "--data-dir", text(data.path())]);
    command.args(Listeners::at(Ipv4Addr::LOCALHOST, [0; 3]).flags());
    command.args(["--backup-interval-s=1", "--backup-keep=1"]);
    let mut berthd = Berthd::start(command.arg("--cluster-version-hold-off-s=0"));
    berthd.until_ready();
    let client = crate::load::client(std::slice::from_ref(&berthd.client));
    eventually("the version waits for a backup", async || {
        let status = client.cluster_status(Default::default()).await;
        let status = status.expect("a status");
        assert_eq!(status.cluster_version, newest - 1);
        status.version_waits_for.contains("has a backup")
    })
    .await;

    fs::remove_file(&folder).expect("removed");
    berthd.until("raised the cluster version");
    // The first of these backups may have begun before the rise.
    let [_, after, _] = [(); 3].map(|()| next_backup(&mut berthd, revision));
    berthd.kill();
    let names = listed(text(&folder), &[]);
    let oldest = berthd_replica::backup::verify(&folder.join(&names[0]), &|_| {});
    let oldest = oldest.expect("it is sound");
    assert_eq!(oldest.ledger.version().0, newest - 1);
    assert!(oldest.has_history());
    assert!(!names.contains(&after), "{names:?}");
}

/// Promise: a failing backup says why, deletes no good one, lets the age grow and is a finding; the next good one ends that.
#[tokio::test]
async fn a_failure_keeps_the_old_backups_and_shows_in_the_age() {
    let (data, folder) = (directory(), directory());
    let to = text(folder.path());
    let flags = [
        "--backup-to",
        to,
        "--backup-interval-s",
        "1",
        "--backup-keep",
        "1",
    ];
    let mut berthd = Berthd::dev(data.path(), &flags);
    let revision = one_pod(&berthd).await;
    next_backup(&mut berthd, revision);
    berthd.kill();
    let mut names = listed(to, &[]);
    let made = names.pop().expect("a backup");
    let mut old = Name::parse(&made).expect("ours");
    old.saved_s = 1_000;
    fs::rename(
        folder.path().join(made),
        folder.path().join(old.to_string()),
    )
    .expect("renamed");
    for name in names {
        fs::remove_file(folder.path().join(name)).expect("removed");
    }

    let no_room = [&flags[..], &["--disk-low-mib", "1000000000"]].concat();
    let mut berthd = Berthd::dev(data.path(), &no_room);
    assert!(berthd.until(FAILED).contains("lower history_mib"));
    assert_eq!(listed(to, &[]), [old.to_string()]);
    let stale_s = age_s(&berthd);
    assert!(stale_s > 1e9, "{stale_s}");
    eventually("a finding", async || {
        is_reported(&berthd, "BackupStale").await.then_some(())
    })
    .await;
    berthd.kill();

    let mut berthd = Berthd::dev(data.path(), &flags);
    next_backup(&mut berthd, revision);
    assert!(!listed(to, &[]).contains(&old.to_string()));
    assert!(age_s(&berthd) < stale_s / 2.0);
    assert!(!is_reported(&berthd, "BackupStale").await);
}

/// Promise: settings that could make no backup, or that mix backups with the data, are refused with
/// a message that says what to change.
#[test]
fn useless_settings_are_refused() {
    let data = directory();
    let inside = format!("{}/log", text(data.path()));
    // The tests' servers have the option backup_in_data_dir switched off.
    for (flags, remedy) in [
        (["--backup-keep", "3"], "set it to a directory"),
        (["--backup-to", &inside], "choose another directory"),
        (
            ["--backup-to", "https://s3.example.org/b"],
            "AWS_ENDPOINT_URL",
        ),
    ] {
        let start = ["--dev", "--data-dir", text(data.path())];
        let (has_succeeded, said) = Berthd::spawn(&[&start[..], &flags].concat()).ended();
        assert!(!has_succeeded && said.contains(remedy), "{said}");
    }
}
