//! Handles the differences in how Whereabouts and `berth-cni` read a configuration. This module
//! does no I/O.
//!
//! Whereabouts accepts keys in any letter case, and ignores keys that it does not know. After the
//! switch, `berth-cni` might reject such a key, or act on one that had no effect before.

use berth_address::parse;
use serde_json::{Map, Value};

/// The keys that configure Whereabouts itself rather than which address a pod gets. They are
/// dropped in the switch to Berth.
pub(super) const OWN_KEYS: [&str; 19] = [
    "configuration_path",
    "datastore",
    "enable_overlapping_ranges",
    "etcd_ca_cert_file",
    "etcd_cert_file",
    "etcd_host",
    "etcd_key_file",
    "etcd_password",
    "etcd_username",
    "kubernetes",
    "leader_lease_duration",
    "leader_renew_deadline",
    "leader_retry_period",
    "log_file",
    "log_level",
    "network_name",
    "node_slice_size",
    "reconciler_cron_expression",
    "sleep_for_race",
];

const IPAM_KEYS: [&str; 6] = ["type", "addresses", "dns", "gateway", "ipRanges", "routes"];
const RANGE_KEYS: [&str; 4] = ["range", "range_start", "range_end", "exclude"];
const ROUTE_KEYS: [&str; 7] = ["dst", "gw", "mtu", "advmss", "priority", "table", "scope"];
const DNS_KEYS: [&str; 4] = ["nameservers", "domain", "search", "options"];

/// The file that Whereabouts reads if a configuration names none. Whereabouts' installer writes it,
/// with nothing but the access to Kubernetes.
const DEFAULT_CONFIGURATION_PATH: &str = "/etc/cni/net.d/whereabouts.d/whereabouts.conf";

// This list of CNI versions and the next three constants are copies of the limits that `berth-cni`
// enforces.
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The maximum length of a network name that `berth-cni` accepts.
const NAME_BYTES_MAX: usize = 63;
/// The maximum number of routes that `berth-cni` accepts in a configuration.
const ROUTES_MAX: usize = 64;
/// The maximum number of address ranges that `berth-cni` accepts for a subnet.
pub(super) const RANGES_MAX: usize = 256;

/// Returns the keys of `ipam` that Whereabouts actually reads, in their standard spelling. Adds a
/// message to `notes` for each key that is dropped.
pub(super) fn effective(ipam: &Value, notes: &mut Vec<String>) -> Value {
    keep_known_keys(
        ipam,
        "ipam",
        &[&IPAM_KEYS[..], &RANGE_KEYS, &OWN_KEYS].concat(),
        notes,
    )
}

fn keep_known_keys(value: &Value, path: &str, keys: &[&str], notes: &mut Vec<String>) -> Value {
    let object = match value {
        Value::Object(object) => object,
        Value::Array(items) => {
            let items = items.iter().enumerate();
            return items
                .map(|(at, item)| keep_known_keys(item, &format!("{path}[{at}]"), keys, notes))
                .collect();
        }
        other => return other.clone(),
    };
    let has_limits = value["range"]
        .as_str()
        .is_some_and(|range| range.contains('-'));
    let mut kept = Map::new();
    for (written, value) in object.iter().filter(|(_, value)| !is_empty(value)) {
        let path = format!("{path}.{written}");
        let key = keys.iter().find(|key| key.eq_ignore_ascii_case(written));
        let Some(key) = key.filter(|key| !(has_limits && key.starts_with("range_"))) else {
            notes.push(format!("Whereabouts ignores {path}, so the switch leaves it out; if it was meant to have an effect, correct it"));
            continue;
        };
        let value = match *key {
            "ipRanges" => keep_known_keys(value, &path, &RANGE_KEYS, notes),
            "routes" => keep_known_keys(value, &path, &ROUTE_KEYS, notes),
            "dns" => keep_known_keys(value, &path, &DNS_KEYS, notes),
            _ => value.clone(),
        };
        if kept.insert((*key).to_owned(), value).is_some() {
            notes.push(format!("{path} is also there in another letter case, which the switch leaves out; remove the wrong one"));
        }
    }
    kept.into()
}

