//! Defines the input format of `berthctl facts report`, in which each line is a JSON object that
//! describes one Kubernetes object.

use std::collections::HashMap;

use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;

/// One line of input to `berthctl facts report`. The JSON field `kind` selects the variant.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Line {
    /// Describes a node, for example `{"kind":"node","name":"worker-1","uid":"..","labels":{}}`.
    Node {
        /// The node's name.
        name: String,
        /// The UID of the Node object.
        #[serde(default)]
        uid: String,
        /// The node's labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// True if an administrator has marked the node as out of service, which confirms that its
        /// pods have stopped.
        #[serde(default)]
        out_of_service: bool,
        /// False if Kubernetes has lost contact with the node's kubelet.
        #[serde(default = "yes")]
        ready: bool,
        /// The kernel's boot ID, as reported by the kubelet.
        #[serde(default)]
        boot_id: String,
        /// The cloud provider's ID for the node's machine, such as `cn-hangzhou.i-bp1`.
        #[serde(default)]
        provider_id: String,
        /// True if the node has been deleted.
        #[serde(default)]
        gone: bool,
    },
    /// Describes a pod, for example
    /// `{"kind":"pod","namespace":"shop","name":"db-0","uid":"..","node":"worker-1","owner":"StatefulSet/db"}`.
    Pod {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The pod's UID.
        uid: String,
        /// The node to which the pod is scheduled.
        #[serde(default)]
        node: String,
        /// The pod's labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// The pod's annotations, such as `berth.io/static-address` and `berth.io/vswitch`.
        #[serde(default)]
        annotations: HashMap<String, String>,
        /// The pod's owner, such as "StatefulSet/db". Empty if the pod has no owner.
        #[serde(default)]
        owner: String,
        /// True if the pod needs no address, because it uses the host network or has finished.
        #[serde(default)]
        no_address: bool,
        /// True if the pod has been deleted.
        #[serde(default)]
        gone: bool,
    },
    /// Describes a namespace, for example `{"kind":"namespace","name":"shop"}`.
    Namespace {
        /// The namespace's name.
        name: String,
        /// The namespace's labels.
        #[serde(default)]
        labels: HashMap<String, String>,
        /// The namespace's UID.
        #[serde(default)]
        uid: String,
        /// True if the namespace has been deleted.
        #[serde(default)]
        gone: bool,
    },
    /// Describes a workload, for example
    /// `{"kind":"workload","namespace":"shop","name":"StatefulSet/db","replicas":3}`.
    Workload {
        /// The workload's namespace.
        namespace: String,
        /// The workload's kind and name, such as "StatefulSet/db".
        name: String,
        /// The workload's desired number of pods.
        #[serde(default, deserialize_with = "count")]
        replicas: u32,
        /// For a StatefulSet, the ordinal of its first pod (`spec.ordinals.start`).
        #[serde(default)]
        first_ordinal: u32,
        /// True if the workload has been deleted.
        #[serde(default)]
        gone: bool,
    },
    /// The line `{"kind":"synced"}`, which marks that all existing objects have been listed.
    Synced,
}

fn yes() -> bool {
    true
}

/// Deserializes a count. A whole number with a fractional part such as `3.0` is accepted too,
/// because some programs write all numbers that way.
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
    /// Parses one line of input as JSON.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        if text.starts_with('[') {
            let why = "expected one JSON object per line, but found an array; convert it with `jq -c '.[]'`";
            return Err(Error::custom(why));
        }
        serde_json::from_str(text)
    }

    /// Converts the line to the API's report message.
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
            Self::Namespace {
                name,
                labels,
                uid,
                gone,
            } => Report::Namespace(v1::NamespaceFact {
                name,
                labels,
                gone,
                uid,
            }),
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
    use berth_testkit_fuzz::{mutated, seeded};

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
