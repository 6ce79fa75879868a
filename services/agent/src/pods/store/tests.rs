use std::fs;
use std::path::Path;
use std::sync::Arc;

use berth_datapath::Records;
use berth_proto::v1::AttachmentKey;
use prost::Message;
use tempfile::TempDir;

use super::{ENTRIES_MAX, JOURNAL, LINKS, LinkRecords, Store};
use crate::journal::Journal;
use crate::pods::record::{Allocation, Key};
use crate::pods::sandbox::Sandbox;
use crate::session::outbox::Outbox;

/// Written by the agent of release 14a9aa53, which was then killed. `web` and the fenced `db-0` ran, and `ended` had ended. Then
/// the server stopped, `offline` started, and `queued` ended.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/14a9aa53");
const BOOT: &str = "00000000-0000-4000-8000-000014a9aa53";
const RUNNING: [&str; 3] = [
    "db-0 10.88.0.50 /run/netns/db-0 link",
    "offline 10.88.0.3 /run/netns/offline link",
    "web 10.88.0.2 /run/netns/web link",
];

/// An entry of `sandboxes` as release 14a9aa53 reads and writes it.
#[derive(Clone, PartialEq, Message)]
struct OldEntry {
    #[prost(message, optional, tag = "1")]
    key: Option<AttachmentKey>,
    #[prost(message, optional, tag = "2")]
    sandbox: Option<Sandbox>,
}

fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        fs::copy(from, to).expect("a copy");
        return;
    }
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder").flatten() {
        copy(&entry.path(), &to.join(entry.file_name()));
    }
}

fn golden() -> TempDir {
    let folder = TempDir::new().expect("a folder");
    copy(Path::new(GOLDEN), folder.path());
    folder
}

fn open(folder: &TempDir) -> Store {
    Store::open(folder.path(), BOOT, false).expect("it opens")
}

/// A line for each record that has addresses or a link.
fn summary(store: &Store) -> Vec<String> {
    let mut lines = Vec::new();
    for (key, record) in store.attachments().records() {
        let mut words = vec![key.container_id.clone()];
        if let Some(allocation) = &record.allocation {
            words.extend(allocation.addresses.first().map(ToString::to_string));
            words.extend(allocation.sandbox.as_ref().map(|one| one.path.clone()));
        }
        words.extend(record.link.as_ref().map(|_| "link".to_owned()));
        if words.len() > 1 {
            lines.push(words.join(" "));
        }
    }
    lines
}

fn allocation(container: &str) -> Allocation {
    Allocation {
        generation: 7,
        addresses: vec![[198, 51, 100, 7].into()],
        claim: "shop/db-0".into(),
        lease: true,
        eni: "eni-1".into(),
        was_set_up: true,
        invoked_at_ms: 5,
        sandbox: Some(Sandbox {
            path: format!("/run/netns/nobody-{container}"),
            inode: 1,
        }),
        ..Allocation::default()
    }
}

/// Promise: a state folder of release 14a9aa53 opens with every pod whole, and the journal alone has them from then on.
#[test]
fn the_folder_of_0_2_0_opens() {
    let folder = golden();
    let migrated = open(&folder);
    assert_eq!(summary(&migrated), RUNNING);
    assert!(!folder.path().join("living").exists());
    assert!(!folder.path().join(LINKS).join(BOOT).exists());
    let again = open(&folder);
    assert_eq!(
        again.attachments().records(),
        migrated.attachments().records()
    );
    assert!(again.has_made_links());
    let attachments = again.attachments();
    assert!(attachments.is_exhaustive() && !attachments.is_synced());
    let web = attachments.get(&Key::of_container("web")).expect("it runs");
    assert_eq!(web.pod.as_ref().map(|pod| &*pod.uid), Some("uid-web"));
    assert_eq!(web.addresses.len(), 2);
}

