//! Reads from the history which node had which block of an egress claim's source ports, and when.

use super::AdminService;
use crate::names;
use berth_domain::id::{ClaimName, NodeId, Revision};
use berth_domain::row::{Change, Claim, PortBlock, PortRange};
use berth_proto::v1;
use berth_proto::v1::HoldingKind;
use berthd_api::grpc::decode;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Subject};
use berthd_watch::flows::callers::Sighting;
use berthd_watch::flows::holders::Holders;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// For each source address in a request, the blocks of source ports that nodes have had. Only the
/// addresses of egress claims have such blocks.
pub(super) struct PortBlocks(BTreeMap<IpAddr, Vec<HeldBlock>>);

pub(super) struct HeldBlock {
    /// Says which egress claim had the address. Its node and period are set to those of this port
    /// block.
    pub holding: v1::Holding,
    ports: PortRange,
}

/// A period during which a node had a block of source ports. `until_wall_ms` is 0 if the node still
/// has it.
struct Tenure {
    node: NodeId,
    ports: PortRange,
    from_wall_ms: u64,
    until_wall_ms: u64,
}

impl HeldBlock {
    pub fn has(&self, port: u32) -> bool {
        (self.ports.first.into()..=self.ports.last.into()).contains(&port)
    }
}

impl PortBlocks {
    /// Reads from the history the port blocks for the addresses in `sightings`. A sighting is an
    /// address that was seen at some time. `owners` must list who had those addresses, and is used
    /// to find their egress claims.
    pub async fn read(
        service: &AdminService,
        owners: &Holders,
        sightings: &[Sighting],
    ) -> Result<Self, Failure> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for address in BTreeSet::from_iter(sightings.iter().map(|sighting| sighting.address)) {
            let own = sightings
                .iter()
                .filter(|sighting| sighting.address == address);
            let claims = owners
                .of(address)
                .iter()
                .filter(|holding| holding.kind() == HoldingKind::Claim);
            for claim in
                BTreeMap::from_iter(claims.map(|holding| (&holding.claim, holding))).into_values()
            {
                let moments = own.clone().flat_map(Sighting::period_with_margin);
                let period = [
                    moments.clone().min().unwrap_or(0),
                    moments.max().unwrap_or(0),
                ];
                let name = decode::claim_name("claim", &claim.claim)?;
                let tenures = tenures(service, name, address, period).await?;
                let nodes = tenures.iter().map(|tenure| tenure.node).collect();
                let names = names::look_up(service, nodes, Default::default()).await?;
                let blocks = tenures.into_iter().map(|tenure| HeldBlock {
                    holding: v1::Holding {
                        node: names
                            .nodes
                            .get(&tenure.node)
                            .cloned()
                            .unwrap_or_else(|| tenure.node.to_string()),
                        from_wall_ms: tenure.from_wall_ms,
                        until_wall_ms: tenure.until_wall_ms,
                        ..claim.clone()
                    },
                    ports: tenure.ports,
                });
                all.entry(address).or_default().extend(blocks);
            }
        }
        Ok(Self(all))
    }

    /// Returns the port blocks that could explain `sighting`, an observed use of an egress address.
    /// Each node that uses an egress address has its own blocks of source ports. This returns one
    /// block for each node that had ports around the time of the sighting. If a node had several
    /// blocks, the one that contains the observed source port is preferred.
    pub fn near<'a>(
        &'a self,
        sighting: &Sighting,
    ) -> impl Iterator<Item = &'a HeldBlock> + use<'a> {
        let blocks = self.0.get(&sighting.address).into_iter().flatten();
        let mut by_node = BTreeMap::new();
        for block in blocks.filter(|block| sighting.is_near(&block.holding)) {
            let chosen = by_node.entry(&block.holding.node).or_insert(block);
            if block.has(sighting.source_port) {
                *chosen = block;
            }
        }
        by_node.into_values()
    }
}

