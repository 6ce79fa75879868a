//! Lends warm (pre-allocated) addresses to a node's agent, so that it can start pods while no
//! leader is reachable. Also takes such addresses back, and records the allocations that the agent
//! made from them.

use super::NodeSessions;
use super::report::registered;
use berth_domain::Ledger;
use berth_domain::command::{Bind, BindClaim, BindLent, Command, Lend, Proposal};
use berth_domain::id::*;
use berth_domain::lending::{self, LentSet, PodsNeedingLeader};
use berth_domain::outcome::{Outcome, Refusal};
use berth_domain::row::{AddressState, Allocation};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Carrier};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The addresses lent to an agent, and the data it needs to assign them to pods while no leader is
/// reachable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lent {
    /// The sets of addresses that the agent may assign to pods.
    pub sets: Vec<LentSet>,
    /// Details of the ENIs that carry the lent addresses.
    pub carriers: BTreeMap<EniId, Carrier>,
    /// Identifies the pods that must not get a lent address, and have to wait for a leader.
    pub reserved: Arc<PodsNeedingLeader>,
    /// The Kubernetes clusters in which a pod's annotations can request a static address.
    pub annotated: Vec<ClusterName>,
}

/// An allocation that an agent made on its own from a lent address, while no leader was reachable.
#[derive(Clone, Debug)]
pub struct GivenBind {
    /// The ADD request that the agent received from the CNI plugin.
    pub request: Allocate,
    /// The addresses that the agent assigned to the sandbox, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The time of the assignment by the node's wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

/// The node, vSwitch and ENI that an address reported by an agent belongs to.
struct Place {
    node: NodeId,
    vswitch: VSwitchId,
    eni: Option<EniId>,
}

/// Caches which pods must not get an address that is lent to an agent. There is one entry for each
/// set of vSwitches, and all entries are dropped when the ledger changes.
///
/// Every session renewal needs this data, and computing it each time would slow down the raft
/// thread.
#[derive(Default)]
pub(crate) struct ReservedCache(Mutex<(Revision, ByVSwitches)>);

type ByVSwitches = BTreeMap<BTreeSet<VSwitchId>, Arc<PodsNeedingLeader>>;

impl ReservedCache {
    fn get(&self, ledger: &Ledger, vswitches: BTreeSet<VSwitchId>) -> Arc<PodsNeedingLeader> {
        let (revision, known) = &mut *self.0.lock();
        if *revision != ledger.revision() {
            known.clear();
            *revision = ledger.revision();
        }
        let entry = known.entry(vswitches);
        Arc::clone(
            entry.or_insert_with_key(|lent| Arc::new(lending::pods_needing_leader(ledger, lent))),
        )
    }
}

// === impl Lent ===

impl Lent {
    /// Reads from the ledger which addresses are lent to the node. The caller must fill in
    /// `annotated`, which comes from the operator's reports rather than the ledger.
    pub(super) fn of(ledger: &Ledger, node: NodeId, cache: &ReservedCache) -> Self {
        // Another machine that had this node's name may still be running, and its agent may have
        // given the lent addresses to pods. So list none, which keeps the current machine from
        // using or returning them.
        if ledger.displaced_allocations(node).next().is_some() {
            return Self::default();
        }
        let sets = lending::lent_sets_of_node(ledger, node);
        let vswitches = sets.iter().map(|set| set.vswitch.id).collect();
        // If no addresses are lent, the agent does not need the list of pods that must not get one.
        let reserved = if sets.is_empty() {
            Arc::default()
        } else {
            cache.get(ledger, vswitches)
        };
        let pool = ledger
            .node(node)
            .and_then(|row| ledger.node_pool(row.pool?));
        let carrier = |eni: &EniId| {
            Some((
                eni.clone(),
                Carrier::find(eni, ledger.enis_of(node), pool?)?,
            ))
        };
        Self {
            carriers: sets
                .iter()
                .filter_map(|set| carrier(set.eni.as_ref()?))
                .collect(),
            sets,
            reserved,
            annotated: Vec::new(),
        }
    }
}

impl NodeSessions {
    /// Marks the lent addresses that the agent must give back. Either a request needs them, or the
    /// audit has found that something else already uses them.
    pub(super) fn mark_recalled(&self, node: &NodeName, lent: &mut Lent) {
        let named = self.sessions.recalled_addresses();
        for set in &mut lent.sets {
            set.is_wanted_back |= set.addresses.iter().any(|at| named.contains(at));
            set.is_wanted_back |= self.sessions.is_recalled(node, set.vswitch.id);
            set.is_wanted_back |= self.auditor.state().blocks_any(&set.addresses);
        }
    }