/// Promise: a state folder of release 0.3.0 opens with every pod and link, the queued calls, the routes and the policy rules. Its
/// agent ran the pods of [`GOLDEN`] on the overlay, with a policy for `db-0`, and `remote` ran on another node.
#[test]
fn the_folder_of_0_3_0_opens() {
    let folder = TempDir::new().expect("a folder");
    copy(&Path::new(GOLDEN).with_file_name("c26adba1"), folder.path());
    let boot = "00000000-0000-4000-8000-0000c26adba1";
    let store = Store::open(folder.path(), boot, false).expect("it opens");
    let offline = "offline 10.88.0.5 /run/netns/offline link";
    assert_eq!(summary(&store), [RUNNING[0], offline, RUNNING[2]]);
    assert!(store.attachments().is_exhaustive());
    let outbox = Outbox::open(&folder.path().join("releases")).expect("it opens");
    assert!(outbox.affects(&Key::of_container("queued"), 0));
    let mirror = crate::cluster::mirror::Mirror::load(&folder.path().join("cluster"), "worker-1");
    assert!(mirror.is_announced([10, 88, 0, 50].into()));
    let policies = crate::features::policy::load(&folder.path().join("policies"));
    assert!(policies.is_some_and(|state| state.has_policies()));
}

/// Promise: so does a state folder of release 0.4.0, which also has a subnet's masquerading and a BGP peer.
#[test]
fn the_folder_of_0_4_0_opens() {
    open_recorded_folder("3c721e62");
}

/// Promise: so does a state folder of release 0.5.0, which also has a subnet's router and the node's registration.
#[test]
fn the_folder_of_0_5_0_opens() {
    let mirror = open_recorded_folder("ccfb76b0");
    let db = [10, 88, 0, 50].into();
    let (_, outside) = mirror.outside_of(db).expect("the subnet's settings");
    assert_eq!(outside.routers, [std::net::IpAddr::from([192, 168, 50, 1])]);

    let folder = TempDir::new().expect("a folder");
    copy(&Path::new(GOLDEN).with_file_name("ccfb76b0"), folder.path());
    let path = folder.path().join(crate::session::ledger::FILE);
    let ledger = crate::session::ledger::LedgerFile::open(&path, "worker-1", false);
    let registration = ledger.expect("it opens").registration();
    assert_eq!(registration.expect("it is kept").identity, "machine-1");
}

/// Promise: so does a state folder of release 0.6.0. The tests of flows read its flow records.
#[test]
fn the_folder_of_0_6_0_opens() {
    open_recorded_folder("586e021f");
}

/// Promise: so does a state folder of release 0.7.0.
#[test]
fn the_folder_of_0_7_0_opens() {
    open_recorded_folder("e67d75a1");
}

/// Promise: so does a state folder of release 0.8.0, with its egress claim and that claim's ports.
#[test]
fn the_folder_of_0_8_0_opens() {
    open_recorded_folder("c32fae33");

    let folder = Path::new(GOLDEN).with_file_name("c32fae33");
    let egress = crate::features::egress_claim::EgressClaims::open(&folder, "worker-1");
    let orders = egress.applied().borrow().clone();
    let claim = &orders.claims[0];
    assert_eq!(claim.claim, "default/billing/egress=partner");
    assert_eq!(claim.addresses, ["192.168.50.130"]);
    let block = &claim.blocks[0];
    assert_eq!(block.node, "worker-2");
    assert_eq!(block.first_port..=block.last_port, 1_024..=3_039);
}

/// Promise: a state folder of release 0.9.0 can be opened, and its egress claim keeps the list
/// of excepted destinations.
#[test]
fn the_folder_of_0_9_0_opens() {
    open_recorded_folder("ae18d6b2");

    let folder = Path::new(GOLDEN).with_file_name("ae18d6b2");
    let egress = crate::features::egress_claim::EgressClaims::open(&folder, "worker-1");
    let orders = egress.applied().borrow().clone();
    assert_eq!(orders.claims[0].except, ["192.0.2.128/25"]);
}

