//! Collects the servers' answers during `berthctl check`, and compares them to find problems.

use std::collections::BTreeMap;

use berth_proto::v1;

use super::{CheckReport, IF_DIVERGED, ReplicaCheck};

/// The answers collected from the servers during one check.
///
/// Two servers' ledgers can only be compared at the same Raft log index. So the check polls
/// repeatedly, until each server has answered at an index at which the first server has also
/// answered.
#[derive(Debug, Default)]
pub struct Observations {
    /// Maps each log index and endpoint to the ledger digest and history hash that the server
    /// reported at that index.
    by_index: BTreeMap<u64, BTreeMap<String, (String, String)>>,
    last: BTreeMap<String, ReplicaCheck>,
    unanswered: BTreeMap<String, String>,
    /// Maps each endpoint to the Raft role, term and revision that the server reported.
    raft_states: BTreeMap<String, RaftState>,
    /// The revision that a quorum read returned, or the error if it failed.
    read: Option<Result<u64, String>>,
    /// Maps each endpoint to the revision that we asked about and the server's answer. The answer
    /// is the hash of its history at that revision, or an error message.
    hashes: BTreeMap<String, (u64, Result<String, String>)>,
    /// The reason why the leader's findings could not be fetched.
    findings_failure: Option<String>,
}

/// The Raft state that a server reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RaftState {
    pub(super) member: u64,
    pub(super) term: u64,
    pub(super) leads: bool,
    pub(super) revision: u64,
}

// === impl Observations ===

impl Observations {
    pub fn record_digest(&mut self, endpoint: &str, answer: v1::LedgerDigestResponse) {
        let hashes = (answer.digest.clone(), answer.chain_head.clone());
        self.by_index
            .entry(answer.applied_index)
            .or_default()
            .insert(endpoint.to_owned(), hashes);
        self.unanswered.remove(endpoint);
        let check = ReplicaCheck {
            endpoint: endpoint.to_owned(),
            answered: true,
            ledger: answer,
        };
        self.last.insert(endpoint.to_owned(), check);
    }

    /// Records a server's Raft state. The caller must fetch this state before it makes the quorum
    /// read. The check later verifies that the read returned at least the revision recorded here.
    pub fn record_status(&mut self, endpoint: &str, status: &v1::ClusterStatusResponse) {
        let state = RaftState {
            member: status.member_id,
            term: status.term,
            leads: status.role() == v1::RaftRole::Leader,
            revision: status.revision,
        };
        self.raft_states.insert(endpoint.to_owned(), state);
    }

    /// Records the revision that the quorum read returned.
    pub fn record_read(&mut self, revision: u64) {
        self.read = Some(Ok(revision));
    }

    /// Records that the quorum read failed, and why.
    pub fn record_read_failure(&mut self, why: String) {
        self.read = Some(Err(why));
    }

    /// Records a server's history hash at the revision that is being compared.
    pub fn record_hash(&mut self, endpoint: &str, revision: u64, chain: String) {
        self.hashes
            .insert(endpoint.to_owned(), (revision, Ok(chain)));
    }

    /// Records that a server could not return its history hash at `revision`, and why.
    pub fn record_hash_failure(&mut self, endpoint: &str, revision: u64, why: String) {
        self.hashes
            .insert(endpoint.to_owned(), (revision, Err(why)));
    }

    /// Records that the leader's findings could not be fetched, which makes the check fail.
    pub fn record_findings_failure(&mut self, why: String) {
        self.findings_failure = Some(why);
    }

    /// Records that a server did not answer, and why.
    pub fn record_no_answer(&mut self, endpoint: &str, why: String) {
        self.unanswered.insert(endpoint.to_owned(), why);
    }

    /// Returns true if every server that answered has been compared with the first one, so that
    /// polling can stop.
    pub fn is_enough(&self) -> bool {
        self.not_compared().is_empty()
    }

    /// Returns the servers that have never been seen at the same log index as the first server.
    fn not_compared(&self) -> Vec<&str> {
        let mut names = self.last.keys();
        let Some(first) = names.next() else {
            return Vec::new();
        };
        let met = |name: &String| {
            self.by_index
                .values()
                .any(|at| at.contains_key(first) && at.contains_key(name))
        };
        names
            .filter(|name| !met(name))
            .map(String::as_str)
            .collect()
    }

    fn differences(&self) -> Vec<String> {
        let mut findings = Vec::new();
        for (index, answers) in &self.by_index {
            let mut answers = answers.iter();
            let Some((first, hashes)) = answers.next() else {
                continue;
            };
            for (other, other_hashes) in answers.filter(|(_, other_hashes)| *other_hashes != hashes)
            {
                findings.push(format!(
                    "R5: the ledgers of {first} and {other} differ at log index {index}: digest {} vs. {}, history hash {} vs. {}; \
                     {IF_DIVERGED}",
                    hashes.0, other_hashes.0, hashes.1, other_hashes.1
                ));
            }
        }
        findings
    }

    /// Checks rule R1: no Raft term has two leaders. Returns a message for each violation.
    fn check_leaders(&self) -> Vec<String> {
        let mut leaders: BTreeMap<u64, &str> = BTreeMap::new();
        let mut findings = Vec::new();
        for (endpoint, state) in self.raft_states.iter().filter(|(_, state)| state.leads) {
            let term = state.term;
            if let Some(other) = leaders.insert(term, endpoint) {
                findings.push(format!(
                    "R1: {other} and {endpoint} both claim to be the leader in Raft term {term}; if both belong to the same cluster, \
                     this is a bug in Berth; please report it"
                ));
            }
        }
        findings
    }

