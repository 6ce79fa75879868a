//! A compact record of who held an address during a period. It keeps only the details that are
//! written into the enriched log.

use berth_proto::v1::{self, HoldingKind};

use super::stamp::Period;

/// The names of the details that are stored for the holder of an address. They match the JSON field
/// names of `v1::Holding`.
///
/// The values are stored joined by tabs. That is safe, because only the last one, "owner", is free
/// text that can contain a tab.
pub const DETAIL_NAMES: [&str; 9] = [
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

/// A pod, node, claim or reservation that held an address during a period.
#[derive(Debug, Clone)]
pub struct Holder {
    /// The whole period in which this holder may have had the address, allowing for errors in the
    /// servers' clocks.
    pub period: Period,
    /// The recorded period in which this holder had the address. It equals `period` unless a
    /// server's clock was wrong.
    pub likely: Period,
    /// The values of the nine details in [`DETAIL_NAMES`], joined by tabs. A single allocation
    /// needs about a third of the memory of nine separate strings.
    details: Box<str>,
}

impl Holder {
    pub fn from_holding(holding: &v1::Holding) -> Self {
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
            details: facts.map(String::as_str).join("\t").into(),
        }
    }

    /// Returns the holder's details, in the order of their names in [`DETAIL_NAMES`].
    pub fn details(&self) -> [&str; DETAIL_NAMES.len()] {
        let mut facts = self.details.splitn(DETAIL_NAMES.len(), '\t');
        std::array::from_fn(|_| facts.next().unwrap_or_default())
    }

    pub fn heap_bytes(&self) -> usize {
        self.details.len()
    }

    fn kind(&self) -> HoldingKind {
        self.details.split('\t').next().unwrap_or_default().into()
    }

    pub fn is_pod(&self) -> bool {
        self.kind() == HoldingKind::Pod
    }

    pub fn is_node(&self) -> bool {
        self.kind() == HoldingKind::Node
    }

    pub fn is_egress_claim(&self) -> bool {
        self.kind() == HoldingKind::Claim && self.details().into_iter().any(v1::is_egress_claim)
    }

    /// Returns true if this holder actually uses the address. A claim or a reservation only
    /// prevents others from getting it.
    pub fn uses_address(&self) -> bool {
        !matches!(self.kind(), HoldingKind::Claim | HoldingKind::Reservation)
    }

    /// Returns the holder's name for the enriched log, such as `shop/web-0` or `node:worker-1`.
    /// Spaces and other characters that could break a log's format are replaced with underscores.
    pub fn name(&self) -> String {
        let [kind, cluster, namespace, pod, _, _, node, claim, owner] = self.details();
        let parts: &[&str] = match self.kind() {
            HoldingKind::Pod if pod.is_empty() => &["container-on:", node],
            HoldingKind::Pod if matches!(cluster, "" | "default") => &[namespace, "/", pod],
            HoldingKind::Pod => &[cluster, "/", namespace, "/", pod],
            HoldingKind::Node => &["node:", node],
            HoldingKind::Claim => &["claim:", claim.strip_prefix("default/").unwrap_or(claim)],
            _ if owner.is_empty() => &[kind],
            _ => &[kind, ":", owner],
        };
        parts.concat().replace(
            |c: char| !c.is_alphanumeric() && !matches!(c, '-' | '.' | '/' | ':' | '@'),
            "_",
        )
    }
}