    /// Takes back addresses that were lent to the agent at revision `seen`. If this fails, the
    /// agent returns them again with its next renewal.
    pub(super) async fn take_returned(
        &self,
        node: NodeName,
        session: SessionEpoch,
        addresses: Vec<IpAddr>,
        seen: Revision,
    ) -> Result<(), Failure> {
        let node = self
            .reads
            .read(move |ledger| registered(ledger, &node, None))
            .await??;
        self.auditor
            .withhold_returned(node, &addresses, seen)
            .await?;
        let lend = Lend {
            node,
            session,
            addresses,
            returned: Some(seen),
        };
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/node").expect("plain");
        let answer = self
            .admission
            .propose(proposal(&principal, None, "", Command::Lend(lend)));
        answer.await?.result?;
        Ok(())
    }

    /// Records in the ledger an ADD that an agent handled on its own while no leader was reachable.
    pub async fn report_bind(
        &self,
        given: GivenBind,
    ) -> Result<(Arc<Allocation>, Revision), Failure> {
        self.reads.require_leader()?;
        let name = given.request.node.clone();
        let addresses = given.addresses.clone();
        let found = self.reads.read(move |ledger| {
            let node = registered(ledger, &name, None)?;
            place(ledger, node, &addresses)
        });
        let Place { node, vswitch, eni } = found.await??;
        let parameters = given.request.parameters();
        let Allocate {
            principal,
            trace_id,
            key,
            pod,
            boot,
            invoked_at_ms,
            session,
            ..
        } = given.request;
        let bind = Bind {
            key: key.into(),
            node,
            boot,
            invoked_at_ms,
            pod,
            vswitch,
            eni,
            addresses: given.addresses,
            claim: BindClaim::None,
            parameters,
            session,
            owners: None,
            machine: None,
        };
        let lent = BindLent {
            bind,
            given_wall_ms: Some(given.wall_ms),
        };
        let moment = UNIX_EPOCH + Duration::from_millis(given.wall_ms.min(WALL_MS_MAX));
        let moment = humantime::format_rfc3339_seconds(moment);
        let reason =
            format!("given by the node's agent at {moment}, while no leader was reachable");
        let command = Command::BindLent(lent);
        let answer = self
            .admission
            .propose(proposal(&principal, trace_id, &reason, command))
            .await?;
        match answer.result? {
            Outcome::Bound { allocation, .. } => Ok((allocation, answer.revision)),
            _ => Err(Failure::Unavailable {
                reason: "the ledger returned an unexpected result for an address assignment; this is a bug, please report it".into(),
            }),
        }
    }
}

/// The latest time that we format from an agent's report: the start of the year 9999. RFC 3339
/// cannot represent times after that year, and no real clock shows them.
const WALL_MS_MAX: u64 = 253_370_764_800_000;

fn proposal(
    principal: &Principal,
    trace_id: Option<[u8; 16]>,
    reason: &str,
    command: Command,
) -> Proposal {
    let proposal = berthd_replica::request::proposal(principal, trace_id, None, command);
    Proposal {
        reason: Reason::new(reason).unwrap_or(proposal.reason.clone()),
        ..proposal
    }
}

/// Finds the vSwitch and ENI of the first address. The ledger later checks that the other addresses
/// match.
fn place(ledger: &Ledger, node: NodeId, addresses: &[IpAddr]) -> Result<Place, Failure> {
    let missing = || Refusal::Invalid {
        field: "addresses",
        reason: "must belong to a vSwitch".into(),
    };
    let first = *addresses.first().ok_or_else(missing)?;
    let vswitch = ledger.vswitch_containing(first).ok_or_else(missing)?.id;
    let eni = match ledger.address_state(first) {
        Some(AddressState::Lent { eni, .. }) => eni,
        // The agent has reported this allocation before, so take the ENI from the stored
        // allocation.
        Some(AddressState::Bound { key, .. }) => {
            ledger.allocation(&key).and_then(|row| row.eni.clone())
        }
        _ => None,
    };
    Ok(Place { node, vswitch, eni })
}
