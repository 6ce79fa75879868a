//! Displays the release versions of berthctl, the servers and the agents.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::output::{Document, table};

/// The maximum number of servers or agents that the text output names per release. The JSON output
/// lists all of them.
const NAMES_MAX: usize = 5;

#[derive(Debug, Default, Serialize)]
pub struct Releases {
    pub client_version: &'static str,
    pub cluster_version: Option<u32>,
    pub servers: Vec<Program>,
    pub agents: Vec<Program>,
    /// The errors that prevented some versions from being determined.
    #[serde(skip)]
    pub errors: Vec<String>,
}

/// The name and release version of a server or of a node's agent.
#[derive(Debug, Serialize)]
pub struct Program {
    pub name: String,
    pub version: Option<String>,
}

impl Releases {
    pub fn own() -> Self {
        Self {
            client_version: env!("CARGO_PKG_VERSION"),
            ..Self::default()
        }
    }
}

impl Document for Releases {
    fn text(&self) -> String {
        let cluster = self.cluster_version.map(|version| version.to_string());
        table::fields(&[
            ("berthctl", self.client_version.to_owned()),
            ("servers", by_release(&self.servers)),
            ("agents", by_release(&self.agents)),
            ("cluster version", cluster.unwrap_or_default()),
        ])
    }

    fn left_out(&self) -> Vec<String> {
        self.errors.clone()
    }

    fn is_success(&self) -> bool {
        self.errors.is_empty()
    }
}

/// Groups `programs` by release, and formats them like "0.6.0 (worker-3), 0.7.0 (worker-1,
/// worker-2)".
fn by_release(programs: &[Program]) -> String {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for program in programs {
        let version = program.version.as_deref().unwrap_or("unknown");
        groups.entry(version).or_default().push(&program.name);
    }
    let texts = groups.iter().map(|(version, names)| {
        if names.len() > NAMES_MAX {
            format!("{version} ({} and {} more)", names[0], names.len() - 1)
        } else {
            format!("{version} ({})", names.join(", "))
        }
    });
    Vec::from_iter(texts).join(", ")
}
