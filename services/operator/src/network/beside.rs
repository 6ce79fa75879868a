//! Parses the Helm value `network.beside`, which runs Berth alongside another pod network, and adds
//! it to the CNI configuration. This module does no I/O.

use berth_address::parse;
use berth_conventions::beside::Beside;
use berth_conventions::conf_dir::CONF_DIR;
use serde_json::{Map, Value, json};

/// The key under which `network.beside` is stored, both in the chart's ConfigMap and in
/// `berth-node`.
pub const KEY: &str = "beside.json";
/// The CNI capabilities that Berth declares when it runs beside another network. A runtime passes
/// only declared capabilities, and the other network's plugins may need any of these.
const CAPABILITIES: [&str; 8] = [
    "aliases",
    "bandwidth",
    "cgroupPath",
    "dns",
    "ipRanges",
    "ips",
    "mac",
    "portMappings",
];

/// Parses and validates the JSON stored under [`KEY`]. Returns `None` if the text is missing or
/// `null`.
///
/// The chart writes `null` to turn the setting off. It cannot simply omit the key, because the
/// operator would then keep the previous setting.
pub fn read(text: Option<&String>) -> Result<Option<Beside>, String> {
    let setting: Value = serde_json::from_str(text.map_or("null", String::as_str))
        .map_err(|error| format!("{KEY} is not JSON ({error}); set the value again"))?;
    if setting.is_null() {
        return Ok(None);
    }
    let mut beside = Beside::parse(&setting)?;
    if beside.cidrs.is_empty() {
        return Err("beside.cidrs is empty; list the other network's pod ranges".into());
    }
    for cidr in &mut beside.cidrs {
        let network = parse::network(cidr).map_err(|error| format!("beside.cidrs: {error}"))?;
        *cidr = network.trunc().to_string();
    }
    Ok(Some(beside))
}

/// Parses the user's `network.beside` setting from `given`. Lists that the user left empty are
/// filled from `chosen`, which the operator chose automatically during the install. The
/// namespaces that may opt in are filled only if `fills_opt_in` is true. Returns `None` if neither
/// setting lists the other network's CIDRs.
pub fn complete(
    given: &str,
    chosen: Option<&String>,
    fills_opt_in: bool,
) -> Result<Option<Beside>, String> {
    let Ok(mut beside) = Beside::parse(&serde_json::from_str(given).unwrap_or_default()) else {
        return read(Some(&given.to_owned()));
    };
    let chosen = read(chosen)?.unwrap_or_default();
    if beside.cidrs.is_empty() {
        beside.cidrs = chosen.cidrs;
    }
    if fills_opt_in && beside.opt_in_namespaces.is_empty() {
        beside.opt_in_namespaces = chosen.opt_in_namespaces;
    }
    if beside.cidrs.is_empty() {
        return Ok(None);
    }
    read(Some(&to_json(&beside).to_string()))
}

pub fn to_json(beside: &Beside) -> Value {
    json!({
        "cidrs": beside.cidrs,
        "serve": beside.serve.as_str(),
        "namespaces": beside.namespaces,
        "optInNamespaces": beside.opt_in_namespaces,
        "confDir": beside.conf_dir.as_deref().unwrap_or(CONF_DIR),
    })
}

/// Adds the `beside` setting and the needed capabilities to berth-cni's entry in the CNI
/// configuration.
///
/// The capabilities are turned on even if the Helm value `network.plugin` turns them off. That
/// value is meant for Berth's pods, and must not affect the other network's pods.
pub fn configure(plugin: &mut Map<String, Value>, beside: &Beside) {
    plugin.insert("beside".to_owned(), to_json(beside));
    if let Some(Value::Object(declared)) = plugin.get_mut("capabilities") {
        declared.extend(CAPABILITIES.map(|name| (name.to_owned(), Value::Bool(true))));
    }
}
