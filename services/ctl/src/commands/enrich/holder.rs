//! A holding, cut down to what goes into a log.

use berth_proto::v1;

use super::stamp::Period;

/// As in a holding's JSON. Only the last one is free text.
pub const FACTS: [&str; 9] = [
    "kind",
    "cluster",
    "namespace",
    "pod",
    "pod_uid",
    "workload",
    "node",
    "claim",
    "owner",
];

#[derive(Debug, Clone)]
pub struct Holder {
    /// Every moment at which it may have had the address.
    pub period: Period,
    /// The same, unless a server's clock was wrong.
    pub likely: Period,
    /// Separated by tabs: one allocation takes a third of the memory of nine.
    facts: Box<str>,
}

impl Holder {
    pub fn of(holding: &v1::Holding) -> Self {
        let facts = [
            &holding.kind,
            &holding.cluster,
            &holding.namespace,
            &holding.pod,
            &holding.pod_uid,
            &holding.workload,
            &holding.node,
            &holding.claim,
            &holding.owner,
        ];
        let period = |from_ms: u64, end_ms: u64| Period {
            from_ms,
            until_ms: end_ms
                .checked_sub(1)
                .map_or(u64::MAX, |last_ms| last_ms.max(from_ms)),
        };
        let earliest_ms = match holding.earliest_from_wall_ms {
            0 => holding.from_wall_ms,
            earlier_ms => earlier_ms,
        };
        let latest_ms = holding.latest_until_wall_ms.max(holding.until_wall_ms);
        Self {
            period: period(earliest_ms, latest_ms),
            likely: period(holding.from_wall_ms, holding.until_wall_ms),
            facts: facts.map(String::as_str).join("\t").into(),
        }
    }

    /// In the order of [`FACTS`].
    pub fn facts(&self) -> [&str; FACTS.len()] {
        let mut facts = self.facts.splitn(FACTS.len(), '\t');
        std::array::from_fn(|_| facts.next().unwrap_or_default())
    }

    pub fn heap_bytes(&self) -> usize {
        self.facts.len()
    }

    pub fn is_pod(&self) -> bool {
        self.facts.starts_with("pod\t")
    }

    pub fn is_node(&self) -> bool {
        self.facts.starts_with("node\t")
    }

    pub fn is_egress_claim(&self) -> bool {
        self.facts.starts_with("claim\t") && self.facts().into_iter().any(v1::is_egress_claim)
    }

    /// A claim or a reservation only keeps an address from others.
    pub fn uses_address(&self) -> bool {
        !self.facts.starts_with("claim\t") && !self.facts.starts_with("reservation\t")
    }

    /// One word, without any character that means something in a log's format.
    pub fn name(&self) -> String {
        let [kind, cluster, namespace, pod, _, _, node, claim, owner] = self.facts();
        let parts: &[&str] = match kind {
            "pod" if pod.is_empty() => &["container-on:", node],
            "pod" if matches!(cluster, "" | "default") => &[namespace, "/", pod],
            "pod" => &[cluster, "/", namespace, "/", pod],
            "node" => &["node:", node],
            "claim" => &["claim:", claim.strip_prefix("default/").unwrap_or(claim)],
            _ if owner.is_empty() => &[kind],
            _ => &[kind, ":", owner],
        };
        parts.concat().replace(
            |c: char| !c.is_alphanumeric() && !matches!(c, '-' | '.' | '/' | ':' | '@'),
            "_",
        )
    }
}
