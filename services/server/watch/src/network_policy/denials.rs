//! Keeps a limited list of the connections that nodes have recently denied, and logs them at a
//! limited rate.

use berth_domain::Ledger;
use berth_proto::v1::{Denial, ListDenialsRequest, ListDenialsResponse};
use berthd_facts::{Facts, is_outside};
use std::collections::{BTreeMap, HashMap};

/// The maximum number of denied connections that are kept. They all fit into one reply, even with
/// the longest possible names.
const DENIALS_MAX: usize = 2_000;
/// The maximum number of denied connections that are logged per second.
const LINES_PER_SECOND: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Denials {
    /// The denied connections, keyed by the sequence number of their latest report, so that the
    /// oldest comes first.
    recent: BTreeMap<u64, Denial>,
    numbers: HashMap<Denial, u64>,
    last_number: u64,
    dropped: u64,
    log: LogLimit,
}

#[derive(Debug, Default)]
struct LogLimit {
    second: u64,
    lines: u32,
    skipped: u64,
}

/// Adds the node, the pod names and the time to a reported denial. The pods are those that have the
/// addresses now, which is a few seconds after the packets were denied.
pub(super) fn with_pod_names(
    denial: Denial,
    node: &str,
    ledger: &Ledger,
    facts: &Facts,
    now_wall_ms: u64,
) -> Denial {
    let pod = |address: &str| {
        let address = address.parse().ok()?;
        if is_outside(ledger, address) {
            let (namespace, name) = facts.pod_with_ip(&facts.policy_cluster_of(node)?, address)?;
            return Some(format!("{namespace}/{name}"));
        }
        let pod = &ledger.holder(address)?.pod;
        (!pod.name.as_str().is_empty()).then(|| format!("{}/{}", pod.namespace, pod.name))
    };
    Denial {
        node: node.to_owned(),
        source_pod: pod(&denial.source).unwrap_or_default(),
        destination_pod: pod(&denial.destination).unwrap_or_default(),
        last_seen_ms: now_wall_ms,
        ..denial
    }
}

impl Denials {
    /// Stores and logs a denied connection. If it is already in the list, adds up the packet counts
    /// and makes it the newest entry.
    pub fn add(&mut self, mut denial: Denial) {
        if let Some(skipped) = self.log.admit(denial.last_seen_ms) {
            log(&denial, skipped);
        }
        self.last_number += 1;
        let earlier = self.numbers.insert(identity(&denial), self.last_number);
        if let Some(earlier) = earlier.and_then(|number| self.recent.remove(&number)) {
            denial.packets = denial.packets.saturating_add(earlier.packets);
        }
        self.recent.insert(self.last_number, denial);
        if self.recent.len() > DENIALS_MAX
            && let Some((_, oldest)) = self.recent.pop_first()
        {
            self.numbers.remove(&identity(&oldest));
            self.dropped += 1;
        }
    }

    pub fn list(&self, filter: &ListDenialsRequest) -> ListDenialsResponse {
        let is_wanted = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        let is_pod = |pod: &str| {
            let (namespace, name) = pod.split_once('/').unwrap_or_default();
            is_wanted(&filter.namespace, namespace) && is_wanted(&filter.pod, name)
        };
        let matching = self.recent.values().rev().filter(|denial| {
            is_wanted(&filter.node, &denial.node)
                && (is_pod(&denial.source_pod) || is_pod(&denial.destination_pod))
        });
        ListDenialsResponse {
            denials: matching.cloned().collect(),
            dropped: self.dropped,
        }
    }
}

impl LogLimit {
    /// Decides whether another line may be logged in this second. If so, returns how many lines
    /// were skipped since the previous one.
    fn admit(&mut self, now_ms: u64) -> Option<u64> {
        if self.second != now_ms / 1_000 {
            self.second = now_ms / 1_000;
            self.lines = 0;
        }
        if self.lines == LINES_PER_SECOND {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

/// Returns the denial without its packet count and time, as a key that is the same for all its
/// repeats.
fn identity(denial: &Denial) -> Denial {
    Denial {
        packets: 0,
        last_seen_ms: 0,
        ..denial.clone()
    }
}

fn log(denial: &Denial, skipped: u64) {
    tracing::info!(
        node = denial.node,
        source = denial.source,
        source_pod = denial.source_pod,
        destination = denial.destination,
        destination_pod = denial.destination_pod,
        protocol = denial.protocol,
        port = denial.port,
        direction = if denial.egress { "egress" } else { "ingress" },
        packets = denial.packets,
        audited = denial.audited,
        skipped,
        "NetworkPolicies deny a connection"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a port scan fills neither the memory nor the log, and a repeated denial counts up and stays.
    #[test]
    fn a_flood_is_bounded() {
        let denial = |port| Denial {
            port,
            packets: 2,
            ..Denial::default()
        };
        let mut denials = Denials::default();
        for port in 1..=5_000 {
            denials.add(denial(port));
            denials.add(denial(0));
        }
        let listed = denials.list(&ListDenialsRequest::default());
        assert_eq!(
            (listed.denials.len(), denials.numbers.len()),
            (DENIALS_MAX, DENIALS_MAX)
        );
        assert_eq!(
            (
                listed.denials[0].packets,
                listed.denials[1].port,
                listed.dropped
            ),
            (10_000, 5_000, 3_001)
        );
        assert_eq!(denials.log.admit(999), None);
        assert_eq!(
            denials.log.admit(1_000),
            Some(10_001 - u64::from(LINES_PER_SECOND))
        );
    }
}
