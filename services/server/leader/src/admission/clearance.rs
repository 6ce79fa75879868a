//! Frees the specific addresses that a command asks for, before the command is proposed. There are
//! three cases:
//! - If an address is lent to an agent, the agent is asked to return it.
//! - If a node has pre-allocated an address (it is "warm"), the address is taken from that node.
//! - If the requester itself released an address recently, the delay before reuse (the cooling
//!   period) is cut short.
//!
//! The command is first tried on a copy of the ledger. This way, no node loses an address for a
//! command that would be refused anyway.

use super::{AdmissionGate, Requester, return_command};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::apply::{SETTLE_MS, settled_at_ms};
use berth_domain::command::{Command, Header, NoteForeign, Proposal, Reclaim};
use berth_domain::id::NodeIdentity;
use berth_domain::outcome::Answer;
use berth_domain::row::{AddressState, NO_NODE, Phase};
use berthd_allocator::cloud::LastAudit;
use berthd_allocator::cloud::compare::unknown_addresses;
use berthd_replica::failure::Failure;
use berthd_replica::request;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Lists what a command must wait for before the addresses that it asks for can be reclaimed.
#[derive(Debug, Default)]
pub struct Clearance {
    /// The addresses that are lent to agents, which must return them first.
    lent: Vec<IpAddr>,
    /// How long to wait to be sure that the addresses' previous sandboxes have lost their network
    /// interfaces.
    settle_ms: u64,
}

impl Clearance {
    /// Frees `address` in a copy of the ledger if it can be reclaimed, and records any wait that
    /// this requires. Returns the `Reclaim` command that frees it in the real ledger, or `None` if
    /// it cannot be reclaimed.
    pub fn clear(
        &mut self,
        copy: &mut Ledger,
        address: IpAddr,
        own_cooling: &BTreeSet<IpAddr>,
        cause: &Proposal,
    ) -> Option<Reclaim> {
        if let Some(returned) = return_command(copy, address) {
            try_on(copy, proposal_on_behalf_of(cause, returned), 0)?
                .result
                .ok()?;
            self.lent.push(address);
        }
        let (node, wait_ms) = match copy.address_state(address)? {
            AddressState::Idle { node, .. } => (node, 0),
            AddressState::Cooling { .. } if own_cooling.contains(&address) => {
                let wait_ms = settled_at_ms(copy, address)?.saturating_sub(copy.ledger_time_ms());
                (NO_NODE, wait_ms.min(SETTLE_MS))
            }
            _ => return None,
        };
        self.settle_ms += wait_ms;
        let reclaim = Reclaim {
            vswitch: copy.vswitch_containing(address)?.id,
            node,
            addresses: vec![address],
        };
        // Try the reclaim on the copy of the ledger. It is refused if the address is pre-allocated
        // on an ENI. Such an address needs no reclaim, because a claim can take it over while it
        // stays on the ENI.
        let answer = try_on(
            copy,
            proposal_on_behalf_of(cause, Command::Reclaim(reclaim.clone())),
            wait_ms,
        )?;
        answer.result.is_ok().then_some(reclaim)
    }
}

impl AdmissionGate {
    /// Recalls the addresses that are lent to agents, and then waits until the previous sandboxes'
    /// interfaces are gone. Fails as long as an agent has not returned its address, so that the
    /// caller retries.
    pub async fn await_clearance(&self, clearance: Clearance) -> Result<(), Failure> {
        self.recall_addresses(clearance.lent).await?;
        let wait_ms = clearance.settle_ms + super::own_address::ROUNDING_MS;
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        Ok(())
    }

    /// Proposes a command. If the command asks for specific addresses that can be reclaimed, frees
    /// them first.
    pub(super) async fn propose_cleared(
        &self,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        let addresses = requested_addresses(&proposal.command).to_vec();
        let Some(mut copy) = self
            .copy_ledger_if_reclaim_needed(addresses.clone())
            .await?
        else {
            return self.dispatcher.propose(proposal, timeout_ms).await;
        };
        let revision = copy.revision();
        let ranges: Vec<_> = addresses
            .iter()
            .map(|at| AddressRange {
                first: *at,
                last: *at,
            })
            .collect();
        let own_cooling = match requester(&copy, &proposal.command) {
            Some(requester) => self.own_cooling(&requester, &ranges).await?,
            None => BTreeSet::new(),
        };
        let mut clearance = Clearance::default();
        let mut reclaims: Vec<_> = addresses
            .iter()
            .filter_map(|at| clearance.clear(&mut copy, *at, &own_cooling, &proposal))
            .map(|reclaim| proposal_on_behalf_of(&proposal, Command::Reclaim(reclaim)))
            .collect();
        for note in self.unblock_commands(&copy, &addresses).await {
            let step = proposal_on_behalf_of(&proposal, Command::NoteForeign(note));
            try_on(&mut copy, step.clone(), 0);
            reclaims.push(step);
        }
        let cleared = copy.revision();
        // If the command changed nothing in the copy of the ledger, it was either refused or is a
        // retry of an earlier request. Return that result without reclaiming anything.
        if let Some(answer) =
            try_on(&mut copy, proposal.clone(), 0).filter(|answer| answer.revision == cleared)
        {
            return Ok(Answer { revision, ..answer });
        }
        drop(copy);
        self.await_clearance(clearance).await?;
        self.dispatcher
            .propose_behind(reclaims, proposal, timeout_ms)
            .await
    }

