//! Reads from the history which node had which block of an egress claim's source ports, and when.

use super::AdminService;
use crate::names;
use berth_domain::id::{ClaimName, NodeId, Revision};
use berth_domain::row::{Change, Claim, PortRange};
use berth_proto::v1;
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
                .filter(|holding| holding.kind == "claim");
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

    /// Returns the port blocks that nodes had for the sighting's address, around the time at which
    /// it was seen.
    pub fn near<'a>(&'a self, sighting: &Sighting) -> impl Iterator<Item = &'a HeldBlock> {
        let blocks = self.0.get(&sighting.address).into_iter().flatten();
        blocks.filter(|block| sighting.is_near(&block.holding))
    }
}

/// Returns which nodes had which port blocks of an egress claim during `period`.
///
/// Replays the claim's history events from the start of the period. Each event includes the claim's
/// previous state, so earlier events need not be read.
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
    let read = service.read_ledger(true, move |ledger| {
        (ledger.claim_named(&name).cloned(), ledger.revision())
    });
    let (current, revision) = read.await?;
    let mut all = Vec::new();
    let mut since_ms = 0;
    loop {
        let page = service
            .backend
            .reads
            .history()
            .list(query.clone(), revision)
            .await?;
        for group in &page.groups {
            for change in &group.changes {
                if let Change::Claim { before, .. } = change {
                    update_tenures(&mut all, before.as_deref(), address, since_ms);
                }
            }
            since_ms = group.wall_time_ms;
            if since_ms > until_wall_ms {
                return Ok(all);
            }
        }
        match page.groups.last().filter(|_| page.more) {
            Some(last) => query.after = last.revision,
            None => break,
        }
    }
    update_tenures(&mut all, current.as_deref(), address, since_ms);
    Ok(all)
}

/// Updates the periods in `all`, given that the claim has been in the state `claim` since
/// `since_ms`. Ends the period of each port block that is gone, and starts a period for each new
/// one.
fn update_tenures(all: &mut Vec<Tenure>, claim: Option<&Claim>, address: IpAddr, since_ms: u64) {
    let claim = claim.filter(|claim| claim.addresses.contains(&address));
    let blocks = claim
        .iter()
        .flat_map(|claim| &claim.egress)
        .flat_map(|egress| &egress.blocks);
    let mut held = Vec::from_iter(blocks.filter(|block| block.is_held()));
    for tenure in all.iter_mut().filter(|tenure| tenure.until_wall_ms == 0) {
        match held
            .iter()
            .position(|block| block.node == tenure.node && block.ports == tenure.ports)
        {
            Some(place) => {
                held.remove(place);
            }
            None => tenure.until_wall_ms = since_ms,
        }
    }
    all.extend(held.into_iter().map(|block| Tenure {
        node: block.node,
        ports: block.ports,
        from_wall_ms: since_ms,
        until_wall_ms: 0,
    }));
}
