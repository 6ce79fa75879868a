//! How the image runs: what the last stage of `deploy/Containerfile` says, so that both images are the same.

use std::fs;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::error::{Error, Result};

const CONTAINERFILE: &str = "deploy/Containerfile";
/// Where programs are looked for; in a Containerfile this is the base image's word.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Debug, PartialEq, Eq)]
pub struct Settings {
    pub config: Value,
    pub user: u64,
    pub volume: String,
    quick_labels: Value,
}

/// `a b` as `{"a": {}, "b": {}}`.
fn set(words: &str, suffix: &str) -> Value {
    let words = words.split_whitespace();
    let entries = words.map(|word| (format!("{word}{suffix}"), json!({})));
    Value::Object(entries.collect::<Map<_, _>>())
}

// === impl Settings ===

impl Settings {
    pub fn read(root: &Path) -> Result<Self> {
        let text = fs::read_to_string(root.join(CONTAINERFILE))
            .map_err(|error| Error::system(format!("cannot read {CONTAINERFILE}"), &error))?;
        Self::parse(&text)
            .map_err(|what| Error::new(format!("{CONTAINERFILE}: its last stage has {what}")))
    }

    /// Adds the label of the Containerfile's quick image.
    pub fn mark_as_quick(&mut self) {
        self.config["Labels"] = self.quick_labels.clone();
    }

    fn parse(text: &str) -> std::result::Result<Self, String> {
        let stage = text.rsplit("\nFROM ").next().unwrap_or(text);
        let value = |name: &str| {
            let mut lines = stage.lines().filter_map(|line| line.split_once(' '));
            let found = lines.find(|(instruction, _)| *instruction == name);
            found
                .map(|(_, value)| value.trim())
                .ok_or(format!("no {name}"))
        };
        let user = value("USER")?;
        let volume = value("VOLUME")?;
        let entrypoint: Value = serde_json::from_str(value("ENTRYPOINT")?)
            .map_err(|error| format!("an ENTRYPOINT that is no JSON: {error}"))?;
        let config = json!({
            "User": user,
            "ExposedPorts": set(value("EXPOSE")?, "/tcp"),
            "Env": [PATH, value("ENV")?],
            "Entrypoint": entrypoint,
            "Volumes": set(volume, ""),
            "StopSignal": value("STOPSIGNAL")?,
        });
        let number = user.split(':').next().and_then(|user| user.parse().ok());
        let label = text
            .lines()
            .find_map(|line| line.strip_prefix("LABEL ")?.split_once('='));
        let (key, warning) = label.ok_or("no base with a LABEL for the quick image")?;
        Ok(Self {
            quick_labels: json!({key: warning.trim_matches('"')}),
            config,
            user: number.ok_or(format!("a USER without a number: {user}"))?,
            volume: volume.trim_start_matches('/').to_owned(),
        })
    }
}
