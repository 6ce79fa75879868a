//! Translates each of Terway's configuration keys into a Berth setting or command.

use std::collections::BTreeSet;
use std::fmt;

use berth_address::parse;
use berth_conventions::terway::{pool_flag, why_ignored};
use berth_proto::v1::{IpStack, LinkOptions, PodRoute};
use serde_json::{Map, Value};

/// Several of Terway's keys can translate to the same flag of `berthctl pool set`. This returns the
/// combined values of `key` and of all other keys with the same flag. They must go into one
/// command, because a second command would replace the list that the first one set.
pub fn merged(key: &str, keys: &Map<String, Value>) -> Option<Value> {
    let flag = |key: &str| pool_flag(&key.trim().to_ascii_lowercase());
    let own = flag(key)?;
    let alike = keys.iter().filter(|(other, _)| flag(other) == Some(own));
    let all: BTreeSet<String> = alike.flat_map(|(_, value)| words(value)).collect();
    Some(Value::from_iter(all))
}

/// The result of translating one of Terway's configuration keys.
pub enum Translation {
    /// The key has no effect, for this reason.
    Ignored(String),
    /// The key has become this default of the pods' interfaces.
    Applied(String),
    /// The key becomes these flags of `berthd`.
    ServerCommand(String),
    /// The key becomes these commands, which change a node pool.
    PoolCommand(String),
}

impl fmt::Display for Translation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ignored(reason) => write!(formatter, "ignored: {reason}"),
            Self::Applied(setting) => write!(formatter, "applied as {setting}"),
            Self::ServerCommand(command) | Self::PoolCommand(command) => {
                write!(formatter, "run: {command}")
            }
        }
    }
}

/// Translates one of Terway's configuration keys, and applies it to `defaults` if it belongs there.
pub fn translate(
    key: &str,
    value: &Value,
    defaults: &mut LinkOptions,
) -> Result<Translation, String> {
    if let Some(why) = why_ignored(key) {
        return Ok(Translation::Ignored(why.into()));
    }
    if words(value).is_empty() {
        return Ok(Translation::Ignored("the value is empty".into()));
    }
    if key == "eniip_virtual_type" {
        return Ok(virtual_type(&words(value).concat()));
    }
    if let Some(applied) = apply(key, value, defaults)? {
        return Ok(Translation::Applied(applied));
    }
    Ok(command(key, value)
        .unwrap_or_else(|| Translation::Ignored("unknown key; check its spelling".into())))
}

fn apply(key: &str, value: &Value, defaults: &mut LinkOptions) -> Result<Option<String>, String> {
    let text = words(value).join(" ").to_lowercase();
    Ok(Some(match key {
        "service_cidr" | "host_stack_cidrs" => {
            let cidrs = cidrs(&text)?;
            defaults.node_cidrs.extend_from_slice(&cidrs);
            format!("node_cidrs {}", cidrs.join(", "))
        }
        "extra_routes" => {
            let cidrs = cidrs(&text.replace("dst=", ""))?;
            defaults.routes.extend(cidrs.iter().map(|cidr| PodRoute {
                destination: cidr.clone(),
                metric: 0,
            }));
            format!("pod routes to {}", cidrs.join(", "))
        }
        "ip_stack" if IpStack::from(text.as_str()) != IpStack::Unknown => {
            defaults.ip_stack.clone_from(&text);
            format!("ip_stack {text}")
        }
        "ip_stack" => {
            return Err(format!(
                "invalid value {value}; expected ipv4, ipv6 or dual"
            ));
        }
        "mtu" => {
            defaults.mtu = text
                .parse()
                .map_err(|_| format!("invalid value {value}; expected a whole number"))?;
            format!("mtu {text}")
        }
        _ => return Ok(None),
    }))
}

fn command(key: &str, value: &Value) -> Option<Translation> {
    let each = |flag: &str| {
        words(value)
            .iter()
            .map(|word| format!("{flag} {}", quoted(word)))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let is = |word: &str| words(value).concat().eq_ignore_ascii_case(word);
    let flags = match key {
        "region_id" => {
            let command = format!("berthd --cloud alibaba {}", each("--region"));
            return Some(Translation::ServerCommand(command));
        }
        "vswitches" => return Some(Translation::PoolCommand(vswitches(value))),
        // Despite its name, Terway's policy "ordered" picks the vSwitch with the most free
        // addresses.
        "vswitch_selection_policy" => format!(
            "--choice {}",
            if is("ordered") { "most-free" } else { "random" }
        ),
        "enable_eni_trunking" => format!("--mode {}", if is("true") { "trunk" } else { "shared" }),
        _ => each(pool_flag(key)?),
    };
    Some(Translation::PoolCommand(format!(
        "berthctl pool set POOL {flags}"
    )))
}

/// Translates Terway's key `eniip_virtual_type`, which selects both the type of pod interface and
/// the use of eBPF. In Berth this takes two commands. The type of interface is set on the node
/// pool, and eBPF is enabled in the Helm chart.
fn virtual_type(value: &str) -> Translation {
    let (is_ipvlan, data_path) = match value.to_lowercase().as_str() {
        "veth" => (false, "v1"),
        "datapathv2" => (false, "v2"),
        "ipvlan" => (true, "v2"),
        _ => {
            return Translation::Ignored(format!(
                "{value:?} is not veth, datapathv2 or ipvlan; check its spelling"
            ));
        }
    };
    Translation::PoolCommand(format!(
        "berthctl pool set POOL --acceleration={is_ipvlan}; \
         helm upgrade berth CHART --namespace berth --reuse-values --set network.dataPath={data_path}"
    ))
}

fn vswitches(value: &Value) -> String {
    let mut commands = String::new();
    let mut pool = "berthctl pool set POOL".to_owned();
    for (zone, ids) in value.as_object().into_iter().flatten() {
        for id in words(ids).iter().map(|id| quoted(id)) {
            commands += &format!(
                "berthctl vswitch create {id} --zone {} --network vpc --cloud-id {id} --cidr CIDR; ",
                quoted(zone)
            );
            pool += &format!(" --vswitch {id}");
        }
    }
    commands + &pool
}

fn cidrs(text: &str) -> Result<Vec<String>, String> {
    let parts = text
        .split(|c: char| c.is_whitespace() || ",;".contains(c))
        .filter(|part| !part.is_empty());
    parts
        .map(|part| {
            parse::network(part)
                .map(|cidr| cidr.to_string())
                .map_err(|error| error.to_string())
        })
        .collect()
}

/// Flattens a JSON value into strings: the items of a list, the `key=value` pairs of an object, or
/// the value itself.
fn words(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => Some(text.trim().to_owned())
            .into_iter()
            .filter(|text| !text.is_empty())
            .collect(),
        Value::Array(items) => items.iter().flat_map(words).collect(),
        Value::Object(pairs) => pairs
            .iter()
            .map(|(key, value)| format!("{key}={}", words(value).join(",")))
            .collect(),
        other => vec![other.to_string()],
    }
}

/// Quotes a word for the shell if necessary, because users paste the suggested commands into one.
fn quoted(word: &str) -> String {
    if word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_.=/:".contains(c))
    {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
