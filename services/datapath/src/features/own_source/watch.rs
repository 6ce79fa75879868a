//! Reports netfilter rules that translate the source address of pods that should keep their own.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use berth_conventions::reason::Reason;
use tracing::debug;

use super::translators::{self, ALLOW_COMMENT, Translator};
use super::{KeepReason, OwnSources, PRIORITY, Scope, TRANSLATED};
use crate::kernel::nftables::{Nftables, RecordedFlow};
use crate::pods::netfilter;
use crate::{Host, Problem};

/// How long a connection whose source was translated stays in the problem report, if the
/// responsible rule is not known for certain. This is more than five minutes, because a pod in
/// CrashLoopBackOff retries only that often.
const REPORT_UNCERTAIN_FOR: Duration = Duration::from_secs(360);
/// How long a connection whose source was translated stays in the problem report, if no rule
/// explains the translation. The time is short, because the rule was most likely removed just after
/// the packet passed.
const REPORT_UNEXPLAINED_FOR: Duration = Duration::from_secs(15);

/// Detects unwanted source NAT of pod traffic in the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct SourceWatch {
    /// The translated connections that the kernel had recorded at the last check, with their packet
    /// counts.
    records: BTreeSet<(RecordedFlow, u64)>,
    seen: BTreeMap<Scope, Sighting>,
    /// The source NAT rules that were found by reading the rule set, rather than by observing a
    /// connection. Observing is not enough, because it misses untracked packets and translations at
    /// an interface's egress hook.
    predicted: BTreeMap<Scope, Translator>,
}

#[derive(Debug)]
struct Sighting {
    /// The first translated connection that was observed. Later ones do not replace it, so that the
    /// problem's message stays the same.
    call: RecordedFlow,
    suspects: Vec<Translator>,
    last_at: Instant,
}

impl SourceWatch {
    /// Reads the node's rules and the recorded connections, and returns a problem for each class of
    /// pod traffic whose source is translated. This call blocks.
    pub fn check(&mut self, host: &Host, sources: &OwnSources) -> Vec<Problem> {
        self.seen.retain(|scope, seen| {
            sources.scope_of(seen.call.source, seen.call.destination) == Some(scope)
                && !seen.has_expired()
        });
        self.predicted
            .retain(|scope, _| sources.scopes.contains_key(scope));
        if sources.scopes.is_empty() {
            return Vec::new();
        }
        for outcome in [
            self.read_rules(host, sources),
            self.read_records(host, sources),
        ] {
            // Only log an error, because a table may be deleted while it is being read. The next
            // check tries again.
            if let Err(reason) = outcome {
                debug!(%reason, "cannot check whether the node translates the pods' addresses; retrying");
            }
        }
        sources
            .scopes
            .keys()
            .filter_map(|scope| self.problem(scope))
            .collect()
    }

    fn read_rules(&mut self, host: &Host, sources: &OwnSources) -> io::Result<()> {
        self.seen.retain(|scope, seen| {
            suspects(host, scope, &seen.call).map_or(true, |now| now == seen.suspects)
        });
        let mut foreseen = BTreeMap::new();
        for (scope, pods) in &sources.scopes {
            if scope.ground == KeepReason::Announced {
                let rules = translators::find_for_pods(host, pods, &sources.peers, PRIORITY)?;
                let worst = rules.into_iter().min_by_key(|rule| rule.is_allowed);
                foreseen.extend(worst.map(|rule| (scope.clone(), rule)));
            }
        }
        self.predicted = foreseen;
        Ok(())
    }

    fn read_records(&mut self, host: &Host, sources: &OwnSources) -> io::Result<()> {
        let mut nftables = Nftables::open()?;
        let mut records = BTreeSet::new();
        for is_ipv6 in sources.families() {
            let set = TRANSLATED[usize::from(is_ipv6)];
            records.extend(nftables.recorded_flows(&netfilter::id(), set)?);
        }
        for (call, _) in records.difference(&self.records) {
            let Some(scope) = sources.scope_of(call.source, call.destination) else {
                continue;
            };
            let last_at = Instant::now();
            self.seen
                .entry(scope.clone())
                .and_modify(|seen| seen.last_at = last_at)
                .or_insert_with(|| Sighting {
                    suspects: suspects(host, scope, call).unwrap_or_default(),
                    call: call.clone(),
                    last_at,
                });
        }
        self.records = records;
        Ok(())
    }

    /// Returns the problem to report for one class of connections.
    ///
    /// If there are two candidates, an unwanted translation is reported in preference to one that
    /// the administrator allows. Otherwise, a translation that was observed is preferred to one
    /// that was only predicted from the rules.
    fn problem(&self, scope: &Scope) -> Option<Problem> {
        let seen = self.seen.get(scope).map(|seen| {
            let pod = seen.call.source;
            let to = seen.call.destination;
            let evidence = format!(
                "a connection from {pod} to {to} left this node with another source, set by"
            );
            describe(scope, &evidence, &seen.suspects)
        });
        let foreseen = self.predicted.get(scope).map(|rule| {
            describe(
                scope,
                "their source is changed by",
                std::slice::from_ref(rule),
            )
        });
        let both = seen.into_iter().chain(foreseen);
        both.min_by_key(|problem| problem.reason == Reason::SourceTranslatedAsAllowed)
    }
}

impl Sighting {
    fn has_expired(&self) -> bool {
        match self.suspects.first() {
            Some(rule) => !rule.is_certain && self.last_at.elapsed() > REPORT_UNCERTAIN_FOR,
            None => self.last_at.elapsed() > REPORT_UNEXPLAINED_FOR,
        }
    }
}

fn suspects(host: &Host, scope: &Scope, call: &RecordedFlow) -> io::Result<Vec<Translator>> {
    let last_priority = if scope.is_enforced() {
        PRIORITY
    } else {
        i32::MAX
    };
    translators::find_for_connection(host, call, last_priority)
}

/// Builds the problem report for a source translation. The subnet must appear as a separate word in
/// the message, because the servers parse it from there.
fn describe(scope: &Scope, evidence: &str, rules: &[Translator]) -> Problem {
    let Scope {
        subnet, vswitch, ..
    } = scope;
    let mut places = Vec::from_iter(rules.iter().map(|rule| rule.place.as_str()));
    if places.is_empty() {
        places.push(
            "a rule that Berth cannot find; see `nft list ruleset` and `iptables-legacy-save`",
        );
    }
    let (reason, remedy) = if !scope.is_enforced() {
        let remedy = "If that is not wanted, remove the rule, or add the destinations to the vSwitch's exempt ones";
        (Reason::SourceTranslatedAsAllowed, remedy.to_owned())
    } else if !rules.is_empty() && rules.iter().all(|rule| rule.is_allowed) {
        let remedy = "Its comment allows that; remove the rule if it is no longer wanted";
        (Reason::SourceTranslatedAsAllowed, remedy.to_owned())
    } else {
        let remedy = format!(
            "Berth cannot overrule it. Exclude the subnet from the rule, or give it the comment {ALLOW_COMMENT} if it is wanted"
        );
        (Reason::SourceTranslated, remedy)
    };
    let message = format!(
        "pods in {subnet} of vSwitch {vswitch} lose their address towards outside hosts: {evidence} {}. {remedy}",
        places.join(" or ")
    );
    Problem::new(reason, message)
}
