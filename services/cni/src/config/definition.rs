//! Parses the keys in the `ipam` object that come from two other IPAM plugins, Whereabouts and
//! `host-local`. Each such key is either supported, or reported with advice on what to write
//! instead.
//!
//! This module never fails a call itself, but passes the errors on to the servers. Earlier Berth
//! releases ignored these keys, so a working network may contain invalid ones. Only the servers can
//! check whether the network already has pods.

mod dns;
mod subnets;

use berth_proto::v1::NetworkDefinition;
use serde_json::Value;

use super::section::Section;
use super::{ipam, spelling};
use crate::error::Error;

/// The supported Whereabouts and `host-local` keys, in addition to those that describe a single
/// range.
const SUPPORTED_KEYS: [&str; 7] = [
    "ipRanges",
    "ranges",
    "dns",
    "resolvConf",
    "network_name",
    "enable_overlapping_ranges",
    "peer_annotations",
];

/// The Whereabouts and `host-local` keys that Berth does not support, with the advice to show for
/// each.
const UNSUPPORTED_KEYS: [(&[&str], &str); 6] = [
    (
        &["dataDir"],
        "Berth does not store allocations on the node; import the existing ones with `berthctl import host-local`, and remove the key",
    ),
    (
        &["addresses"],
        "this key would give every pod the same address; remove the key, and annotate the pod with berth.io/address",
    ),
    (
        &["node_slice_size"],
        "Berth does not split a range into per-node slices; remove the key",
    ),
    (
        &["configuration_path"],
        "Berth does not read whereabouts.conf; copy its ranges into ipam, and remove the key",
    ),
    (
        &["log_file", "log_level"],
        "berth-cni logs to the container runtime, and `berthctl history` shows every change; remove the key",
    ),
    (
        &[
            "datastore",
            "kubernetes",
            "etcd_host",
            "etcd_username",
            "etcd_password",
            "etcd_key_file",
            "etcd_cert_file",
            "etcd_ca_cert_file",
            "leader_lease_duration",
            "leader_renew_deadline",
            "leader_retry_period",
            "reconciler_cron_expression",
            "sleep_for_race",
        ],
        "this key configures Whereabouts' datastore, which Berth does not use; remove the key",
    ),
];

/// The settings read from the Whereabouts and `host-local` keys in `ipam`.
#[derive(Clone, Debug, Default)]
pub struct Definition {
    /// The part that is sent to the servers with an ADD. `None` if there is nothing to send.
    pub wire: Option<NetworkDefinition>,
    /// The DNS settings to put into the ADD's result.
    pub dns: Option<Value>,
}

// === impl Definition ===

impl Definition {
    /// Reads the Whereabouts and `host-local` keys from the `ipam` object. `is_minimal` is true if
    /// that object names no server or socket.
    pub fn read(section: &Section<'_>, is_minimal: bool) -> Self {
        let mut wire = NetworkDefinition {
            is_minimal,
            ..NetworkDefinition::default()
        };
        let refused = &mut wire.refused_keys;
        wire.subnets = unwrap_or_record(subnets::read(section), refused);
        wire.network_name =
            unwrap_or_record(section.text("network_name"), refused).unwrap_or_default();
        wire.peer_annotations =
            unwrap_or_record(section.boolean("peer_annotations"), refused) == Some(true);
        let dns = unwrap_or_record(dns::read(section), refused);
        if unwrap_or_record(section.boolean("enable_overlapping_ranges"), refused) == Some(false) {
            refused.push("ipam.enable_overlapping_ranges is false, but Berth never assigns an address twice; remove the key".to_owned());
        }
        record_other_keys(section, &mut wire);
        Self {
            wire: (wire != NetworkDefinition::default()).then_some(wire),
            dns,
        }
    }
}

/// Returns the parsed value. On an error, appends the message to `refused` and returns the default
/// value.
fn unwrap_or_record<T: Default>(read: Result<T, Error>, refused: &mut Vec<String>) -> T {
    read.unwrap_or_else(|error| {
        refused.push(error.message);
        T::default()
    })
}

fn record_other_keys(section: &Section<'_>, wire: &mut NetworkDefinition) {
    let known = || {
        SUPPORTED_KEYS
            .iter()
            .chain(&subnets::KEYS)
            .chain(&ipam::KEYS)
    };
    let is_other =
        |key: &&str| section.value(key).is_some() && !known().any(|known_key| known_key == key);
    for key in section.keys().filter(is_other) {
        let path = section.path_of(key);
        if let Some((_, advice)) = UNSUPPORTED_KEYS
            .iter()
            .find(|(keys, _)| keys.contains(&key))
        {
            wire.refused_keys
                .push(format!("{path} is not supported: {advice}"));
        } else if let Some(meant) = known().find(|known| spelling::looks_like(key, known)) {
            wire.refused_keys
                .push(format!("unknown key {path}; did you mean ipam.{meant}?"));
        } else {
            wire.unknown_keys
                .push(format!("unknown key {path} has no effect; remove it"));
        }
    }
}

#[cfg(test)]
mod tests;
