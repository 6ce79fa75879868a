//! Extracts the pods, nodes and settings from the rows of an exported history.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::export::{Row, RowKind, STANDING};

/// The pods, nodes and settings that an exported history shows.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Trace {
    pub(crate) stays: Vec<PodLifetime>,
    /// For each node, the index of its subnet in `subnets`. A node whose pods used two subnets
    /// counts as two nodes.
    pub(crate) node_subnets: Vec<usize>,
    /// The subnets that pods used, ordered by address. A single `None` entry represents all subnets
    /// whose creation the history does not show.
    pub(super) subnets: Vec<Option<IpNet>>,
    /// How long a released address waits before it is reused. If the subnets differ, this is the
    /// longest of their most recent settings.
    pub(super) cooling_ms: u64,
    /// The number of warm (pre-allocated) addresses per node. It is the mean of the nodes' most
    /// recent settings.
    pub(super) warm_target: u32,
    pub(super) length_ms: u64,
    /// True if the export includes every pod, because it starts at the cluster's creation or lists
    /// the pods that were already running.
    pub(super) has_all_pods: bool,
}

/// The period during which one recorded pod had an address.
#[derive(Debug, PartialEq)]
pub(crate) struct PodLifetime {
    pub(crate) node: usize,
    /// The time at which the pod got its address, or `None` if it already had it when the export
    /// began.
    pub(crate) from_ms: Option<u64>,
    /// The time at which the pod released its address, or `None` if it still had it when the export
    /// ended.
    pub(crate) until_ms: Option<u64>,
    /// For a static address, a number that is the same for all pods that used this address.
    pub(crate) claim: Option<usize>,
}

/// A subnet and a node name, which together identify one simulated node.
type RecordedNode<'a> = (Option<IpNet>, &'a str);

impl Trace {
    pub(super) fn new(mut rows: Vec<Row>) -> Result<Self, String> {
        // Sort the rows and remove duplicates. An export may be in a different order, or be
        // concatenated from overlapping parts.
        rows.sort_by(|a, b| {
            (a.revision, &a.kind, &a.key, a.time_ms).cmp(&(b.revision, &b.kind, &b.key, b.time_ms))
        });
        rows.dedup();
        drop_later_standing(&mut rows);
        let changes = address_changes(&rows)?;
        if changes.is_empty() {
            return Err("no pod has an address in it".to_owned());
        }
        let places = recorded_nodes(&changes);
        let subnets = Vec::from_iter(places.iter().map(|place| place.0).collect::<BTreeSet<_>>());
        let mut trace = Self {
            node_subnets: places
                .iter()
                .map(|place| subnets.partition_point(|subnet| *subnet < place.0))
                .collect(),
            subnets,
            cooling_ms: cooling_ms(&changes),
            warm_target: warm_target(&rows),
            has_all_pods: rows[0].revision <= 1,
            ..Self::default()
        };
        trace.add_stays(&changes, &places.into_iter().zip(0..).collect());
        Ok(trace)
    }

    /// Returns each node's recorded subnet index, if the replay has the same number of subnets as
    /// the history.
    pub(crate) fn zones(&self, subnets: usize) -> Option<Vec<usize>> {
        (subnets == self.subnets.len()).then(|| self.node_subnets.clone())
    }

