//! Reads and writes the operator's record of the servers, and the lock for rebuilds. Both are
//! stored in ConfigMaps, so they stay available even when all servers are down.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use berth_conventions::rebuild::{HOLDER, LOCK, OPERATOR, PROGRESS, PROGRESS_MAX_AGE_S};
use berth_disks::published::{MEMBERS, RECORD};
use berth_operator_planner::{Lock, Order, Record};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::apis::{Apis, save, value};
use super::hosts;
use crate::failure::Failure;

/// The key in the lock's ConfigMap that holds the order to rebuild.
const ORDER: &str = "order";

/// Reads the record from the ConfigMap `berth-members`.
pub fn read(map: &ConfigMap) -> Record {
    let words = |key: &str| value(map, key).split_whitespace().map(str::to_owned);
    // Releases before 0.9.0 stored each field under a key of its own.
    let mut record = serde_json::from_str(value(map, RECORD)).unwrap_or_else(|_| Record {
        voters: words("voters").collect(),
        learners: words("learners").collect(),
        bootstrap_claim: words("bootstrapClaim").next(),
        hosts: serde_json::from_str(value(map, "hosts")).unwrap_or_default(),
        retiring: words("retiring").collect(),
        ..Record::default()
    });
    // The operator stores the ConfigMap's own uid under the key `uid`. If the actual uid differs, a
    // backup tool has recreated the ConfigMap. The backup may even come from another Kubernetes
    // cluster, so that all the recorded Nodes would look deleted. So mark the record as
    // unconfirmed.
    record.is_unconfirmed |= words("uid").any(|uid| Some(uid) != map.uid());
    record
}

/// Stores the record. Fails if `map` has changed since it was read, so two operators can never
/// choose different servers to create the cluster.
pub async fn write(apis: &Apis, mut map: ConfigMap, record: &Record) -> Result<(), Failure> {
    if map.uid().is_none() {
        // Create the ConfigMap first, because we need its uid for the key `uid` below.
        map = save(&apis.maps, MEMBERS, map).await?;
    }
    let joined = |names: &BTreeSet<String>| Vec::from_iter(names.iter().cloned()).join(" ");
    // The operator reads the whole record from the key `RECORD`. The key `uid` lets `read` detect
    // that the ConfigMap was restored from a backup. The other keys repeat parts of the record for
    // people and for the chart's admission policy.
    let data = [
        (RECORD, json!(record).to_string()),
        ("voters", joined(&record.voters)),
        ("learners", joined(&record.learners)),
        ("minReplicas", record.min_replicas().to_string()),
        ("uid", map.uid().unwrap_or_default()),
    ];
    map.data = Some(data.map(|(key, value)| (key.to_owned(), value)).into());
    save(&apis.maps, MEMBERS, map).await.map(drop)
}

/// Copies the record into the ConfigMap `berth-hosts`, which the servers and all nodes read.
pub async fn publish(apis: &Apis, record: &Record) -> Result<(), Failure> {
    let mut map = apis.map(hosts::CONFIG_MAP).await?;
    let text = json!(record).to_string();
    if value(&map, RECORD) != text {
        map.data
            .get_or_insert_default()
            .insert(RECORD.to_owned(), text);
        save(&apis.maps, hosts::CONFIG_MAP, map).await?;
    }
    Ok(())
}

/// Returns who is rebuilding the cluster: nobody, the operator, or a person with berthctl.
///
/// berthctl also records its progress in an annotation on the StatefulSet. Recent progress counts
/// as a person's lock, whatever `map` says.
pub fn read_lock(map: &ConfigMap, set: &StatefulSet) -> Lock {
    let is_recent = |text: &&String| {
        let progress: Value = serde_json::from_str(text).unwrap_or_default();
        let written_s = progress["written_s"].as_u64().unwrap_or_default();
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        now_s.saturating_sub(written_s) < PROGRESS_MAX_AGE_S
    };
    match (
        set.annotations().get(PROGRESS).filter(is_recent),
        value(map, HOLDER),
    ) {
        (Some(progress), _) => Lock::Person(progress.clone()),
        (None, "") => Lock::Free,
        (None, OPERATOR) => {
            Lock::Operator(serde_json::from_str(value(map, ORDER)).unwrap_or_default())
        }
        (None, _) => Lock::Person(String::new()),
    }
}

/// Takes the lock for `order`. Fails if another client has taken it since `map` was read.
pub async fn lock(apis: &Apis, mut map: ConfigMap, order: &Order) -> Result<(), Failure> {
    let data = [
        (HOLDER, OPERATOR.to_owned()),
        (ORDER, json!(order).to_string()),
    ];
    map.data = Some(data.map(|(key, value)| (key.to_owned(), value)).into());
    save(&apis.maps, LOCK, map).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the record of 0.8.0 is read with its hosts. One that a backup tool has created proves no loss.
    #[test]
    fn an_earlier_record_is_read() {
        let read_as = |uid: &str| {
            let host = json!({"node": "n1", "nodeUid": "4", "machine": "a/b", "claimUid": "5", "folder": "pvc-5", "isLocal": true});
            let data = json!({"voters": "berth-1", "learners": "berth-0", "uid": "7", "hosts": json!({"berth-1": host}).to_string()});
            read(
                &serde_json::from_value(json!({"metadata": {"uid": uid}, "data": data}))
                    .expect("a ConfigMap"),
            )
        };
        let record = read_as("7");
        assert_eq!(record.hosts["berth-1"].folder, "pvc-5");
        assert_eq!(record.min_replicas(), 2);
        assert!(!record.is_unconfirmed && read_as("8").is_unconfirmed);
    }
}
