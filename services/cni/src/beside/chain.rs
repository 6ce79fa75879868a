//! Runs another network's chain of CNI plugins in the same way as libcni (CNI spec 1.1 §3).

use std::time::Duration;

use berth_conventions::output::note;
use serde_json::{Map, Value, json};

use super::plugin;
use crate::config::{Config, SpecVersion};
use crate::environment::is_plain_name;
use crate::error::{Code, Error};

/// A CNI network's configuration, normalized to a conflist.
pub struct Chain {
    /// All top-level keys of the conflist except `plugins`.
    head: Value,
    /// The configuration of each plugin, starting with the main plugin.
    pub plugins: Vec<Value>,
}

// === impl Chain ===

impl Chain {
    /// Parses a conflist or a single plugin's configuration. Returns `None` if the bytes are
    /// neither.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut head: Value = serde_json::from_slice(bytes).ok()?;
        let plugins = match head.as_object_mut()?.remove("plugins") {
            Some(Value::Array(plugins)) => plugins,
            _ => Vec::from_iter(head.get("type").map(|_| head.clone())),
        };
        let listed = head["cniVersions"].as_array().into_iter().flatten();
        let versions = listed.chain([&head["cniVersion"]]);
        if let Some(newest) = versions
            .filter_map(|version| SpecVersion::parse(version.as_str()?))
            .max()
        {
            head["cniVersion"] = newest.as_str().into();
        }
        let is_valid = head["name"].as_str().is_some_and(is_plain_name)
            && plugins.iter().all(|plugin| plugin["type"].is_string());
        is_valid.then_some(Self { head, plugins })
    }

    pub fn to_json(&self) -> Value {
        let mut conflist = self.head.clone();
        conflist["plugins"] = self.plugins.clone().into();
        conflist
    }

    pub fn name(&self) -> &str {
        self.head["name"].as_str().unwrap_or_default()
    }

    pub fn main_type(&self) -> &str {
        self.plugins.first().map_or("", plugin::type_of)
    }

    /// Returns true if running this chain may call Berth again. Always true for Multus: it may
    /// delegate to a network defined in the Kubernetes API, and we cannot see that definition.
    pub fn leads_to_berth(&self) -> bool {
        self.main_type().starts_with("multus") || self.plugins.iter().any(mentions_berth)
    }

    /// Returns true if a boolean option of the conflist is enabled. Like libcni, this also accepts
    /// the string "true".
    pub fn is_set(&self, key: &str) -> bool {
        let value = &self.head[key];
        *value == true
            || value
                .as_str()
                .is_some_and(|word| word.eq_ignore_ascii_case("true"))
    }

    /// Runs ADD on each plugin in order, and returns the last plugin's result in the chain's own
    /// CNI version.
    pub fn add(&self, capability_args: &Value) -> Result<Value, Error> {
        let mut result = Value::Null;
        for config in &self.plugins {
            let output = plugin::run(
                &self.input(config, capability_args, &json!({"prevResult": result})),
                None,
            )?;
            let object: Option<Map<String, Value>> =
                serde_json::from_slice(&output).map_err(|error| {
                    let message = format!(
                        "{} gave no valid result: {error}; see that plugin's log",
                        plugin::type_of(config)
                    );
                    Error::new(Code::Decode, message)
                })?;
            result = object.unwrap_or_default().into();
            if result["cniVersion"].as_str().is_none_or(str::is_empty) {
                result["cniVersion"] = self.head["cniVersion"].clone();
            }
        }
        Ok(result)
    }

    /// Runs DEL on each plugin in reverse order. Unlike libcni, this continues after a failure, so
    /// that one broken plugin does not prevent the others from releasing their host ports and
    /// addresses.
    pub fn delete(
        &self,
        capability_args: &Value,
        result: &Value,
        timeout: Option<Duration>,
    ) -> Result<(), Error> {
        let keys =
            json!({"prevResult": self.supports_version(SpecVersion::V0_4_0).then_some(result)});
        let mut outcome = Ok(());
        for config in self.plugins.iter().rev() {
            let input = self.input(config, capability_args, &keys);
            match plugin::find(&input) {
                Ok(_) => outcome = outcome.and(plugin::run(&input, timeout).map(drop)),
                Err(error) => note(&format!("berth-cni: skipping a DEL: {error}")),
            }
        }
        outcome
    }

    pub fn check(&self, capability_args: &Value, result: &Value) -> Result<(), Error> {
        if self.supports_version(SpecVersion::V0_4_0) && !self.is_set("disableCheck") {
            for config in &self.plugins {
                plugin::run(
                    &self.input(config, capability_args, &json!({"prevResult": result})),
                    None,
                )?;
            }
        }
        Ok(())
    }

    /// Runs GC on each plugin. `keys` holds the JSON keys that list the valid attachments, and is
    /// added to each plugin's input.
    pub fn collect(&self, keys: &Value) -> Result<(), Error> {
        let mut outcome = Ok(());
        if self.supports_version(SpecVersion::V1_1_0) && !self.is_set("disableGC") {
            for config in &self.plugins {
                outcome = outcome
                    .and(plugin::run(&self.input(config, &Value::Null, keys), None).map(drop));
            }
        }
        outcome
    }

    pub fn status(&self) -> Result<(), Error> {
        if self.supports_version(SpecVersion::V1_1_0) {
            for config in &self.plugins {
                plugin::run(&self.input(config, &Value::Null, &Value::Null), None)?;
            }
        }
        Ok(())
    }

    fn supports_version(&self, since: SpecVersion) -> bool {
        SpecVersion::read(&self.head).is_ok_and(|version| version >= since)
    }

    /// Builds the JSON for one plugin's stdin. It contains:
    /// - the plugin's configuration,
    /// - those of `capability_args` for which the plugin declares a capability,
    /// - the extra `keys` that this CNI command needs, such as `prevResult`.
    fn input(&self, config: &Value, capability_args: &Value, keys: &Value) -> Value {
        let mut input = config.clone();
        input["name"] = self.name().into();
        input["cniVersion"] = self.head["cniVersion"].as_str().unwrap_or_default().into();
        let mut runtime = capability_args.as_object().cloned().unwrap_or_default();
        runtime.retain(|name, _| config["capabilities"][name] == true);
        if !runtime.is_empty() {
            input["runtimeConfig"] = runtime.into();
        }
        let keys = keys.as_object().into_iter().flatten();
        for (key, value) in keys.filter(|(_, value)| !value.is_null()) {
            input[key] = value.clone();
        }
        input
    }
}

fn mentions_berth(value: &Value) -> bool {
    match value {
        Value::Object(object) => {
            Config::is_main_plugin(value) || object.values().any(mentions_berth)
        }
        Value::Array(items) => items.iter().any(mentions_berth),
        _ => false,
    }
}
