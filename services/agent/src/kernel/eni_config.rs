//! Translates `eni-config`, the ConfigMap of Alibaba Cloud's CNI plugin Terway, into Berth's
//! settings.
//!
//! The agent applies the keys that affect the node's pod interfaces. The other keys configure the
//! whole cluster, which a node is not allowed to change. For those keys, the agent prints the
//! command that an administrator should run.

mod keys;

use std::path::Path;

use berth_conventions::input::text_file;
use berth_proto::v1::LinkOptions;
use serde_json::{Map, Value};

const DAEMON: &str = "eni_conf";
/// The keys of Terway's ConfigMap whose values are JSON documents.
const DOCUMENTS: [&str; 3] = [DAEMON, "10-terway.conf", "10-terway.conflist"];
const POOL_OWNER_NOTE: &str = "note: if a NodePool object defines the pool, change that object instead; berth-operator reverts \
    changes made with `berthctl pool set`";

#[derive(Debug, Default)]
pub struct EniConfig {
    /// Default interface options, used for anything that the CNI configuration does not set.
    pub defaults: LinkOptions,
    /// One line per key that explains how it is handled, plus a note if any key changes a node
    /// pool. It never contains a secret.
    pub report: Vec<String>,
    /// True if some key translates to a change of a node pool.
    changes_pool: bool,
}

impl EniConfig {
    /// Reads Terway's configuration. `path` can be the folder where the ConfigMap is mounted, a
    /// file with the ConfigMap as JSON, or a file with only `eni_conf`.
    pub fn read(path: &Path) -> Result<Self, String> {
        let data = if path.is_dir() {
            folder(path)
        } else {
            file(path)
        };
        data.and_then(Self::from_data)
            .map_err(|reason| format!("{}: {reason}", path.display()))
    }

    fn from_data(data: Map<String, Value>) -> Result<Self, String> {
        if !data.contains_key(DAEMON) {
            return Err(format!(
                "the key {DAEMON} is missing; the path must hold Terway's ConfigMap eni-config"
            ));
        }
        let mut config = Self::default();
        for (name, value) in data {
            match value
                .as_str()
                .filter(|_| DOCUMENTS.contains(&name.as_str()))
            {
                Some(text) => object(text)
                    .and_then(|keys| config.take_all(&keys))
                    .map_err(|reason| format!("{name}: {reason}"))?,
                None => config.take(&name, &value)?,
            }
        }
        if config.changes_pool {
            config.report.push(POOL_OWNER_NOTE.to_owned());
        }
        Ok(config)
    }

    fn take_all(&mut self, keys: &Map<String, Value>) -> Result<(), String> {
        keys.iter().try_for_each(|(key, value)| {
            self.take(key, keys::merged(key, keys).as_ref().unwrap_or(value))
        })
    }

    fn take(&mut self, key: &str, value: &Value) -> Result<(), String> {
        if let ("plugins", Value::Array(plugins)) = (key, value) {
            let terway = plugins.iter().filter(|plugin| plugin["type"] == "terway");
            terway
                .filter_map(Value::as_object)
                .try_for_each(|keys| self.take_all(keys))?;
        }
        // Compare keys in lower case, because Terway's Go JSON parser ignores their case.
        let translation = keys::translate(&key.trim().to_lowercase(), value, &mut self.defaults)
            .map_err(|reason| format!("{key}: {reason}"))?;
        self.changes_pool |= matches!(translation, keys::Translation::PoolCommand(_));
        self.report.push(format!("{key}: {translation}"));
        Ok(())
    }
}

fn object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(text).map_err(|error| {
        format!(
            "not a JSON object ({error}); export the ConfigMap with `kubectl -n kube-system get \
        configmap eni-config -o json`"
        )
    })
}

fn file(path: &Path) -> Result<Map<String, Value>, String> {
    let text = text_file(path).map_err(|error| error.to_string())?;
    match object(&text)?.remove("data") {
        Some(Value::Object(data)) => Ok(data),
        _ => Ok(Map::from_iter([(DAEMON.to_owned(), Value::String(text))])),
    }
}

