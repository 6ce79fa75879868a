//! libcni's cache, which says which network served a sandbox.
//!
//! A delegated ADD leaves the record that the runtime would have left without Berth. So such a sandbox ends like one from before
//! the install, and the runtime finds its result after Berth's uninstall.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use berth_proto::v1::ValidAttachment;
use serde_json::{Value, json};

use super::chain::Chain;
use crate::environment::Environment;
use crate::error::{Code, Error};

/// Berth's two keys, which libcni ignores.
const DELEGATED_BY: &str = "berthNetwork";
const FAILING_SINCE: &str = "berthDelFailedAtSeconds";

/// One attachment of another network.
pub struct Record {
    /// The network as it was at the ADD.
    pub chain: Chain,
    file: PathBuf,
    json: Value,
}

/// The recorded attachments of a network, except those that Berth's network `own` has delegated.
pub fn attachments(network: &str, own: Option<&str>) -> Vec<ValidAttachment> {
    let attachment = |json: Value| {
        Some(ValidAttachment {
            container_id: json["containerId"].as_str()?.to_owned(),
            interface: json["ifName"].as_str()?.to_owned(),
        })
    };
    files(|name| name.starts_with(network))
        .filter_map(|file| read_json(&file))
        .filter(|json| json["networkName"] == network && json[DELEGATED_BY].as_str() != own)
        .filter_map(attachment)
        .collect()
}

fn folder() -> PathBuf {
    let cache = env::var_os("BERTH_CNI_CACHE_DIR").unwrap_or_else(|| "/var/lib/cni".into());
    Path::new(&cache).join("results")
}

fn files(is_wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder()).into_iter().flatten().flatten();
    entries
        .filter(move |entry| is_wanted(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
}

fn read_json(file: &Path) -> Option<Value> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

/// A file's name is the network's name with this ending.
fn ending(environment: &Environment) -> String {
    format!("-{}-{}", environment.container_id, environment.interface)
}

// === impl Record ===

impl Record {
    /// The record of a delegated call, not yet written.
    pub fn new(environment: &Environment, input: &Value, chain: Chain) -> Self {
        let name = chain.name();
        // The runtime would overwrite a file under the name of Berth's network.
        let apart = if input["name"] == name { ".beside" } else { "" };
        let file = folder().join(format!("{name}{apart}{}", ending(environment)));
        let pairs = environment.arguments.split(';');
        let json = json!({
            "kind": "cniCacheV1",
            "containerId": environment.container_id,
            "ifName": environment.interface,
            "netns": environment.sandbox,
            "networkName": name,
            "config": BASE64_STANDARD.encode(chain.to_json().to_string()),
            "cniArgs": Vec::from_iter(pairs.filter_map(|pair| pair.split_once('='))),
            "capabilityArgs": input["runtimeConfig"],
            // libcni reads a result from every record.
            "result": {"cniVersion": chain.to_json()["cniVersion"]},
            DELEGATED_BY: input["name"],
        });
        Self { chain, file, json }
    }

    /// The record of this very interface, if another network served it.
    pub fn find(environment: &Environment) -> Option<Self> {
        let ending = ending(environment);
        files(|name| name.ends_with(&ending))
            .filter_map(Self::read)
            .filter(|record| {
                record.json["containerId"] == environment.container_id && record.is_foreign()
            })
            .max_by_key(|record| record.delegated_by().is_some())
    }

    fn read(file: PathBuf) -> Option<Self> {
        let json = read_json(&file)?;
        let chain = Chain::parse(&BASE64_STANDARD.decode(json["config"].as_str()?).ok()?)?;
        Some(Self { chain, file, json })
    }

    /// The agent adopts Terway's pods with their links, so those are Berth's to end.
    fn is_foreign(&self) -> bool {
        let is_own = self.chain.leads_to_berth() || self.chain.name().starts_with("terway");
        self.delegated_by().is_some() || !is_own
    }

    /// Whether its file exists but is unreadable, as after a power cut.
    pub fn is_damaged(&self) -> bool {
        self.file.exists() && Self::read(self.file.clone()).is_none()
    }

    /// The name of Berth's network; none = the runtime wrote the record.
    pub fn delegated_by(&self) -> Option<&str> {
        self.json[DELEGATED_BY].as_str()
    }

    pub fn capability_args(&self) -> &Value {
        &self.json["capabilityArgs"]
    }

    /// The ADD's result; null if the ADD did not finish.
    pub fn result(&self) -> &Value {
        let result = &self.json["result"];
        let has_content = result.as_object().is_some_and(|keys| keys.len() > 1);
        if has_content { result } else { &Value::Null }
    }

    pub fn write_result(&mut self, result: &Value) -> Result<(), Error> {
        self.json["result"] = result.clone();
        self.write()
    }

    /// The time since the first failed DEL, which this call records; none = it cannot be recorded.
    pub fn failing_for(&mut self) -> Option<Duration> {
        let now = UNIX_EPOCH.elapsed().ok()?.as_secs();
        let since = self.json[FAILING_SINCE].as_u64().unwrap_or(now);
        self.json[FAILING_SINCE] = since.into();
        self.write().ok()?;
        Some(Duration::from_secs(now.abs_diff(since)))
    }

    pub fn write(&self) -> Result<(), Error> {
        self.overwrite().map_err(|error| {
            let message = format!(
                "cannot write {}: {error}; check that disk's free space and permissions",
                self.file.display()
            );
            Error::new(Code::Io, message)
        })
    }

    /// The file is neither emptied nor renamed, because ext4 would then write it to the disk at once.
    fn overwrite(&self) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder())?;
        let mut options = fs::File::options();
        options.write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(&self.file)?;
        let text = self.json.to_string();
        file.write_all(text.as_bytes())?;
        file.set_len(text.len() as u64)
    }

    pub fn remove(&self) {
        // A record that stays only makes a repeated DEL run the plugins again.
        let _ = fs::remove_file(&self.file);
    }
}