/// Checks what `tests/golden/record.sh` has put into the folder of this commit, and returns its copy of the cluster.
fn open_recorded_folder(commit: &str) -> crate::cluster::mirror::Mirror {
    let folder = TempDir::new().expect("a folder");
    copy(&Path::new(GOLDEN).with_file_name(commit), folder.path());
    let boot = format!("00000000-0000-4000-8000-0000{commit}");
    let store = Store::open(folder.path(), &boot, false).expect("it opens");
    let offline = "offline 10.88.0.5 /run/netns/offline link";
    assert_eq!(summary(&store), [RUNNING[0], offline, RUNNING[2]]);
    assert!(store.attachments().is_exhaustive());
    let outbox = Outbox::open(&folder.path().join("releases")).expect("it opens");
    assert!(outbox.affects(&Key::of_container("queued"), 0));
    let mirror = crate::cluster::mirror::Mirror::load(&folder.path().join("cluster"), "worker-1");
    let db = [10, 88, 0, 50].into();
    assert!(mirror.is_announced(db));
    let (_, outside) = mirror.outside_of(db).expect("the subnet's settings");
    assert_eq!(outside.masquerade, Some(true));
    assert_eq!(outside.announce, berth_datapath::Announce::Bgp);
    assert_eq!(mirror.bgp_peers[0].name, "tor");
    let policies = crate::features::policy::load(&folder.path().join("policies"));
    assert!(policies.is_some_and(|state| state.has_policies()));
    mirror
}

/// Promise: a crash at any step of the migration loses nothing.
#[test]
fn a_migration_can_stop_anywhere() {
    // The journal is replaced by then; these are the old files that are left.
    for left in [&["living", LINKS][..], &[LINKS]] {
        let folder = golden();
        drop(open(&folder));
        for name in left {
            copy(&Path::new(GOLDEN).join(name), &folder.path().join(name));
        }
        assert_eq!(summary(&open(&folder)), RUNNING, "{left:?}");
        assert!(!folder.path().join(LINKS).join(BOOT).exists());
    }
}

/// Promise: the outbox repairs a journal that lags behind it, but only with what happened in this boot.
#[test]
fn the_outbox_is_replayed() {
    let folder = golden();
    let outbox = Outbox::open(&folder.path().join("releases")).expect("it opens");
    let [offline, queued] = ["offline", "queued"].map(Key::of_container);
    for (boot, is_replayed) in [(BOOT, true), ("another", false)] {
        let mut attachments = open(&folder).attachments().clone();
        attachments.remove(&offline);
        attachments.insert(queued.clone(), allocation("queued"));
        outbox.replay(boot, &mut attachments);
        assert_eq!(
            attachments.offline_response(&offline).is_some(),
            is_replayed
        );
        assert_eq!(attachments.get(&queued).is_none(), is_replayed);
    }
}

/// Promise: if a folder has both formats, the older agent's files win over the journal's entries.
#[test]
fn a_folder_with_both_formats_keeps_what_runs() {
    let folder = golden();
    let store = open(&folder);
    store
        .attachments()
        .insert(Key::of_container("new"), allocation("new"));
    store.flush().expect("there is room");
    let path = folder.path().join(JOURNAL);
    let web = Key::of_container("web");
    let sandbox = store
        .attachments()
        .get(&web)
        .expect("it runs")
        .sandbox
        .clone();
    // Under the older agent `new` has ended, and `web` was added again.
    copy(
        &Path::new(GOLDEN).join("living"),
        &folder.path().join("living"),
    );
    let again = OldEntry {
        key: Some(AttachmentKey::from(&web)),
        sandbox,
    };
    let (mut journal, _) = Journal::open(&path).expect("it opens");
    journal
        .append(&again.encode_to_vec())
        .expect("there is room");
    assert_eq!(summary(&open(&folder)), RUNNING);
    // An older agent that never reached the servers leaves an empty list.
    fs::write(folder.path().join("living"), "").expect("there is room");
    assert!(!open(&folder).attachments().is_exhaustive());
}