/// Returns which nodes had which port blocks of an egress claim during `period`.
///
/// An event may store only the blocks that it changed. So this function starts from a known state
/// of the claim after the period, and undoes the events back to the period's start.
async fn tenures(
    service: &AdminService,
    name: ClaimName,
    address: IpAddr,
    period: [u64; 2],
) -> Result<Vec<Tenure>, Failure> {
    let [from_wall_ms, until_wall_ms] = period;
    let mut query = Query {
        subject: Subject::Claim(name.clone()),
        from_wall_ms: Some(from_wall_ms),
        until_wall_ms: None,
        after: Revision(0),
        limit: Query::LIMIT_MAX,
        newest_first: false,
    };
    let sought = name.clone();
    let read = service.read_ledger(true, move |ledger| {
        (ledger.claim_named(&sought).cloned(), ledger.revision())
    });
    let (current, revision) = read.await?;
    let mut blocks = blocks_of(current.as_deref(), address);
    let mut events = Vec::new();
    'pages: loop {
        let history = service.backend.reads.history();
        let page = history.list(query.clone(), revision).await?;
        for group in &page.groups {
            if group.revision > revision {
                break 'pages;
            }
            for change in group
                .changes
                .iter()
                .filter(|change| concerns(change, &name))
            {
                match change {
                    Change::Claim { before, .. } if group.wall_time_ms > until_wall_ms => {
                        blocks = blocks_of(before.as_deref(), address);
                        break 'pages;
                    }
                    _ => events.push((group.wall_time_ms, change.clone())),
                }
            }
        }
        match page.groups.last().filter(|_| page.more) {
            Some(last) => query.after = last.revision,
            None => break,
        }
    }
    let mut tenures = Tenures::default();
    let mut ended_wall_ms = 0;
    for (wall_ms, change) in events.iter().rev() {
        if *wall_ms <= until_wall_ms {
            tenures.extend_back(&blocks, *wall_ms, ended_wall_ms);
        }
        blocks = match change {
            Change::PortBlocks(change) if change.addresses.contains(&address) => {
                change.undo(&blocks)
            }
            Change::Claim { before, .. } => blocks_of(before.as_deref(), address),
            _ => Vec::new(),
        };
        ended_wall_ms = *wall_ms;
    }
    tenures.extend_back(&blocks, 0, ended_wall_ms);
    Ok(tenures.all)
}

/// Returns true if `change` affects the claim called `name`. One event can change several claims.
fn concerns(change: &Change, name: &ClaimName) -> bool {
    match change {
        Change::Claim { before, after, .. } => {
            before.iter().chain(after).any(|row| row.name == *name)
        }
        Change::PortBlocks(change) => change.name == *name,
        _ => false,
    }
}

/// Returns the claim's port blocks, or none if the claim does not have this address.
fn blocks_of(claim: Option<&Claim>, address: IpAddr) -> Vec<PortBlock> {
    let claim = claim.filter(|claim| claim.addresses.contains(&address));
    let egress = claim.and_then(|claim| claim.egress.as_ref());
    egress.map_or_else(Vec::new, |egress| egress.blocks.clone())
}

/// Collects the periods during which each node had a block of an egress claim's source ports. The
/// caller adds the claim's states one by one, from the newest to the oldest.
#[derive(Default)]
struct Tenures {
    all: Vec<Tenure>,
    /// Lets `extend_back` continue a block's entry in `all`. The keys are the port blocks of the
    /// claim's oldest state added so far, and the values are indexes into `all`.
    earliest: BTreeMap<(NodeId, PortRange), usize>,
}

impl Tenures {
    /// Records that the claim had `blocks` from `from_wall_ms` to `until_wall_ms`. Calls go back in
    /// time, so this period must end where the period of the previous call begins.
    fn extend_back(&mut self, blocks: &[PortBlock], from_wall_ms: u64, until_wall_ms: u64) {
        let later = std::mem::take(&mut self.earliest);
        for block in blocks.iter().filter(|block| block.is_held()) {
            let key = (block.node, block.ports);
            let place = later.get(&key).copied().unwrap_or_else(|| {
                self.all.push(Tenure {
                    node: block.node,
                    ports: block.ports,
                    from_wall_ms,
                    until_wall_ms,
                });
                self.all.len() - 1
            });
            self.all[place].from_wall_ms = from_wall_ms;
            self.earliest.insert(key, place);
        }
    }
}