    /// Checks two rules about the quorum read, and returns a message if one is violated:
    /// - R11: the read must succeed.
    /// - R9: the read must return a revision at least as high as any that a server had reported
    ///   before.
    fn check_read(&self) -> Option<String> {
        let newest = self
            .raft_states
            .iter()
            .max_by_key(|(_, standing)| standing.revision);
        match (&self.read, newest) {
            (Some(Err(why)), _) => Some(format!(
                "R11: a test read failed, so the servers may have no leader or no majority (see `berthctl raft status`): {why}"
            )),
            (Some(Ok(read)), Some((endpoint, standing))) if *read < standing.revision => {
                let revision = standing.revision;
                Some(format!(
                    "R9: the servers returned outdated data: {endpoint} had applied revision {revision}, but a later read returned revision \
                     {read}; if all endpoints belong to the same cluster, this is a bug in Berth; please report it"
                ))
            }
            _ => None,
        }
    }

    /// Checks rule H3: all servers' histories have the same hash at the same revision. Returns a
    /// message for each violation.
    fn check_histories(&self) -> Vec<String> {
        let mut findings = Vec::new();
        let mut first: Option<(&str, &str)> = None;
        for (endpoint, (revision, answer)) in &self.hashes {
            match (answer, first) {
                (Err(why), _) => findings.push(format!(
                    "H1: cannot read revision {revision} from the history of {endpoint}: {why}; run the check again, and read that \
                     server's log if this persists"
                )),
                (Ok(chain), None) => first = Some((endpoint, chain)),
                (Ok(chain), Some((other, known))) if chain != known => findings.push(format!(
                    "H3: the histories of {other} and {endpoint} differ at revision {revision}: hash {known} vs. {chain}; {IF_DIVERGED}"
                )),
                _ => {}
            }
        }
        findings
    }

    /// Evaluates all collected answers, and builds the check's report.
    pub fn report(self) -> CheckReport {
        let mut findings = self.check_leaders();
        findings.extend(self.differences());
        findings.extend(self.check_read());
        findings.extend(self.check_histories());
        findings.extend(
            self.findings_failure.iter().map(|why| {
                format!("cannot fetch the leader's findings: {why}; run the check again")
            }),
        );
        for name in self.not_compared() {
            findings.push(format!("cannot compare {name} with the other replicas, because they were never at the same log index; run the check again when \
             the cluster is less busy"));
        }
        findings.extend(
            self.unanswered
                .iter()
                .map(|(name, why)| format!("{name} did not answer: {why}")),
        );
        for check in self.last.values() {
            findings.extend(
                check
                    .ledger
                    .violations
                    .iter()
                    .map(|rule| format!("{}: {rule}", check.endpoint)),
            );
        }
        let mut replicas: Vec<ReplicaCheck> = self.last.into_values().collect();
        let silent: Vec<ReplicaCheck> = self
            .unanswered
            .into_keys()
            .filter(|name| replicas.iter().all(|check| check.endpoint != *name))
            .map(|endpoint| ReplicaCheck {
                endpoint,
                answered: false,
                ledger: v1::LedgerDigestResponse::default(),
            })
            .collect();
        replicas.extend(silent);
        CheckReport {
            holds: findings.is_empty(),
            replicas,
            histories: Vec::new(),
            findings,
            notes: Vec::new(),
            not_compared: Vec::new(),
            errors: Vec::new(),
            acknowledged: Vec::new(),
            warnings: Vec::new(),
            bgp_sessions: None,
            reached: None,
            left_out: Vec::new(),
            are_reports_pending: false,
            standing: self.raft_states,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Observations, v1};

    fn answer(applied_index: u64, digest: &str) -> v1::LedgerDigestResponse {
        v1::LedgerDigestResponse {
            applied_index,
            digest: digest.to_owned(),
            ..Default::default()
        }
    }

    /// Promise: replicas seen at one index with one digest agree, even if they were never at rest together.
    #[test]
    fn agreement_is_found_while_replicas_move() {
        let mut seen = Observations::default();
        seen.record_digest("a", answer(5, "five"));
        seen.record_digest("b", answer(4, "four"));
        assert!(!seen.is_enough());
        seen.record_digest("b", answer(5, "five"));
        seen.record_digest("a", answer(6, "six"));
        assert!(seen.is_enough());
        assert!(seen.report().holds);
    }

    /// Promise (negative control): a different digest, a broken rule, a silent or uncompared
    /// replica, or a missing list of findings never passes.
    #[test]
    fn nothing_bad_passes() {
        let mut differ = Observations::default();
        differ.record_digest("a", answer(5, "five"));
        differ.record_digest("b", answer(5, "FIVE"));
        let mut broken = Observations::default();
        broken.record_digest(
            "a",
            v1::LedgerDigestResponse {
                violations: vec!["A1: two holders".to_owned()],
                ..answer(5, "x")
            },
        );
        let mut silent = Observations::default();
        silent.record_digest("a", answer(5, "x"));
        silent.record_no_answer("b", "refused".to_owned());
        let mut uncompared = Observations::default();
        uncompared.record_digest("a", answer(5, "x"));
        uncompared.record_digest("b", answer(6, "y"));
        let mut unlisted = Observations::default();
        unlisted.record_digest("a", answer(5, "x"));
        unlisted.record_findings_failure("refused".to_owned());
        for seen in [differ, broken, silent, uncompared, unlisted] {
            let report = seen.report();
            assert!(!report.holds && report.findings.len() == 1, "{report:?}");
        }
    }
}