/// Promise: after a reboot nothing lives, and the agent knows it. It vouches for nothing before a list, or from a copied folder.
#[test]
fn a_reboot_or_a_copy_ends_the_allocations() {
    for is_migrated in [false, true] {
        for (boot, is_copy) in [("another", false), (BOOT, true)] {
            let folder = golden();
            if is_migrated {
                drop(open(&folder));
            }
            drop(Store::open(folder.path(), boot, is_copy).expect("it opens"));
            let store = Store::open(folder.path(), boot, false).expect("it opens again");
            let attachments = store.attachments();
            assert_eq!(attachments.iter().count(), 0);
            assert_eq!(attachments.is_exhaustive(), !is_copy);
            assert_eq!(attachments.links().count(), if is_copy { 3 } else { 0 });
        }
    }
    let fresh = open(&TempDir::new().expect("a folder"));
    assert!(!fresh.attachments().is_exhaustive() && !fresh.has_made_links());
}

/// Promise: a link is on disk when its write returns, shares the record of its allocation, and outlives that allocation.
#[test]
fn a_link_outlives_its_allocation() {
    let migrated = open(&golden());
    let key = Key::of_container("web");
    let link = migrated.attachments().records()[&key]
        .link
        .clone()
        .expect("a link");
    let folder = TempDir::new().expect("a folder");
    let records = LinkRecords(Arc::new(open(&folder)));
    records
        .0
        .attachments()
        .insert(key.clone(), allocation("web"));
    records.write(&link).expect("there is room");
    assert_eq!(
        summary(&open(&folder)),
        ["web 198.51.100.7 /run/netns/nobody-web link"]
    );
    records.0.attachments().remove(&key);
    records.0.flush().expect("there is room");
    assert_eq!(summary(&open(&folder)), ["web link"]);
    records.remove(&link.request.owner).expect("it never fails");
    assert_eq!(summary(&open(&folder)), [""; 0]);
    assert!(open(&folder).has_made_links());
}

/// Promise: after thousands of pods the file is small, and a restart finds what lives, and the ended sandboxes that still exist.
#[test]
fn the_journal_stays_small() {
    let folder = TempDir::new().expect("a folder");
    let store = open(&folder);
    let (stays, stopped) = (Key::of_container("stays"), Key::of_container("stopped"));
    let exists = Sandbox::at("/proc/self/ns/net").expect("a kernel with namespaces");
    store
        .attachments()
        .insert(stays.clone(), allocation("stays"));
    let in_it = Allocation {
        sandbox: Some(exists.clone()),
        ..Allocation::default()
    };
    store.attachments().insert(stopped.clone(), in_it);
    store.attachments().remove(&stopped);
    for number in 0..3 * ENTRIES_MAX {
        let name = number.to_string();
        store
            .attachments()
            .insert(Key::of_container(&name), allocation(&name));
        store.flush().expect("there is room");
        store.attachments().remove(&Key::of_container(&name));
        store.flush().expect("there is room");
    }
    let bytes = fs::metadata(folder.path().join(JOURNAL))
        .expect("the journal")
        .len();
    assert!(bytes < 400_000, "{bytes} bytes");
    let again = open(&folder);
    let attachments = again.attachments();
    assert_eq!(
        attachments.iter().collect::<Vec<_>>(),
        [(&stays, &allocation("stays"))]
    );
    assert!(attachments.is_inherited(&exists));
}

/// Promise: changes during a stalled write share one background flush, which saves them all. The
/// second round shows that later changes get a new flush.
#[tokio::test]
async fn changes_during_a_stalled_write_share_one_flush() {
    let folder = TempDir::new().expect("a folder");
    let store = Arc::new(open(&folder));
    // Each background flush holds a reference to the store until it ends.
    let flush_count = || Arc::strong_count(&store) - 1;
    for round in 1..=2 {
        {
            let _stalled = store.file.lock();
            for number in 0..50 {
                let name = format!("{round}-{number}");
                let key = Key::of_container(&name);
                store.attachments().insert(key, allocation(&name));
                store.flush_in_background();
            }
            assert_eq!(flush_count(), 1);
        }
        while flush_count() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(open(&folder).attachments().records().len(), 50 * round);
    }
}
