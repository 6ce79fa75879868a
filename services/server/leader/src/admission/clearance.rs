//! Clears the way for a command that names addresses: lent ones come back, and warm ones and its own cooling ones are reclaimed.
//!
//! The command is first tried on a copy of the ledger, so one that is refused anyway takes nothing from any node.

use super::{AdmissionGate, Requester, return_of};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::apply::{SETTLE_MS, settled_at_ms};
use berth_domain::command::{Command, Header, NoteForeign, Proposal, Reclaim};
use berth_domain::outcome::Answer;
use berth_domain::row::{AddressState, NO_NODE, Phase};
use berthd_allocator::cloud::LastAudit;
use berthd_allocator::cloud::compare::unknown_addresses;
use berthd_replica::failure::Failure;
use berthd_replica::request;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// What a command waits for before its addresses can be reclaimed.
#[derive(Debug, Default)]
pub struct Clearance {
    /// Addresses that agents must return.
    lent: Vec<IpAddr>,
    /// How long the last sandbox of a cooling address may still have its link.
    settle_ms: u64,
}

impl Clearance {
    /// Frees an address in a copy of the ledger, if it may be taken back. Returns the command that does so in the real one.
    pub fn clear(
        &mut self,
        copy: &mut Ledger,
        address: IpAddr,
        own_cooling: &BTreeSet<IpAddr>,
        cause: &Proposal,
    ) -> Option<Reclaim> {
        if let Some(returned) = return_of(copy, address) {
            try_on(copy, step_of(cause, returned), 0)?.result.ok()?;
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
        // This is refused for a warm address on an ENI, which a claim takes where it is.
        let answer = try_on(
            copy,
            step_of(cause, Command::Reclaim(reclaim.clone())),
            wait_ms,
        )?;
        answer.result.is_ok().then_some(reclaim)
    }
}

impl AdmissionGate {
    /// Waits for the old links to go. Fails until the agents have returned what they were lent, so the caller asks again.
    pub async fn await_clearance(&self, clearance: Clearance) -> Result<(), Failure> {
        self.recall_addresses(clearance.lent).await?;
        let wait_ms = clearance.settle_ms + super::own_address::ROUNDING_MS;
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        Ok(())
    }

    /// Proposes any command, after clearing the addresses that it names.
    pub(super) async fn propose_cleared(
        &self,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        let addresses = named(&proposal.command).to_vec();
        let Some(mut copy) = self.copy_if_in_the_way(addresses.clone()).await? else {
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
            .map(|reclaim| step_of(&proposal, Command::Reclaim(reclaim)))
            .collect();
        for note in self.unknown_among(&copy, &addresses).await {
            let step = step_of(&proposal, Command::NoteForeign(note));
            try_on(&mut copy, step.clone(), 0);
            reclaims.push(step);
        }
        let cleared = copy.revision();
        // Without a new revision it is refused, or the repeat of an earlier request.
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

    /// The notes that free those addresses which are withheld on detached ENIs for a lost claim. Whoever names one makes that claim again.
    async fn unknown_among(&self, ledger: &Ledger, addresses: &[IpAddr]) -> Vec<NoteForeign> {
        if !addresses.iter().any(|at| may_be_unknown(ledger, *at)) {
            return Vec::new();
        }
        let Ok(Ok(Some((mut audit, _)))) = self.dispatcher.router.ask(LastAudit).await else {
            return Vec::new();
        };
        audit.unowned.clear();
        let unknown = unknown_addresses(ledger, &audit);
        let free = |at: &IpAddr| {
            unknown.get(at).filter(|eni| eni.attachment.is_none())?;
            Some(NoteForeign {
                vswitch: ledger.vswitch_containing(*at)?.id,
                come: Vec::new(),
                gone: vec![*at],
            })
        };
        addresses.iter().filter_map(free).collect()
    }

    /// A copy of the ledger, if one of these addresses is warm, cools, or may be withheld for a lost claim.
    async fn copy_if_in_the_way(
        &self,
        addresses: Vec<IpAddr>,
    ) -> Result<Option<Box<Ledger>>, Failure> {
        if addresses.is_empty() {
            return Ok(None);
        }
        let look = move |ledger: &Ledger| {
            let is_in_the_way = |at: &IpAddr| {
                let phase = Phase::of(ledger.address_state(*at).as_ref());
                matches!(phase, Phase::Idle | Phase::Cooling) || may_be_unknown(ledger, *at)
            };
            addresses
                .iter()
                .any(is_in_the_way)
                .then(|| Box::new(ledger.clone()))
        };
        self.reads.read(look).await
    }
}

fn may_be_unknown(ledger: &Ledger, address: IpAddr) -> bool {
    ledger.last_loss().is_some() && ledger.address_state(address) == Some(AddressState::Foreign)
}

/// The addresses that a command asks for.
pub(super) fn named(command: &Command) -> &[IpAddr] {
    match command {
        Command::CreateClaim(create) | Command::CreateClaimForAdd(create) => &create.addresses,
        Command::MoveClaim(moved) => &moved.addresses,
        Command::SetClaimTemplate(set) => &set.addresses,
        Command::Adopt(adopt) => &adopt.addresses,
        _ => &[],
    }
}

fn requester(ledger: &Ledger, command: &Command) -> Option<Requester> {
    Some(match command {
        Command::CreateClaim(create) | Command::CreateClaimForAdd(create) => {
            match create.name.template() {
                Some(name) => Requester::Template(ledger.claim_template(&name)?.clone()),
                None => Requester::Claim(create.name.clone()),
            }
        }
        Command::MoveClaim(moved) => Requester::Claim(ledger.claim(moved.claim)?.name.clone()),
        Command::SetClaimTemplate(set) => Requester::Template(set.template.clone().into()),
        _ => return None,
    })
}

/// A command on behalf of a request, without its id.
fn step_of(cause: &Proposal, command: Command) -> Proposal {
    request::proposal(&cause.principal, cause.trace_id, None, command)
}

fn try_on(copy: &mut Ledger, proposal: Proposal, after_ms: u64) -> Option<Answer> {
    let header = Header {
        ledger_time_ms: copy.ledger_time_ms() + after_ms,
        wall_time_ms: copy.wall_time_ms(),
    };
    copy.apply(&header, vec![proposal]).answers.pop()
}
