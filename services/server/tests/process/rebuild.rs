//! A server makes the copy of its claims and settings, and follows an order to rebuild. The tests play the operator.

use crate::backups::{listed, next_backup, one_pod};
use crate::harness::*;
use crate::network::{agent, client};
use crate::three::Plan;
use berth_client::Client;
use berth_conventions::rebuild::{CURRENT, RebuildOrder};
use berth_proto::v1;
use berthd_recovery::offline::{Rebuild, inspect_survivor};
use berthd_replica::backup;
use prost::Message;
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

const ASIDE: &str = "set-aside-for-rebuilt";

/// One server's volumes.
struct Site {
    plan: Plan,
    mounts: TempDir,
    copy: v1::LedgerCopy,
}

impl Site {
    fn new() -> Self {
        let site = Self {
            plan: Plan::new(1),
            mounts: directory(),
            copy: v1::LedgerCopy::default(),
        };
        fs::create_dir(site.path("backups")).expect("a folder");
        fs::write(site.path("state"), "new").expect("written");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.mounts.path().join(name)
    }

    fn data(&self) -> PathBuf {
        self.plan.data(0).into()
    }

    fn spawn(&self, has_backups: bool) -> Berthd {
        let mut command = self.plan.command(0, 1);
        command.args(["--initial-cluster-state=new", "--tick-ms=50"]);
        command.arg("--bootstrap-file").arg(self.path("state"));
        command.arg("--copy-dir").arg(self.mounts.path());
        if has_backups {
            command
                .args(["--backup-interval-s=1", "--backup-keep=1000", "--backup-to"])
                .arg(self.path("backups"));
        }
        Berthd::start(&mut command)
    }

    fn start(&self, has_backups: bool) -> Berthd {
        let mut server = self.spawn(has_backups);
        server.until_ready();
        server
    }

    async fn store_copy(&mut self, server: &Berthd) {
        let mut stream = client(&[server])
            .copy_ledger(Default::default())
            .await
            .expect("a stream");
        let first = stream.message().await.expect("an answer");
        self.copy = first.and_then(|first| first.copy).expect("a copy");
        self.copy.slot = "a".into();
        let only = stream.message().await.expect("an answer").expect("a part");
        fs::write(self.path("a-0"), only.part).expect("written");
        fs::write(self.path(CURRENT), self.copy.encode_to_vec()).expect("written");
    }

    /// Asks the server whether the stored copy is current.
    async fn compare(&self, server: &Berthd) -> v1::CopyLedgerResponse {
        let request = v1::CopyLedgerRequest {
            stored: Some(self.copy.clone()),
            checked_revision: self.order().copy_revision,
            ..Default::default()
        };
        let mut stream = client(&[server])
            .copy_ledger(request)
            .await
            .expect("a stream");
        stream
            .message()
            .await
            .expect("an answer")
            .expect("a message")
    }

    fn order(&self) -> RebuildOrder {
        RebuildOrder {
            cluster: "rebuilt".into(),
            copy_revision: self.copy.position.as_ref().expect("a copy").revision,
        }
    }

    fn give_order(&self) {
        fs::write(self.path("state"), self.order().to_string()).expect("written");
    }

    fn lose(&self, server: Berthd) {
        server.kill();
        fs::remove_dir_all(self.data()).expect("removed");
    }

    /// Checks what every rebuild promises.
    async fn check(&self, server: &mut Berthd, source: &str) {
        let client = client(&[server]);
        let compared = self.compare(server).await;
        assert!(
            !compared.is_behind && compared.copy.is_some(),
            "{compared:?}"
        );
        serves_only_after_the_reports(server).await;
        names_the_loss(&client, source).await;
        let name = next_backup(server, compared.revision);
        let backup =
            backup::verify(&self.path("backups").join(name), &|_| {}).expect("a sound backup");
        assert!(backup.replayed);
        assert_eq!(backup.violations, [""; 0]);
        assert_eq!(backup.ledger.cluster().as_str(), "rebuilt");
        assert!(backup.ledger.claim_with([10, 0, 3, 77].into()).is_some());
    }
}

