//! Parses the configuration of a DEL leniently. The configuration may have been changed or broken
//! since the ADD, but the sandbox's addresses must still be released. The only essential setting is
//! the agent or the servers to contact.

use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_conventions::output::note;
use serde_json::{Map, Value};

use super::ipam::{self, DEADLINE_DEFAULT_MS, DEADLINE_MS, NAME_BYTES_MAX};
use super::section::Section;
use super::spelling::looks_like;
use super::version::SpecVersion;
use super::{AGENT_SOCKET, Config, Ipam, NETWORK_BYTES_MAX, Server, Tls, network_name};
use crate::error::Error;

// === impl Config ===

impl Config {
    /// Parses the configuration like [`Config::read`], but falls back to the usable parts if it is
    /// invalid. Even if the network's name is lost, the servers can find the sandbox by its ID.
    /// Fails only if we cannot tell which agent or server to contact.
    pub fn read_leniently(input: &Value) -> Result<Self, Error> {
        Self::read(input).or_else(|error| {
            let config =
                Self::guess(input, Path::new(AGENT_SOCKET)).ok_or_else(|| error.clone())?;
            note(&format!(
                "berth-cni: the CNI configuration is invalid ({}); still trying to release the container's addresses, using its ID. Correct the configuration, or new pods cannot start",
                error.message
            ));
            Ok(config)
        })
    }

    fn guess(input: &Value, agent: &Path) -> Option<Self> {
        let nothing = Value::Object(Map::new());
        let ipam = find(input, "ipam")
            .filter(|ipam| ipam.is_object())
            .unwrap_or(&nothing);
        let server = server(ipam).or_else(|| server(input));
        let of_agent = || Some(Server::Socket(agent.to_str()?.to_owned()));
        let server = server.or_else(|| of_agent().filter(|_| agent.exists()))?;
        let top = Section::new("", input).ok();
        let network = top.and_then(|top| network_name(&top).ok());
        let section = Section::new("ipam", ipam).ok()?;
        let deadline = find(ipam, "deadline_ms")
            .and_then(Value::as_u64)
            .filter(|deadline_ms| DEADLINE_MS.contains(deadline_ms));
        Some(Self {
            version: SpecVersion::read(input).unwrap_or(SpecVersion::V1_1_0),
            network: network
                .filter(|name| name.len() <= NETWORK_BYTES_MAX)
                .unwrap_or_default(),
            ipam: Ipam {
                server,
                node: ipam::node(&section).unwrap_or_else(|_| ipam::host()),
                vswitch: String::new(),
                deadline: Duration::from_millis(deadline.unwrap_or(DEADLINE_DEFAULT_MS)),
                cluster: ipam::name(&section, "cluster", "", NAME_BYTES_MAX).unwrap_or_default(),
                routes: Vec::new(),
                status_fails_when_full: false,
                definition: super::Definition::default(),
            },
            link: None,
            above: None,
            requested: None,
            annotations: None,
            previous_result: None,
            valid_attachments: None,
            beyond_limits: None,
        })
    }
}

/// Returns the value of the key `known`, or else of a key that looks like a misspelling of it.
pub(super) fn find<'a>(object: &'a Value, known: &str) -> Option<&'a Value> {
    let object = object.as_object()?;
    let similar = || object.iter().find(|(key, _)| looks_like(key, known));
    object
        .get(known)
        .or_else(|| similar().map(|(_, value)| value))
}

/// Extracts the agent's socket or the servers' endpoints from a JSON object. Accepts misspelled
/// keys, and both strings and lists as values.
fn server(object: &Value) -> Option<Server> {
    let texts: Vec<&str> = ["socket", "endpoints"]
        .iter()
        .filter_map(|key| find(object, key))
        .flat_map(|value| match value {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            value => value.as_str().into_iter().collect::<Vec<_>>(),
        })
        .map(str::trim)
        .collect();
    // Prefer a socket path to server endpoints, because the agent has its own list of servers.
    let socket = texts.iter().find_map(|text| {
        let path = text.strip_prefix("unix:").unwrap_or(text);
        path.starts_with('/')
            .then(|| format!("/{}", path.trim_start_matches('/')))
    });
    if let Some(path) = socket {
        return Some(Server::Socket(path));
    }
    let tls = find(object, "tls").and_then(tls);
    let endpoints: Vec<String> = texts
        .iter()
        .filter_map(|text| endpoint(text, tls.is_some()))
        .collect();
    (!endpoints.is_empty()).then_some(Server::Endpoints { endpoints, tls })
}

