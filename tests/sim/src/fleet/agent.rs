//! A machine's agent: keeps its session, and has the kernel silence static addresses when nobody confirms it.

use super::lent::{Hand, is_unheard};
use super::{Fleet, Purpose, SandboxId, Stage, Wish};
use crate::answer::Answer;
use crate::call::Body;
use crate::make;
use crate::oracle::Oracle;
use crate::world::Violation;
use berth_domain::id::{AttachmentKey, Revision, SessionEpoch};
use berth_domain::row::{Allocation, UNKNOWN_PARAMETERS};
use berth_testkit_core::random::Random;
use berthd_allocator::sessions::Former;
use berthd_leader::registration::Opening;
use berthd_leader::sessions::{Opened, Renewal};
use std::collections::BTreeSet;

/// How long an agent waits for an answer, whatever the sessions' lifetime, as the real one does.
const PATIENCE_MS: u64 = 5_000;
/// After an answer that did not help.
const AGAIN_MOMENTS: u64 = 5;

/// What it knows, in one boot.
#[derive(Clone, Debug, Default)]
pub struct Agent {
    session: Option<SessionEpoch>,
    /// It has had a session in this boot, and fences since.
    fences: bool,
    /// When the last call that was confirmed was sent, in moments.
    confirmed_at: u64,
    /// The binds that it was told of when the session was opened.
    told: BTreeSet<(AttachmentKey, u64)>,
    /// All that it was told of at this revision is fenced; 0 = it is to ask.
    fenced: Revision,
    /// And it has said so.
    has_said: bool,
    is_asking: bool,
    next_at: u64,
    /// What it was lent.
    pub(super) hand: Hand,
}

// === impl Agent ===

impl Agent {
    /// Its session, as far as it knows.
    pub fn session(&self) -> Option<SessionEpoch> {
        self.session
    }
}

// === impl Fleet ===

impl Fleet {
    /// Whether every agent, if there are any, has a session and has said that it fences.
    pub fn agents_are_ready(&self) -> bool {
        let is_ready = |agent: &Agent| agent.session.is_some() && agent.has_said;
        self.sessions.is_none() || self.machines.iter().all(|machine| is_ready(&machine.agent))
    }

    /// The kernels' timers, and what agents send.
    pub(super) fn agents_moment(&mut self, wishes: &mut Vec<Wish>) {
        if self.sessions.is_none() {
            return;
        }
        for machine in 0..self.machines.len() {
            if self.is_silent(machine) {
                self.set_silent(machine, true);
            }
            self.tell_given(machine, wishes);
            let agent = &self.machines[machine].agent;
            if agent.is_asking || self.now < agent.next_at || !self.machines[machine].is_registered
            {
                continue;
            }
            let body = match agent.session.filter(|_| agent.has_said) {
                Some(epoch) => self.renewal(machine, epoch),
                None => self.opening(machine),
            };
            self.machines[machine].agent.is_asking = true;
            wishes.push(Wish {
                body,
                node: machine,
                moments: PATIENCE_MS / self.moment_ms,
                purpose: Purpose::Agent {
                    machine,
                    sent: self.now,
                },
            });
        }
    }

    /// Whether the leases of the machine's static addresses have expired.
    pub fn is_silent(&self, machine: usize) -> bool {
        !self.has_overlay && self.has_lapsed(machine)
    }

    /// Whether nobody has confirmed the machine's session for as long as a lease lasts.
    pub fn has_lapsed(&self, machine: usize) -> bool {
        let agent = &self.machines[machine].agent;
        let waited_ms = (self.now - agent.confirmed_at) * self.moment_ms;
        let is_over = |times: berthd_allocator::sessions::Times| waited_ms >= times.fence_after_ms;
        agent.fences && (agent.session.is_none() || self.sessions.is_some_and(is_over))
    }

    /// What came of an agent's call that was sent at that moment.
    pub fn agent_told(
        &mut self,
        (machine, sent): (usize, u64),
        answer: Option<&Answer>,
        oracle: &Oracle,
        random: &mut Random,
    ) -> (Vec<Wish>, Option<Violation>) {
        let (now, quarter_ms) = (self.now, self.sessions.map_or(0, |times| times.ttl_ms / 4));
        let mut wishes = Vec::new();
        let agent = &mut self.machines[machine].agent;
        agent.is_asking = false;
        agent.hand.is_alone = is_unheard(answer);
        agent.next_at = now + AGAIN_MOMENTS;
        let confirmed = match answer {
            Some(Answer::Opened(Ok(opened))) => {
                agent.opened(opened);
                Some(opened.epoch)
            }
            Some(Answer::Renewed(Ok(renewed))) => {
                if renewed.open_again {
                    (agent.fenced, agent.has_said) = (Revision(0), false);
                }
                agent.session
            }
            Some(Answer::Renewed(Err(_))) => {
                agent.session = None;
                None
            }
            _ => None,
        };
        let Some(epoch) = confirmed else {
            return (wishes, None);
        };
        agent.confirmed_at = agent.confirmed_at.max(sent);
        if agent.has_said {
            agent.next_at = now.max(sent + quarter_ms / self.moment_ms);
        }
        match answer {
            Some(Answer::Opened(Ok(opened))) => self.lent(machine, &opened.lent, opened.revision),
            Some(Answer::Renewed(Ok(renewed))) => {
                self.lent(machine, &renewed.lent, renewed.revision);
                self.block(machine, &renewed.block);
            }
            _ => {}
        }
        if let Some(Answer::Opened(Ok(opened))) = answer {
            let opened_at_ms = sent * self.moment_ms + 1;
            self.machines[machine].former = Former::Boot(self.boot_id(machine), opened_at_ms);
            self.block(machine, &opened.block);
            self.take_generations(opened);
            self.give_up_lost(machine, opened.revision, random, &mut wishes);
        }
        if self.has_lapsed(machine) {
            return (wishes, None);
        }
        if !self.has_overlay {
            self.set_silent(machine, false);
        }
        let found = oracle.lives_on(machine, epoch).err();
        (wishes, found.or_else(|| self.doubled_on(machine)))
    }