async fn create_claim(server: &Berthd) {
    let request = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "db-0".into(),
        vswitch: "pods".into(),
        addresses: vec!["10.0.3.77".into()],
        policy: "Never".into(),
        ..Default::default()
    };
    client(&[server])
        .create_claim(request)
        .await
        .expect("a claim");
}

async fn serves_only_after_the_reports(server: &Berthd) {
    let client = client(&[server]);
    let mut allocator = server.allocator().await;
    let change = Some(v1::Change {
        reason: "there are no others".into(),
        ..Default::default()
    });
    let no_others = v1::ConfirmNodeRequest {
        change,
        node: String::new(),
        unknown_nodes: true,
    };
    client.confirm_node(no_others).await.expect("confirmed");
    let hasty = v1::AllocateRequest {
        deadline_ms: 1_500,
        ..add("two")
    };
    let refused = refused_add(&mut allocator, hasty).await;
    assert_eq!(
        refusal(&refused).code(),
        v1::RefusalCode::Recovering,
        "{refused}"
    );
    let report = v1::NodeReportRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        ..Default::default()
    };
    client.node_report(report).await.expect("reported");
    allocator.allocate(add("two")).await.expect("an address");
}

async fn names_the_loss(client: &Client, source: &str) {
    let history = client
        .list_history(Default::default())
        .await
        .expect("a history");
    assert_eq!(history.gaps.len(), 1, "{history:?}");
    let of_claim = v1::ListHoldingsRequest {
        address: "10.0.3.77".into(),
        ..Default::default()
    };
    assert_eq!(
        client.list_holdings(of_claim).await.expect("holdings").gaps,
        history.gaps
    );
    let findings = client
        .list_warnings(Default::default())
        .await
        .expect("findings")
        .warnings;
    let is_named = findings
        .iter()
        .any(|trouble| trouble.id.starts_with("LedgerRebuilt") && trouble.message.contains(source));
    assert!(is_named, "{findings:?}");
}

async fn remembers_the_first_pod(server: &Berthd) -> bool {
    let request = v1::ListHoldingsRequest {
        namespace: "web".into(),
        pod: "one".into(),
        ..Default::default()
    };
    let answer = client(&[server]).list_holdings(request).await;
    !answer.expect("holdings").holdings.is_empty()
}

/// Promise: a running server rebuilds from its own data, which are newer than the copy, and keeps them. It does so only once.
#[tokio::test]
async fn a_survivor_follows_the_order() {
    let mut site = Site::new();
    let mut old = site.start(false);
    one_pod(&old).await;
    site.store_copy(&old).await;
    create_claim(&old).await;
    site.give_order();
    assert!(old.ended().0);
    let mut new = site.start(true);
    site.check(&mut new, "a surviving server").await;
    assert!(remembers_the_first_pod(&new).await);
    let kept =
        inspect_survivor(&site.data().join(ASIDE), Default::default()).expect("the old data");
    assert!(kept.revision > site.order().copy_revision);
    new.kill();
    let again = site.start(false);
    again
        .allocator()
        .await
        .allocate(add("three"))
        .await
        .expect("an address");
}

/// Promise: a backup store that cannot be read is awaited. Its best sound backup gives the history, and the copy the later claim.
#[tokio::test]
async fn a_backup_is_awaited() {
    let mut site = Site::new();
    let mut old = site.start(true);
    let revision = one_pod(&old).await;
    next_backup(&mut old, revision);
    old.kill();
    let old = site.start(false);
    create_claim(&old).await;
    site.store_copy(&old).await;
    site.lose(old);
    let backups = site.path("backups");
    let damaged = "berth_2020-01-01T00-00-00Z_999_berth_berth-0.snapshot";
    fs::write(backups.join(damaged), "damaged").expect("written");
    assert_eq!(listed(&backups.to_string_lossy(), &[])[0], damaged);
    fs::rename(&backups, site.path("away")).expect("moved");
    site.give_order();
    let mut new = site.spawn(true);
    new.until("cannot rebuild the cluster yet");
    fs::rename(site.path("away"), &backups).expect("moved");
    new.until_ready();
    site.check(&mut new, "from a backup").await;
    assert!(remembers_the_first_pod(&new).await);
}