/// Normalizes an endpoint to a URL, and adds the scheme if it is missing, as in "127.0.0.1:7400".
/// Returns `None` if the text is not a usable endpoint.
fn endpoint(text: &str, has_tls: bool) -> Option<String> {
    match text.split_once("://") {
        Some(("http", rest)) => Some(format!("http://{rest}")),
        Some(("https", rest)) => has_tls.then(|| format!("https://{rest}")),
        Some(_) => None,
        None => {
            let (host, port) = text.rsplit_once(':')?;
            let is_host_and_port = !host.is_empty() && port.parse::<u16>().is_ok();
            let scheme = if has_tls { "https" } else { "http" };
            is_host_and_port.then(|| format!("{scheme}://{text}"))
        }
    }
}

fn tls(object: &Value) -> Option<Tls> {
    let file = |key| find(object, key).and_then(Value::as_str).map(PathBuf::from);
    Some(Tls {
        ca: file("ca")?,
        cert: file("cert")?,
        key: file("key")?,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, json};

    use super::{Config, Server};

    fn asked(input: &Value) -> Option<Server> {
        let config = Config::guess(input, Path::new("/nowhere/agent.sock"))?;
        Some(config.ipam.server)
    }

    fn endpoints(of: &[&str]) -> Option<Server> {
        Some(Server::Endpoints {
            endpoints: of.iter().map(|text| (*text).to_owned()).collect(),
            tls: None,
        })
    }

    /// Promise: however a DEL's configuration is misspelt or stripped, whoever it names is asked.
    #[test]
    fn whoever_is_named_is_asked() {
        let one = endpoints(&["http://127.0.0.1:7400"]);
        for ipam in [
            json!({ "endpoint": "http://127.0.0.1:7400" }),
            json!({ "Endpoints": ["http://127.0.0.1:7400"], "clustre": 7 }),
            json!({ "endpoints": ["127.0.0.1:7400"], "deadline_ms": "5s" }),
            json!({ "endpoints": ["http://127.0.0.1:7400", "ftp://a:1", 7], "routes": 1 }),
        ] {
            assert_eq!(asked(&json!({ "ipam": ipam })), one, "{ipam}");
        }
        let beside = json!({ "name": "pods", "endpoints": ["http://127.0.0.1:7400"] });
        assert_eq!(asked(&beside), one);
        let socket = Some(Server::Socket("/run/a.sock".to_owned()));
        for text in ["/run/a.sock", "unix:///run/a.sock", "unix:/run/a.sock"] {
            assert_eq!(asked(&json!({ "ipam": { "socket": text } })), socket);
            assert_eq!(asked(&json!({ "ipam": { "endpoints": [text] } })), socket);
        }
    }

    /// Promise: where nobody is named the node's agent is asked if it is there, and else the DEL is refused, so that its runtime repeats it.
    #[test]
    fn the_agent_is_asked_at_last() {
        assert_eq!(asked(&json!({ "ipam": { "endpoints": [] } })), None);
        assert_eq!(asked(&Value::Null), None);
        let here = "/proc/self/exe";
        let config = Config::guess(&Value::Null, Path::new(here)).expect("it is there");
        assert_eq!(config.ipam.server, Server::Socket(here.to_owned()));
        assert!(config.network.is_empty() && config.ipam.cluster.is_empty());
    }

    /// Promise: what is understood still says which attachment is meant.
    #[test]
    fn what_is_understood_counts() {
        let input = json!({
            "cniVersion": "9.9.9",
            "name": "pods",
            "ipam": { "endpoint": ["http://127.0.0.1:7400"], "cluster": "east", "node": "worker-1" },
        });
        let config = Config::read_leniently(&input).expect("somebody is named");
        assert_eq!(config.network, "pods");
        let ipam = config.ipam;
        assert_eq!(
            (ipam.cluster.as_str(), ipam.node.as_str()),
            ("east", "worker-1")
        );
    }
}