    /// A sandbox has its addresses: they are fenced, and an agent vouches only for what its own session brought.
    pub(super) fn fence(&mut self, id: SandboxId, random: &mut Random, wishes: &mut Vec<Wish>) {
        let Some(sandbox) = self.sandboxes.get(&id).filter(|s| s.is_claimed) else {
            return;
        };
        let agent = &self.machines[sandbox.node].agent;
        let is_told = agent
            .told
            .contains(&(sandbox.key.clone(), sandbox.generation));
        let is_own = sandbox.session == agent.session || is_told;
        let is_silent = self.is_silent(sandbox.node);
        if agent.session.is_some() && !is_own {
            self.kill(id, true, random, wishes);
        } else if let Some(sandbox) = self.sandboxes.get_mut(&id) {
            sandbox.is_silent = is_silent;
        }
    }

    /// A restored cluster has other numbers for the sandboxes that it learnt of from the report.
    fn take_generations(&mut self, opened: &Opened) {
        for row in listed(opened).filter(|row| row.parameters == UNKNOWN_PARAMETERS) {
            let sandbox = self
                .by_key
                .get(&*row.key)
                .and_then(|id| self.sandboxes.get_mut(id));
            if let Some(sandbox) = sandbox.filter(|s| s.invoked_at_ms == row.invoked_at_ms) {
                sandbox.generation = row.generation.0;
            }
        }
    }

    /// What was bound on the machine, and is not any more, went to others while it was silent.
    fn give_up_lost(
        &mut self,
        machine: usize,
        revision: Revision,
        random: &mut Random,
        wishes: &mut Vec<Wish>,
    ) {
        let told = &self.machines[machine].agent.told;
        let here = self.sandboxes.values();
        let here = here.filter(|s| s.node == machine && s.is_claimed && s.uses_or_would(self.now));
        let lost = here.filter(|s| {
            s.generation <= revision.0 && !told.contains(&(s.key.clone(), s.generation))
        });
        let lost: Vec<(SandboxId, Stage)> = lost.map(|s| (s.id, s.stage)).collect();
        for (id, stage) in lost {
            if stage == Stage::Live {
                self.kill(id, true, random, wishes);
            } else if let Some(sandbox) = self.sandboxes.get_mut(&id) {
                sandbox.link_until = Some(self.now);
            }
        }
    }

    fn set_silent(&mut self, machine: usize, is_silent: bool) {
        for sandbox in self.sandboxes.values_mut() {
            if sandbox.node == machine && sandbox.is_claimed {
                sandbox.is_silent = is_silent;
            }
        }
    }

    fn doubled_on(&self, machine: usize) -> Option<Violation> {
        let here = self.sandboxes.values();
        let mut here = here.filter(|s| s.node == machine && s.is_claimed && s.uses(self.now));
        here.find_map(|sandbox| self.doubled(sandbox.id))
    }

    fn opening(&mut self, machine: usize) -> Body {
        self.machines[machine].agent.hand.says();
        Body::Open(Box::new(Opening {
            principal: make::principal("local"),
            certificate: None,
            trace_id: None,
            node: make::node_name(machine),
            identity: Some(self.identity(machine)),
            boot: self.boot_id(machine),
            fences: true,
            fenced: self.machines[machine].agent.fenced,
            machine: None,
            former: self.machines[machine].former.clone(),
            secondary_only: false,
            can_report: false,
            is_ahead: false,
            saved_registration: None,
            long_lease: false,
        }))
    }

    /// With the sandboxes that are gone, as the machine sees it.
    fn renewal(&mut self, machine: usize, epoch: SessionEpoch) -> Body {
        let (returned, returned_at) = self.machines[machine].agent.hand.says();
        let boot = self.boot_id(machine);
        // Written down before it is sent: the next boot of the machine knows it.
        let sent_at_ms = self.now * self.moment_ms + 1;
        self.machines[machine].former = Former::Boot(boot.clone(), sent_at_ms);
        let here = self.sandboxes.values();
        let gone = here.filter(|s| s.node == machine && s.boot == boot && s.stage == Stage::Gone);
        let gone = gone.filter(|s| !s.uses_or_would(self.now) && s.generation > 0);
        Body::Renew(Box::new(Renewal {
            node: make::node_name(machine),
            boot: boot.clone(),
            epoch,
            absent: gone
                .map(|s| (s.key.clone(), berth_domain::id::Generation(s.generation)))
                .collect(),
            open: None,
            living: Default::default(),
            returned,
            returned_at,
            sent_at_ms,
            endpoint: self.endpoint(machine),
            fences: self.fence_report(machine).into(),
        }))
    }
}

impl Agent {
    /// First it hears of everything and fences it, then it says so.
    fn opened(&mut self, opened: &Opened) {
        let told = listed(opened).map(|row| ((*row.key).clone(), row.generation.0));
        self.told = told.collect();
        self.session = Some(opened.epoch);
        self.fences = true;
        self.has_said = self.fenced != Revision(0);
        if !self.has_said {
            self.fenced = opened.revision;
        }
    }
}

fn listed(opened: &Opened) -> impl Iterator<Item = Allocation> {
    let bound = opened.allocations.iter().map(|(row, _, _)| (**row).clone());
    bound.chain(opened.strays.iter().map(|row| row.allocation()))
}
