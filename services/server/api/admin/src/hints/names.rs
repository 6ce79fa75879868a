//! Compares the names in a history query with those in the ledger, and suggests corrections for
//! unknown ones.

use super::holdings::without_kind;
use berth_domain::Ledger;
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;
use berthd_api::grpc::decode::{Decoded, invalid};
use berthd_replica::history::holdings::{Pattern, workload_of};
use std::collections::BTreeSet;

/// The maximum length of a name in a request.
const NAME_BYTES_MAX: usize = 512;
/// The maximum number of similar names that one hint suggests.
const SUGGESTIONS_MAX: usize = 3;
/// The largest edit distance at which a known name is suggested as a correction of a typo.
const TYPOS_MAX: usize = 2;
/// The maximum number of names for which the edit distance is computed. Each takes microseconds,
/// and a ledger may have a million names.
const MEASURED_MAX: usize = 20_000;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Cluster,
    Namespace,
    Pod,
    Workload,
    Node,
    Claim,
    VSwitch,
    Eni,
}

/// A name or a pattern from the user's query, with the kind of object that it refers to.
pub(super) struct Name {
    pub kind: Kind,
    pub text: String,
}

impl Name {
    pub fn all(request: &v1::ListHintsRequest) -> Decoded<Vec<Self>> {
        let mut names = Vec::new();
        for (kind, field, text) in [
            (Kind::Cluster, "cluster", &request.cluster),
            (Kind::Namespace, "namespace", &request.namespace),
            (Kind::Pod, "pod", &request.pod),
            (Kind::Workload, "workload", &without_kind(&request.workload)),
            (Kind::Node, "node", &request.node),
            (Kind::Claim, "claim", &request.claim),
            (Kind::VSwitch, "vswitch", &request.vswitch),
            (Kind::Eni, "eni", &request.eni),
        ] {
            let text = text.trim().to_owned();
            if text.len() > NAME_BYTES_MAX {
                return Err(invalid(
                    field,
                    format_args!("is too long; use at most {NAME_BYTES_MAX} bytes"),
                ));
            }
            if !text.is_empty() {
                names.push(Self { kind, text });
            }
        }
        Ok(names)
    }

    pub fn in_lower_case(&self) -> Self {
        Self {
            kind: self.kind,
            text: self.text.to_lowercase(),
        }
    }

    /// Returns the history subject for this name, or `None` if the history has no index for this
    /// kind of object.
    pub fn subject(&self) -> Option<Subject> {
        let text = self.text.clone();
        match self.kind {
            Kind::Pod => Some(Subject::Pod(text)),
            Kind::Node => Some(Subject::Node(text)),
            Kind::Claim => Some(Subject::Claim(text)),
            Kind::VSwitch => Some(Subject::Vswitch(text)),
            Kind::Eni => Some(Subject::Eni(text)),
            Kind::Cluster | Kind::Namespace | Kind::Workload => None,
        }
    }

    /// Returns a hint with suggestions if no object in the ledger has this name, or `None` if one
    /// does.
    pub fn check(&self, ledger: &Ledger) -> Option<String> {
        let parts: Vec<_> = self.text.rsplit('/').map(Pattern::new).collect();
        // `ListHistory` matches the names of pods, claims, vSwitches and ENIs exactly. For these,
        // treat a difference in letter case as a mistake.
        let is_exact =
            self.subject().is_some() && self.kind != Kind::Node && !self.text.contains(['*', '?']);
        let typed = last_part(&self.text).replace(['*', '?', '^', '$'], "");
        let mut nearest = BTreeSet::new();
        let mut measured = BTreeSet::new();
        for known in self.known(ledger) {
            let is_admitted = parts
                .iter()
                .zip(known.rsplit('/'))
                .all(|(part, name)| part.matches(name));
            if is_admitted && (!is_exact || known.ends_with(&self.text)) {
                return None;
            }
            let name = last_part(&known);
            let distance = if name == typed {
                usize::from(!is_admitted)
            } else if name.len().abs_diff(typed.len()) <= TYPOS_MAX
                && measured.len() < MEASURED_MAX
                && measured.insert(known.clone())
                && let typos @ ..=TYPOS_MAX = strsim::osa_distance(&name, &typed)
                && 2 * typos < typed.len()
            {
                1 + typos
            } else if !name.is_empty()
                && (name.contains(typed.trim_end_matches('.')) || typed.starts_with(&name))
            {
                2 + TYPOS_MAX
            } else {
                continue;
            };
            nearest.insert((distance, known));
            if nearest.len() > SUGGESTIONS_MAX {
                nearest.pop_last();
            }
        }
        let least = nearest.first().map(|(distance, _)| *distance);
        nearest.retain(|(distance, _)| Some(*distance) == least);
        Some(self.unknown(&Vec::from_iter(nearest.into_iter().map(|(_, name)| name))))
    }

    pub fn unknown(&self, suggestions: &[String]) -> String {
        let (what, command) = match self.kind {
            Kind::Cluster => (
                "no current pod or claim is in a cluster",
                "allocation list -o wide",
            ),
            Kind::Namespace => ("no current pod or claim is in a namespace", "top"),
            Kind::Pod => ("no current pod is", "allocation list"),
            Kind::Workload => ("no current pod belongs to a workload", "allocation list"),
            Kind::Node => ("there is no node", "node list"),
            Kind::Claim => ("there is no claim", "claim list"),
            Kind::VSwitch => ("there is no vSwitch", "vswitch list"),
            Kind::Eni => ("there is no ENI", "eni list"),
        };
        let next = if self.text.contains([',', '|', '[', '^', '$', '%']) || self.text.contains(".*")
        {
            "give one name; only holdings take patterns, with * for any text and ? for one character".to_owned()
        } else if suggestions.is_empty() {
            format!("check the spelling with `berthctl {command}`")
        } else {
            format!("did you mean {}?", suggestions.join(" or "))
        };
        format!("{what} named {:?}; {next}", self.text)
    }

    /// Returns all names of this kind that are in the ledger. Some may occur more than once.
    fn known<'a>(&self, ledger: &'a Ledger) -> Box<dyn Iterator<Item = String> + 'a> {
        let pods = ledger.allocations_unordered();
        let claims = ledger.claims().map(|claim| &claim.name);
        match self.kind {
            Kind::Cluster => Box::new(
                pods.map(|row| row.key.cluster.to_string())
                    .chain(claims.map(|name| name.cluster.to_string())),
            ),
            Kind::Namespace => Box::new(
                pods.map(|row| row.pod.namespace.to_string())
                    .chain(claims.map(|name| name.namespace.to_string())),
            ),
            Kind::Pod => {
                Box::new(pods.map(|row| format!("{}/{}", row.pod.namespace, row.pod.name)))
            }
            Kind::Workload => Box::new(pods.map(|row| {
                let workload = workload_of(row.pod.name.as_str(), row.owners.as_ref());
                format!("{}/{workload}", row.pod.namespace)
            })),
            Kind::Node => Box::new(ledger.nodes().map(|row| row.name.to_string())),
            Kind::Claim => Box::new(claims.map(ToString::to_string)),
            Kind::VSwitch => Box::new(ledger.vswitches().map(|row| row.name.to_string())),
            Kind::Eni => Box::new(
                ledger
                    .enis()
                    .filter_map(|row| Some(row.id.as_ref()?.to_string())),
            ),
        }
    }
}

/// Returns the name in lower case and without its namespace, because the namespace may be the part
/// that the user got wrong.
fn last_part(name: &str) -> String {
    name.rsplit('/').next().unwrap_or_default().to_lowercase()
}