    fn add_stays<'a>(
        &mut self,
        changes: &[(Option<IpNet>, &'a Row)],
        nodes: &HashMap<RecordedNode<'a>, usize>,
    ) {
        let mut running = HashMap::new();
        let mut claims = HashMap::new();
        let mut last_ms = None;
        for (subnet, row) in changes {
            let is_event = row.revision != STANDING;
            if is_event && let Some(before_ms) = last_ms.replace(row.time_ms) {
                // Add only forward steps in time, because the clock may have been set back.
                self.length_ms += row.time_ms.saturating_sub(before_ms);
            }
            let [old, new] = [&row.before, &row.after]
                .map(|state| holder(state).map(|(_, node)| nodes[&(*subnet, node)]));
            let is_static = row.before.starts_with("held")
                || row.after.starts_with("held")
                || old.and(new).is_some();
            let next = claims.len();
            let claim = is_static.then(|| *claims.entry(&row.key).or_insert(next));
            let stay = |node, from_ms| PodLifetime {
                node,
                from_ms,
                until_ms: None,
                claim,
            };
            if let Some(node) = old {
                let at = running.remove(&(&row.key, node)).unwrap_or_else(|| {
                    self.stays.push(stay(node, None));
                    self.stays.len() - 1
                });
                self.stays[at].until_ms = Some(self.length_ms);
                self.stays[at].claim = self.stays[at].claim.or(claim);
            }
            if let Some(node) = new {
                // If an earlier pod still appears to have this address, record that it releases the
                // address now. The export may have been filtered, so the real release may be
                // missing.
                if let Some(at) = running.insert((&row.key, node), self.stays.len()) {
                    self.stays[at].until_ms = Some(self.length_ms);
                }
                self.stays
                    .push(stay(node, is_event.then_some(self.length_ms)));
            }
        }
    }
}

/// Removes redundant rows about pods that were already running.
///
/// An export can consist of several concatenated parts, and each part begins by listing the running
/// pods. Such a row is needed only if no earlier part mentions its address.
fn drop_later_standing(rows: &mut Vec<Row>) {
    let standing = rows.iter().filter(|row| row.revision == STANDING);
    let mut first_ms: HashMap<_, _> = standing.map(|row| (row.key.clone(), row.time_ms)).collect();
    for row in &*rows {
        if let Some(ms) = first_ms.get_mut(&row.key) {
            *ms = row.time_ms.min(*ms);
        }
    }
    rows.retain(|row| row.revision != STANDING || row.time_ms == first_ms[&row.key]);
}

/// Extracts the pod and the node from an address state such as "bound shop/web-0 on worker-1".
fn holder(state: &str) -> Option<(&str, &str)> {
    state.strip_prefix("bound ")?.split_once(" on ")
}

fn holders(row: &Row) -> impl Iterator<Item = (&str, &str)> {
    holder(&row.before).into_iter().chain(holder(&row.after))
}

/// Returns the rows about addresses, each with its subnet if that is known. A dual-stack pod is
/// counted only once, by its IPv4 address.
fn address_changes(rows: &[Row]) -> Result<Vec<(Option<IpNet>, &Row)>, String> {
    let vswitches = rows.iter().rev().filter(|row| row.kind == RowKind::VSwitch);
    let words = vswitches
        .flat_map(|row| [&row.after, &row.before])
        .filter_map(|side| side.split(',').next())
        .flat_map(|cidrs| cidrs.split(' '));
    let mut newest_first: Vec<IpNet> = words.filter_map(|word| word.parse().ok()).collect();
    newest_first.dedup();
    let addresses = || {
        rows.iter()
            .filter(|row| matches!(row.kind, RowKind::Address | RowKind::Holding))
    };
    let with_ipv4: HashSet<_> = addresses()
        .filter(|row| !row.key.contains(':'))
        .flat_map(holders)
        .collect();
    let mut changes = Vec::new();
    for row in addresses() {
        let address = row
            .key
            .parse::<IpAddr>()
            .ok()
            .filter(|_| holders(row).next().is_some())
            .ok_or_else(|| {
                format!(
                    "revision {} does not name an address, a pod and a node",
                    row.revision
                )
            })?;
        if address.is_ipv4() || !holders(row).any(|holder| with_ipv4.contains(&holder)) {
            changes.push((
                newest_first
                    .iter()
                    .copied()
                    .find(|cidr| cidr.contains(&address)),
                row,
            ));
        }
    }
    Ok(changes)
}

/// Returns the recorded nodes, each with its subnet. A scaled-down replay uses only the first part
/// of this list. So the nodes are interleaved, which gives any first part the same mix of subnets
/// as the whole list.
fn recorded_nodes<'a>(changes: &[(Option<IpNet>, &'a Row)]) -> Vec<RecordedNode<'a>> {
    let mut by_subnet: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for (subnet, row) in changes {
        by_subnet
            .entry(*subnet)
            .or_default()
            .extend(holders(row).map(|(_, node)| node));
    }
    let mut ranked = Vec::new();
    for (subnet, nodes) in &by_subnet {
        ranked.extend(
            nodes
                .iter()
                .enumerate()
                .map(|(at, node)| (at as f64 / nodes.len() as f64, (*subnet, *node))),
        );
    }
    ranked.sort_by(|a, b| a.0.total_cmp(&b.0));
    ranked.into_iter().map(|(_, place)| place).collect()
}

/// Returns how long a released address waits before it is reused (the cooling period). It is read
/// from the events that release addresses, because the event that created the subnet may no longer
/// be in the history.
fn cooling_ms(changes: &[(Option<IpNet>, &Row)]) -> u64 {
    let periods = changes
        .iter()
        .filter_map(|(subnet, row)| Some((subnet, row.after.strip_prefix("cooling for ")?)));
    let last: HashMap<_, _> = periods.collect();
    let periods = last
        .values()
        .filter_map(|period| humantime::parse_duration(period).ok());
    periods.max().map_or(0, |period| period.as_millis() as u64)
}

fn warm_target(rows: &[Row]) -> u32 {
    let targets = rows
        .iter()
        .filter(|row| row.kind == RowKind::Node)
        .filter_map(|row| {
            let target = row
                .after
                .split(", ")
                .find_map(|part| part.strip_suffix(" warm"))?;
            Some((&row.key, target.parse::<f64>().ok()?))
        });
    let last: HashMap<_, _> = targets.collect();
    (last.values().sum::<f64>() / last.len().max(1) as f64).round() as u32
}
