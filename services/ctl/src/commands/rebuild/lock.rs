//! The lock that keeps a manual rebuild and the operator's automatic rebuild from running at the
//! same time. It is a ConfigMap, which works as a lock because Kubernetes allows only one object
//! with a given name.

use berth_conventions::rebuild::{HOLDER, LOCK, OPERATOR};
use serde_json::json;

use super::servers::Servers;
use berthctl_common::error::Error;

/// Acquires the rebuild lock. Fails if the operator holds the lock. If a user holds it, we assume
/// that an earlier run of berthctl was interrupted, and take the lock over.
pub fn take(servers: &Servers) -> Result<(), Error> {
    match servers.get("configmaps", LOCK)? {
        Some(lock) if lock["data"][HOLDER] == OPERATOR => Err(Error::with_remedy(
            "the operator is rebuilding the cluster",
            format!(
                "follow it with `kubectl --namespace {} events --for statefulset/berth`. To stop it, set the Helm value \
                 server.autoRebuild=false, and then run this command again",
                servers.namespace
            ),
        )),
        Some(_) => Ok(()),
        None => servers.kubectl.create(&json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": LOCK, "namespace": servers.namespace},
            "data": {HOLDER: servers.kubectl.username()?},
        })),
    }
}

pub fn release(servers: &Servers) -> Result<(), Error> {
    servers
        .run(&["delete", "configmap", LOCK, "--ignore-not-found"])
        .map(drop)
}
