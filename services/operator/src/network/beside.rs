//! The Helm value `network.beside`, on its way into the record and the conflist. Pure.

use berth_address::parse;
use berth_conventions::beside::Beside;
use berth_conventions::conf_dir::CONF_DIR;
use serde_json::{Map, Value, json};

/// The key in the chart's ConfigMap and in the record.
pub const KEY: &str = "beside.json";
/// A runtime passes only the capabilities that the conflist declares, and the other network's plugins may need any of these.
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

/// Reads the text of [`KEY`]. The text `null` ends the setting, because a missing key keeps the recorded one.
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

/// Reads values that leave the rest to the install's decision. Without another network there is nothing for them to choose.
pub fn complete(given: &str, chosen: Option<&String>) -> Result<Option<Beside>, String> {
    let Ok(mut beside) = Beside::parse(&serde_json::from_str(given).unwrap_or_default()) else {
        return read(Some(&given.to_owned()));
    };
    let chosen = read(chosen)?.unwrap_or_default();
    if beside.cidrs.is_empty() {
        beside.cidrs = chosen.cidrs;
    }
    if beside.opt_in_namespaces.is_empty() {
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

/// Adds the setting to berth-cni's entry. The capabilities overrule `network.plugin`, which must not change the other network's pods.
pub fn configure(plugin: &mut Map<String, Value>, beside: &Beside) {
    plugin.insert("beside".to_owned(), to_json(beside));
    if let Some(Value::Object(declared)) = plugin.get_mut("capabilities") {
        declared.extend(CAPABILITIES.map(|name| (name.to_owned(), Value::Bool(true))));
    }
}