fn folder(path: &Path) -> Result<Map<String, Value>, String> {
    let read = || -> std::io::Result<_> {
        let mut data = Map::new();
        for entry in path.read_dir()? {
            let entry = entry?;
            if entry.path().is_file() {
                data.insert(
                    entry.file_name().to_string_lossy().into_owned(),
                    text_file(&entry.path())?.into(),
                );
            }
        }
        Ok(data)
    };
    read().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<EniConfig, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("written");
        EniConfig::read(file.path())
    }

    /// Promise: every key gets a line that says what it became or why it is ignored, and no line has a secret.
    #[test]
    fn every_key_is_reported() {
        let daemon = json!({
            "access_secret": "s3cret", "Service_CIDR": "172.16.0.0/16, fd00:16::/112", "ip_stack": "Dual", "max_pool_size": 5,
            "vswitches": {"zone-i": ["vsw-i"]}, "security_groups": ["sg-a", "sg-b"], "eni_tags": {"team": "a b"}, "enable_erdma": true, "acess_key": "s3cret",
        });
        let plugin = json!({"host_stack_cidrs": ["169.254.20.10/32"], "eniip_virtual_type": "IPVlan", "mtu": 1400});
        let map = json!({"data": {"eni_conf": daemon.to_string(), "10-terway.conf": plugin.to_string(), "disable_network_policy": "false"}});
        let config = read(&format!("\u{feff}{map}\r\n")).expect("it is read");
        assert_eq!(
            config.defaults.node_cidrs,
            ["169.254.20.10/32", "172.16.0.0/16", "fd00:16::/112"]
        );
        assert_eq!(
            (config.defaults.mtu, config.defaults.ip_stack.as_str()),
            (1400, "dual")
        );
        assert_eq!(config.report.len(), 14);
        let report = config.report.join("\n");
        for part in [
            "--max-idle 5",
            "--zone zone-i",
            "--cloud-id vsw-i",
            "--security-group sg-a --security-group sg-b",
            "--eni-tag 'team=a b'",
            "--acceleration=true",
            "enable_erdma: ignored",
            "acess_key: ignored",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
        assert!(!report.contains("s3cret"), "{report}");
    }

    /// Promise: keys that Terway adds up give one command, so running the report's commands loses no security group.
    #[test]
    fn lists_of_two_keys_are_merged() {
        let config =
            read(r#"{"security_group": "sg-b", "Security_Groups": ["sg-a", "sg-b", "sg-c"]}"#);
        let mut report = config.expect("it is read").report;
        assert_eq!(report.pop().as_deref(), Some(POOL_OWNER_NOTE));
        let command = "POOL --security-group sg-a --security-group sg-b --security-group sg-c";
        assert!(
            report.len() == 2 && report.iter().all(|line| line.ends_with(command)),
            "{report:?}"
        );
    }

    /// Promise: each of Terway's data paths names the pool's flag and the chart's value that replace it.
    #[test]
    fn data_paths_are_translated() {
        for (kind, parts) in [
            ("Veth", ["--acceleration=false", "network.dataPath=v1"]),
            (
                "datapathv2",
                ["--acceleration=false", "network.dataPath=v2"],
            ),
            ("IPVlan", ["--acceleration=true", "network.dataPath=v2"]),
            ("ipvlam", ["ignored", "spelling"]),
        ] {
            let config = read(&json!({"eniip_virtual_type": kind}).to_string());
            let line = &config.expect("it is read").report[0];
            assert!(parts.iter().all(|part| line.contains(part)), "{line}");
        }
    }

    /// Promise: a value that the agent would apply and cannot read is refused by its key.
    #[test]
    fn bad_values_are_named() {
        for (text, part) in [
            (r#"{"service_cidr": "172.16"}"#, "service_cidr"),
            (r#"{"ip_stack": "both"}"#, "ip_stack"),
            (r#"{"mtu": "big"}"#, "mtu"),
            ("kind: ConfigMap", "-o json"),
        ] {
            let said = read(text).expect_err(text);
            assert!(said.contains(part), "{said}");
        }
    }
}