/// Returns true for null, an empty string or an empty list. Templates write these values for keys
/// that are not set.
fn is_empty(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

/// Counts how often `config` has "whereabouts" as a `type`, at any depth and with the key in any
/// letter case.
pub(super) fn count_whereabouts_uses(config: &Value) -> usize {
    let of_field = |(key, value): (&String, &Value)| {
        usize::from(key.eq_ignore_ascii_case("type") && value == "whereabouts")
            + count_whereabouts_uses(value)
    };
    match config {
        Value::Object(fields) => fields.iter().map(of_field).sum(),
        Value::Array(items) => items.iter().map(count_whereabouts_uses).sum(),
        _ => 0,
    }
}

/// Returns a message for each setting that has a different effect after the switch to Berth.
pub(super) fn changes(plugin: &Value, ipam: &Value) -> Vec<String> {
    let mut notes = Vec::new();
    if ipam["configuration_path"] == DEFAULT_CONFIGURATION_PATH {
        notes.push(format!("Berth does not read ipam.configuration_path; copy any exclude, gateway, routes and dns from {DEFAULT_CONFIGURATION_PATH} into ipam first"));
    }
    if plugin["capabilities"]["ips"] == true {
        notes.push("with capabilities.ips, a pod gets exactly the `ips` that it asks for, or a refusal; check that they are in the range".into());
    }
    notes
}

/// Returns true if `value` has a key that limits the addresses in several letter cases, with
/// different values. Whereabouts uses the last one in the text, but parsing has lost that order.
fn has_ambiguous_limit(value: &Value) -> bool {
    let Some(object) = value.as_object() else {
        return value
            .as_array()
            .into_iter()
            .flatten()
            .any(has_ambiguous_limit);
    };
    let is_ambiguous = |key: &&str| {
        let spellings = object
            .iter()
            .filter(|(written, _)| written.eq_ignore_ascii_case(key));
        let mut values = spellings
            .map(|(_, value)| value)
            .filter(|value| !is_empty(value));
        values
            .next()
            .is_some_and(|first| values.any(|other| other != first))
    };
    let mut limits = RANGE_KEYS.iter().chain(&["gateway", "ipRanges"]);
    limits.any(is_ambiguous) || object.values().any(has_ambiguous_limit)
}

/// Returns the reason why `berth-cni` would reject this configuration, or why it could give out
/// addresses that Whereabouts does not. The address ranges are checked elsewhere.
pub(super) fn obstacle(
    config: &Value,
    plugin: &Value,
    network: &str,
    ipam: &Value,
) -> Option<String> {
    let version = config["cniVersion"].as_str().unwrap_or_default();
    let routes = ipam["routes"].as_array().map_or(&[][..], Vec::as_slice);
    let is_wrong = |route: &&Value| {
        parse::network(route["dst"].as_str().unwrap_or_default()).is_err()
            || route["gw"]
                .as_str()
                .is_some_and(|text| parse::address(text).is_err())
    };
    let mut requests = [
        "/args/cni/ips",
        "/runtimeConfig/ips",
        "/runtimeConfig/ipRanges",
    ]
    .into_iter();
    Some(if !VERSIONS.contains(&version) {
        format!(
            "has the cniVersion {version:?}, which berth-cni does not support: set it to one of {}",
            VERSIONS.join(", ")
        )
    } else if count_whereabouts_uses(config) > 1 {
        "uses Whereabouts in several plugins: create a separate definition for each".into()
    } else if let Some(path) = ipam["configuration_path"].as_str()
        && path != DEFAULT_CONFIGURATION_PATH
    {
        format!(
            "takes settings from the nodes' file {path}, which berthctl cannot read: copy any exclude, range_start, range_end, gateway, routes and dns from that file into ipam, and remove configuration_path"
        )
    } else if has_ambiguous_limit(&plugin["ipam"]) {
        "has a range, exclude or gateway in two letter cases, with different values: remove the wrong one".into()
    } else if network.len() > NAME_BYTES_MAX {
        format!(
            "has a name of more than {NAME_BYTES_MAX} bytes: set a shorter `name` in its config"
        )
    } else if routes.len() > ROUTES_MAX {
        format!("has more than {ROUTES_MAX} routes: merge some")
    } else if let Some(route) = routes.iter().find(is_wrong) {
        format!("has the entry {route} in ipam.routes: write a CIDR as dst, and an address as gw")
    } else {
        let key = requests.find(|key| plugin.pointer(key).is_some_and(|value| !is_empty(value)))?;
        format!(
            "has {}, which Whereabouts ignores and berth-cni does not: remove it",
            key[1..].replace('/', ".")
        )
    })
}
