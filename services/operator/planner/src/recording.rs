//! Keeps the operator's [`Record`] of the raft cluster up to date with the reports from the leader,
//! the servers' disks and the nodes.

use berth_disks::Summary;

use crate::data::Inventory;
use crate::decision::Step;
use crate::facts::{Facts, Leader, Server};
use crate::record::{Host, Record};

/// Returns a step that stores `record` with a new version number, higher than all known versions.
pub fn store(facts: &Facts, mut record: Record) -> Step {
    let versions = memories(facts)
        .chain([&facts.record])
        .map(|own| own.version);
    let highest = versions.max().unwrap_or_default();
    record.version = facts.now_wall_ms.max(highest.saturating_add(1));
    Step::Record(Box::new(record))
}

/// Returns the copies of the record that nodes have reported. A node reports its copy only if the
/// copy is newer than the record in Kubernetes, for example after etcd was restored.
fn memories(facts: &Facts) -> impl Iterator<Item = &Record> {
    let believed = facts.nodes.values().filter(|node| facts.is_believed(node));
    believed.filter_map(|node| node.report.as_ref()?.memory.as_ref())
}

/// Returns the summary that the leading server has reported about its own data.
pub fn summary_of<'a>(facts: &'a Facts, leader: &Leader) -> Option<&'a Summary> {
    let mut summaries = facts.servers.iter().filter_map(Server::summary);
    summaries.find(|own| own.cluster_id == leader.cluster_id && own.member_id == leader.member_id)
}

pub fn host_of(facts: &Facts, server: &Server) -> Option<Host> {
    Some(Host {
        node: server.node()?.to_owned(),
        addresses: facts.node_of(server)?.addresses.clone(),
        claim_uid: server.claim_uid().cloned(),
        folder: server.folder().to_owned(),
    })
}

/// Returns a step that corrects the record in Kubernetes if it is out of date. Newer information
/// can come from a node's copy of the record, from a server's disk, or from the ledger's backup.
///
/// If the correction names a newer raft cluster, the servers then stop using the old cluster's
/// data.
pub fn correct(facts: &Facts, inventory: &Inventory, has_leader: bool) -> Option<Step> {
    let record = &facts.record;
    let is_newer = |memory: &&Record| match (&memory.cluster, inventory.newest) {
        (Some(own), Some(newest)) if own.supersedes(newest) => !facts.is_decided(own),
        (Some(own), Some(newest)) if !inventory.is_ours(own) || newest.supersedes(own) => false,
        (own, _) => own.is_some() && !has_leader && memory.version > record.version,
    };
    let memory = memories(facts)
        .filter(is_newer)
        .max_by_key(|own| own.version);
    let corrected = if let Some(memory) = memory {
        Record {
            is_unconfirmed: true,
            ..memory.clone()
        }
    } else {
        let newest = inventory.newest.filter(|_| !has_leader)?;
        match &record.cluster {
            Some(recorded) if !newest.supersedes(recorded) => return None,
            recorded => Record {
                cluster: Some(newest.clone()),
                is_unconfirmed: record.is_unconfirmed || recorded.is_some(),
                ..record.clone()
            },
        }
    };
    facts.has_begun.then(|| store(facts, corrected))
}

/// Returns a step that updates the record with the leader's list of raft members. Returns `None` if
/// the record is up to date.
///
/// `leaving` is a server that is about to be removed from the cluster. A voter cannot be demoted to
/// a learner, so the server must later rejoin with an empty volume. The step therefore marks that
/// server's PVC for deletion.
pub fn record_members(facts: &Facts, leader: &Leader, leaving: Option<&Server>) -> Option<Step> {
    let before = &facts.record;
    let names = |is_voter: bool| {
        let all = leader.members.iter();
        let found = all.filter(|own| own.is_voter == is_voter && !own.name.is_empty());
        found.map(|own| own.name.clone()).collect()
    };
    let is_new = |own: &&Summary| {
        let recorded = before.cluster.as_ref().map(Summary::without_progress);
        recorded != Some(own.without_progress())
    };
    let mut record = Record {
        version: before.version,
        cluster: summary_of(facts, leader)
            .filter(is_new)
            .or(before.cluster.as_ref())
            .cloned(),
        voters: names(true),
        learners: names(false),
        ..Record::default()
    };
    let was_restored =
        before.is_unconfirmed || memories(facts).any(|own| own.version > before.version);
    for server in &facts.servers {
        let name = &server.name;
        if record.has_member(name) {
            let mut members = leader.members.iter().filter(|own| own.name == *name);
            let works = server.is_ready() && members.all(|own| own.is_in_contact);
            let host = host_of(facts, server).filter(|_| works);
            let host = host.or_else(|| before.hosts.get(name).cloned());
            record.hosts.extend(host.map(|host| (name.clone(), host)));
        }
        // After Kubernetes was restored from a backup, a server that is not a raft member may have
        // a PVC with a former member's outdated data. Mark such a PVC for deletion.
        let may_be_stale = was_restored && !record.has_member(name) && server.volume().is_some();
        let is_leaving = leaving.is_some_and(|own| own.name == *name);
        let is_retiring =
            |uid: &&String| may_be_stale || is_leaving || before.retiring.contains(*uid);
        record
            .retiring
            .extend(server.claim_uid().filter(is_retiring).cloned());
    }
    if !facts.active_servers().all(Server::is_ready) {
        record.avoided_node.clone_from(&before.avoided_node);
    }
    (was_restored || record != *before).then(|| store(facts, record))
}