/// Promise: the copy alone brings the claims back. A new installation neither overwrites it nor counts as a survivor.
#[tokio::test]
async fn the_copy_alone_is_enough() {
    let mut site = Site::new();
    let old = site.start(false);
    one_pod(&old).await;
    create_claim(&old).await;
    site.store_copy(&old).await;
    site.lose(old);
    let empty = site.start(false);
    let compared = site.compare(&empty).await;
    assert!(compared.is_behind && compared.copy.is_none());
    empty.kill();
    site.give_order();
    let mut new = site.start(true);
    site.check(&mut new, "copy alone").await;
    assert!(!remembers_the_first_pod(&new).await);
}

/// Promise: a rebuild waits for the newest copy and for a running server's end. After a crash it still uses the survivor's data.
#[tokio::test]
async fn an_interrupted_rebuild_is_repeated() {
    let mut site = Site::new();
    let old = site.start(false);
    one_pod(&old).await;
    site.store_copy(&old).await;
    let data = site.data();
    let rebuild = Rebuild {
        order: site.order(),
        data_directory: data.clone(),
        copy_directory: site.mounts.path().into(),
        backups: None,
    };
    rebuild.run().expect_err("the server still runs");
    old.kill();
    let mut early = rebuild.clone();
    early.order.copy_revision += 1;
    early.run().expect_err("the mounted copy lags");
    let finish = || {
        assert!(!rebuild.is_done());
        let summary = rebuild.run().expect("rebuilt");
        assert!(
            summary.contains("a surviving server") && rebuild.is_done(),
            "{summary}"
        );
    };

    // The crash came while the old data were moved.
    let partial = data.join(format!("{ASIDE}.partial"));
    fs::create_dir(&partial).expect("a folder");
    fs::rename(data.join("log"), partial.join("log")).expect("moved");
    finish();

    // The crash came just before the new data were complete.
    fs::write(data.join("creating"), "").expect("written");
    finish();

    // The crash came just after the new directory was locked.
    let former = data.with_extension("former");
    fs::rename(&data, &former).expect("moved");
    fs::create_dir(&data).expect("a folder");
    for name in [ASIDE, "lock"] {
        fs::rename(former.join(name), data.join(name)).expect("moved");
    }
    finish();
}

/// Promise: the copy names a machine without an agent, and a second cluster. An ordinary pod causes no new copy.
#[tokio::test]
async fn the_copy_says_who_shares_the_ledger() {
    let mut site = Site::new();
    let server = site.start(false);
    let client = client(&[&server]);
    world(&mut server.admin().await, "10.0.3.0/24").await;
    site.store_copy(&server).await;
    assert_eq!(
        site.copy.shared_with,
        "the machine worker-1, which has no agent"
    );

    client
        .register_node(node("worker-2"))
        .await
        .expect("a node");
    let first = agent(&client, "worker-1").await;
    let second = agent(&client, "worker-2").await;
    site.store_copy(&server).await;
    assert_eq!(site.copy.shared_with, "");
    let mut allocator = server.allocator().await;
    let own = v1::AllocateRequest {
        boot_id: first.boot_id,
        ..add("one")
    };
    allocator.allocate(own).await.expect("an address");
    assert_eq!(site.compare(&server).await.copy, None);

    let mut foreign = v1::AllocateRequest {
        node: second.node,
        boot_id: second.boot_id,
        ..add("two")
    };
    foreign.attachment.as_mut().expect("a key").cluster = "other".into();
    allocator.allocate(foreign).await.expect("an address");
    let copy = site.compare(&server).await.copy.expect("a new copy");
    assert_eq!(copy.shared_with, "the clusters main and other");
}