    /// Returns the commands that unblock addresses whose claim was lost with the servers' data.
    ///
    /// After such a loss, an address can still be assigned to an ENI although the ledger has no
    /// claim for it. Berth blocks these addresses. If one of them is in `addresses`, the caller is
    /// re-creating the lost claim and may have the address. If the ENI is attached, its node must
    /// have reported, because a pod there might otherwise be using the address.
    async fn unblock_commands(&self, ledger: &Ledger, addresses: &[IpAddr]) -> Vec<NoteForeign> {
        if !addresses
            .iter()
            .any(|at| may_belong_to_lost_claim(ledger, *at))
        {
            return Vec::new();
        }
        let Ok(Ok(Some((mut audit, _)))) = self.dispatcher.router.ask(LastAudit).await else {
            return Vec::new();
        };
        audit.unowned.clear();
        let unknown = unknown_addresses(ledger, &audit);
        let has_reported = |instance: &str| {
            let node = NodeIdentity::new(instance).ok();
            let node = node.and_then(|identity| ledger.node_identified(&identity));
            node.is_some_and(|node| ledger.has_reported(node.id))
        };
        let free = |at: &IpAddr| {
            let on = unknown.get(at)?.attachment.as_ref();
            if on.is_some_and(|on| !has_reported(on.instance.as_str())) {
                return None;
            }
            Some(NoteForeign {
                vswitch: ledger.vswitch_containing(*at)?.id,
                come: Vec::new(),
                gone: vec![*at],
            })
        };
        addresses.iter().filter_map(free).collect()
    }

    /// Returns a copy of the ledger if any of the addresses may have to be reclaimed first, and
    /// `None` otherwise. That is the case for an address that:
    /// - a node has pre-allocated,
    /// - was released too recently to be reused, or
    /// - may be blocked because its claim was lost with the servers' data.
    async fn copy_ledger_if_reclaim_needed(
        &self,
        addresses: Vec<IpAddr>,
    ) -> Result<Option<Box<Ledger>>, Failure> {
        if addresses.is_empty() {
            return Ok(None);
        }
        let query = move |ledger: &Ledger| {
            let needs_reclaim = |at: &IpAddr| {
                let phase = Phase::of(ledger.address_state(*at).as_ref());
                matches!(phase, Phase::Idle | Phase::Cooling)
                    || may_belong_to_lost_claim(ledger, *at)
            };
            addresses
                .iter()
                .any(needs_reclaim)
                .then(|| Box::new(ledger.clone()))
        };
        self.reads.read(query).await
    }
}

fn may_belong_to_lost_claim(ledger: &Ledger, address: IpAddr) -> bool {
    ledger.last_loss().is_some() && ledger.address_state(address) == Some(AddressState::Foreign)
}

/// Returns the specific addresses that a command asks for. The slice is empty for most kinds of
/// command.
pub(super) fn requested_addresses(command: &Command) -> &[IpAddr] {
    match command {
        Command::CreateClaim(create)
        | Command::CreateClaimForAdd(create)
        | Command::CreateProvisionalClaim(create) => &create.addresses,
        Command::MoveClaim(moved) => &moved.addresses,
        Command::SetNextAddress(set) => set.next.as_ref().map_or(&[], |next| &next.addresses),
        Command::SetClaimTemplate(set) => &set.addresses,
        Command::Adopt(adopt) => &adopt.addresses,
        _ => &[],
    }
}

fn requester(ledger: &Ledger, command: &Command) -> Option<Requester> {
    Some(match command {
        Command::CreateClaim(create)
        | Command::CreateClaimForAdd(create)
        | Command::CreateProvisionalClaim(create) => match create.name.template() {
            Some(name) => Requester::Template(ledger.claim_template(&name)?.clone()),
            None => Requester::Claim(create.name.clone()),
        },
        Command::MoveClaim(moved) => Requester::Claim(ledger.claim(moved.claim)?.name.clone()),
        Command::SetNextAddress(set) => Requester::Claim(ledger.claim(set.claim)?.name.clone()),
        Command::SetClaimTemplate(set) => Requester::Template(set.template.clone().into()),
        _ => return None,
    })
}

/// Wraps `command` in a proposal with the same principal and trace ID as `cause`, but without its
/// request ID.
fn proposal_on_behalf_of(cause: &Proposal, command: Command) -> Proposal {
    request::proposal(&cause.principal, cause.trace_id, None, command)
}

fn try_on(copy: &mut Ledger, proposal: Proposal, after_ms: u64) -> Option<Answer> {
    let header = Header {
        ledger_time_ms: copy.ledger_time_ms() + after_ms,
        wall_time_ms: copy.wall_time_ms(),
    };
    copy.apply(&header, vec![proposal]).answers.pop()
}
