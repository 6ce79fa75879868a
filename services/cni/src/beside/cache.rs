//! Reads and writes libcni's cache files, which record which network served each sandbox.
//!
//! When Berth forwards an ADD to another network, it writes the record that the runtime would have
//! written without Berth. Such a sandbox is therefore deleted in the same way as a sandbox created
//! before Berth was installed. The record also lets the runtime find the ADD's result after Berth
//! is uninstalled.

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

/// The JSON key that we add to a cache record when Berth forwards an ADD to another network. Its
/// value is the name of Berth's own network. libcni ignores this key.
const DELEGATED_BY: &str = "berthNetwork";
/// The JSON key that we add to a cache record when the sandbox's DEL first fails. Its value is the
/// Unix time of that failure. libcni ignores this key.
const FAILING_SINCE: &str = "berthDelFailedAtSeconds";

/// A libcni cache record, which describes one sandbox's attachment to another pod network.
pub struct Record {
    /// The network's configuration at the time of the ADD.
    pub chain: Chain,
    file: PathBuf,
    json: Value,
}

/// Returns the attachments of `network` that are recorded in libcni's cache. Leaves out the
/// attachments whose ADD was forwarded by the Berth network named `berth_network`.
pub fn attachments(network: &str, berth_network: Option<&str>) -> Vec<ValidAttachment> {
    let attachment = |json: Value| {
        Some(ValidAttachment {
            container_id: json["containerId"].as_str()?.to_owned(),
            interface: json["ifName"].as_str()?.to_owned(),
        })
    };
    files(|name| name.starts_with(network))
        .filter_map(|file| read_json(&file))
        .filter(|json| {
            json["networkName"] == network && json[DELEGATED_BY].as_str() != berth_network
        })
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

/// Returns the suffix of the attachment's cache file name. The full name is the network's name
/// followed by this suffix.
fn file_suffix(environment: &Environment) -> String {
    format!("-{}-{}", environment.container_id, environment.interface)
}

// === impl Record ===

impl Record {
    /// Creates the record for a call that Berth delegates to another network. Does not write it to
    /// disk.
    pub fn new(environment: &Environment, input: &Value, chain: Chain) -> Self {
        let name = chain.name();
        // If Berth's network and the other network have the same name, add ".beside" to the file
        // name. Otherwise the runtime would overwrite this record when it writes the record for
        // Berth's network.
        let infix = if input["name"] == name { ".beside" } else { "" };
        let file = folder().join(format!("{name}{infix}{}", file_suffix(environment)));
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
            // Write an empty result for now, because libcni expects a result in every record.
            "result": {"cniVersion": chain.to_json()["cniVersion"]},
            DELEGATED_BY: input["name"],
        });
        Self { chain, file, json }
    }

    /// Finds the record for this container and interface, if another pod network served the
    /// interface. Returns `None` if Berth served it, or if there is no record.
    pub fn find(environment: &Environment) -> Option<Self> {
        let ending = file_suffix(environment);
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

    /// Returns true if the sandbox belongs to another pod network.
    ///
    /// Sandboxes created by Terway (Alibaba Cloud's CNI plugin) count as Berth's. Berth's agent
    /// takes over their interfaces, so it must also handle their DELs.
    fn is_foreign(&self) -> bool {
        let is_own = self.chain.leads_to_berth() || self.chain.name().starts_with("terway");
        self.delegated_by().is_some() || !is_own
    }

    /// Returns true if the record's file exists but cannot be parsed, as can happen after a power
    /// cut.
    pub fn is_damaged(&self) -> bool {
        self.file.exists() && Self::read(self.file.clone()).is_none()
    }

    /// Returns the name of the Berth network that delegated the ADD, or `None` if the runtime wrote
    /// the record itself.
    pub fn delegated_by(&self) -> Option<&str> {
        self.json[DELEGATED_BY].as_str()
    }

    pub fn capability_args(&self) -> &Value {
        &self.json["capabilityArgs"]
    }

    /// Returns the result of the ADD, or JSON `null` if the ADD did not finish.
    pub fn result(&self) -> &Value {
        let result = &self.json["result"];
        let has_content = result.as_object().is_some_and(|keys| keys.len() > 1);
        if has_content { result } else { &Value::Null }
    }

    pub fn write_result(&mut self, result: &Value) -> Result<(), Error> {
        self.json["result"] = result.clone();
        self.write()
    }

    /// Returns the time since the first failed DEL. If this is the first failure, stores the
    /// current time in the record. Returns `None` if the record cannot be written.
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

    /// Overwrites the record's file in place, which is fast. The alternatives are to truncate the
    /// file first, or to rename a new file over it. Both would make ext4 flush the file to disk
    /// immediately.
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
        // Ignore a failure. A leftover record only makes a repeated DEL run the plugins again.
        let _ = fs::remove_file(&self.file);
    }
}
