//! One fact as a line of JSON.

use std::collections::HashMap;

use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;

/// A line of `facts report`'s input; `kind` says which.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Line {
    /// `{"kind":"node","name":"worker-1","uid":"..","labels":{}}`
    Node {
        /// The node's name.
        name: String,
        /// Kubernetes' uid.
        #[serde(default)]
        uid: String,
        /// Kubernetes' labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// True: an administrator says that its pods are gone.
        #[serde(default)]
        out_of_service: bool,
        /// False: Kubernetes does not hear of its kubelet.
        #[serde(default = "yes")]
        ready: bool,
        /// The kernel's boot id, by its kubelet.
        #[serde(default)]
        boot_id: String,
        /// Its machine, as its cloud names it: `cn-hangzhou.i-bp1`.
        #[serde(default)]
        provider_id: String,
        /// True: it does not exist any more.
        #[serde(default)]
        gone: bool,
    },
    /// `{"kind":"pod","namespace":"shop","name":"db-0","uid":"..","node":"worker-1","owner":"StatefulSet/db"}`
    Pod {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// Kubernetes' uid.
        uid: String,
        /// The node it was scheduled to.
        #[serde(default)]
        node: String,
        /// Kubernetes' labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// `berth.io/static-address`, `berth.io/vswitch`.
        #[serde(default)]
        annotations: HashMap<String, String>,
        /// "StatefulSet/db"; empty for a bare pod.
        #[serde(default)]
        owner: String,
        /// True: it is on its host's network or has ended, and needs no address.
        #[serde(default)]
        no_address: bool,
        /// True: it does not exist any more.
        #[serde(default)]
        gone: bool,
    },
    /// `{"kind":"namespace","name":"shop"}`
    Namespace {
        /// The namespace's name.
        name: String,
        /// Kubernetes' labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// True: it does not exist any more.
        #[serde(default)]
        gone: bool,
    },
    /// `{"kind":"workload","namespace":"shop","name":"StatefulSet/db","replicas":3}`
    Workload {
        /// The workload's namespace.
        namespace: String,
        /// "StatefulSet/db"
        name: String,
        /// How many pods it should have.
        #[serde(default, deserialize_with = "count")]
        replicas: u32,
        /// Of a StatefulSet: its pods are numbered from here (`spec.ordinals.start`).
        #[serde(default)]
        first_ordinal: u32,
        /// True: it does not exist any more.
        #[serde(default)]
        gone: bool,
    },
    /// `{"kind":"synced"}`: all that exists has been named.
    Synced,
}

fn yes() -> bool {
    true
}

/// Programs whose numbers all have a fraction write 3 as 3.0.
fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let number = Number::deserialize(deserializer)?;
    let whole =
        |number: &f64| number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(number);
    let count = number.as_f64().filter(whole);
    count.map(|count| count as u32).ok_or_else(|| {
        D::Error::custom(format!(
            "{number} is not a valid count: expected a whole number, such as 3"
        ))
    })
}

// === impl Line ===

impl Line {
    /// Reads one line; the error says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        if text.starts_with('[') {
            let why = "expected one JSON object per line, but found an array; convert it with `jq -c '.[]'`";
            return Err(Error::custom(why));
        }
        serde_json::from_str(text)
    }

    /// As the wire wants it.
    pub fn to_wire(&self) -> Report {
        match self.clone() {
            Self::Node {
                name,
                uid,
                labels,
                out_of_service,
                ready,
                boot_id,
                provider_id,
                gone,
            } => Report::Node(v1::NodeFact {
                name,
                uid,
                labels,
                gone,
                out_of_service,
                ready,
                boot_id,
                provider_id,
                ..v1::NodeFact::default()
            }),
            Self::Pod {
                namespace,
                name,
                uid,
                node,
                labels,
                annotations,
                owner,
                no_address,
                gone,
            } => Report::Pod(v1::PodFact {
                namespace,
                name,
                uid,
                node,
                labels,
                annotations,
                owner,
                gone,
                no_address,
                ..v1::PodFact::default()
            }),
            Self::Namespace { name, labels, gone } => {
                Report::Namespace(v1::NamespaceFact { name, labels, gone })
            }
            Self::Workload {
                namespace,
                name,
                replicas,
                first_ordinal,
                gone,
            } => Report::Workload(v1::WorkloadFact {
                namespace,
                name,
                replicas,
                first_ordinal,
                gone,
                ..v1::WorkloadFact::default()
            }),
            Self::Synced => Report::Synced(v1::FactsSynced {}),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::Line;
    use crate::commands::facts::lines::lines;
    use crate::tests::fuzz::{mutated, seeded};

    /// Promise: a line with a misspelt field is refused, never half understood.
    #[test]
    fn a_misspelt_field_is_refused() {
        let good =
            r#"{"kind":"pod","namespace":"shop","name":"db-0","uid":"1","owner":"StatefulSet/db"}"#;
        assert!(Line::parse(good).is_ok());
        let misspelt = good.replace("owner", "ownr");
        let error = Line::parse(&misspelt).expect_err("misspelt").to_string();
        assert!(error.contains("ownr"), "{error}");
        assert!(Line::parse(r#"{"kind":"cow"}"#).is_err());
    }

    /// Promise: 3.0 pods are 3, and 2.5 are refused with the cause.
    #[test]
    fn a_count_is_a_whole_number() {
        let workload = |replicas: &str| {
            let start =
                r#"{"kind":"workload","namespace":"shop","name":"StatefulSet/db","replicas":"#;
            Line::parse(&format!("{start}{replicas}}}"))
        };
        assert_eq!(
            workload("3.0").expect("three"),
            workload("3").expect("three")
        );
        for refused in ["2.5", "-1", "1e12"] {
            let said = workload(refused).expect_err(refused).to_string();
            assert!(said.contains("whole number"), "{said}");
        }
    }

    const LINES: &[&str] = &[
        r#"{"kind":"pod","namespace":"shop","name":"db-0","uid":"1","owner":"StatefulSet/db"}"#,
        r#"{"kind":"workload","namespace":"shop","name":"StatefulSet/db","replicas":3}"#,
    ];

    proptest! {
        #![proptest_config(seeded())]

        /// Promise: a damaged line of facts is refused or read, also behind a byte order mark.
        #[test]
        fn fuzz_fact_lines(bytes in mutated(select(LINES).prop_map(Vec::from), &["", "\"", "/", "\n", "e999", "-"])) {
            for mark in [&b""[..], b"\xff\xfe", b"\xfe\xff"] {
                for line in lines(&[mark, &bytes].concat()[..]).flatten() {
                    drop(Line::parse(&line).map(|line| line.to_wire()));
                }
            }
        }
    }
}
