//! What machines' agents were lent: offered with their ADDs, and given to pods by themselves while no leader answers.

use super::{Fleet, Purpose, SandboxId, Stage, Wish, sandbox};
use crate::answer::Answer;
use crate::call::Body;
use crate::make;
use berth_domain::id::Revision;
use berth_domain::outcome::Refusal;
use berth_testkit_core::random::Random;
use berthd_leader::sessions::{GivenBind, Lent};
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

/// What was offered to servers that did not answer may be bound by them so long: a call's longest life, and its late copies'.
const REST_MS: u64 = 150_000;

/// In one boot.
#[derive(Clone, Debug, Default)]
pub struct Hand {
    sets: Vec<Vec<IpAddr>>,
    /// Taken since the list that is under way was asked for.
    taken: BTreeSet<IpAddr>,
    /// Offered in vain, and until when it rests, in moments.
    resting: BTreeMap<IpAddr, u64>,
    /// What the servers want back, as of that revision.
    returned: (Vec<IpAddr>, Revision),
    /// Given to pods, and not told yet; the first first.
    untold: VecDeque<SandboxId>,
    is_telling: bool,
    /// Nobody has answered the agent's last call.
    pub is_alone: bool,
}

/// Whether no leader has answered.
pub(super) fn is_unheard(answer: Option<&Answer>) -> bool {
    match answer.map(Answer::failure) {
        None => true,
        Some(failure) => matches!(
            failure,
            Some(Failure::Unavailable { .. } | Failure::Unknown { .. })
        ),
    }
}

// === impl Hand ===

impl Hand {
    fn take(&mut self) -> Vec<IpAddr> {
        let set = self.sets.pop().unwrap_or_default();
        self.taken.extend(&set);
        set
    }

    /// What a call for the session says of it. The list that answers is of later.
    pub fn says(&mut self) -> (Vec<IpAddr>, Revision) {
        self.taken.clear();
        self.returned.clone()
    }

    /// The node's word after a restore is said without it: what the old cluster lent does not count.
    pub fn give_up(&mut self) {
        self.sets.clear();
        self.returned = (Vec::new(), Revision(0));
    }
}

// === impl Fleet ===

impl Fleet {
    /// The servers' list, but for what is used or may be.
    pub(super) fn lent(&mut self, machine: usize, lent: &Lent, revision: Revision) {
        let now = self.now;
        let here = self.sandboxes.values().filter(|s| s.node == machine);
        // Also of a sandbox that is gone: the servers may bind what they are told was given to it.
        let untold = &self.machines[machine].agent.hand.untold;
        let used = here
            .filter(|s| s.stage != Stage::Gone || s.uses_or_would(now) || untold.contains(&s.id));
        let used: BTreeSet<IpAddr> = used
            .flat_map(|s| s.addresses.iter().chain(&s.offered).copied())
            .collect();
        let hand = &mut self.machines[machine].agent.hand;
        hand.resting.retain(|_, until| *until > now);
        let is_free = |at: &IpAddr| {
            !used.contains(at) && !hand.taken.contains(at) && !hand.resting.contains_key(at)
        };
        let free = lent.sets.iter();
        let free = free.filter(|set| set.addresses.iter().all(&is_free));
        let (back, own): (Vec<_>, Vec<_>) = free.partition(|set| set.is_wanted_back);
        let back = back.iter().flat_map(|set| set.addresses.clone());
        hand.returned = (back.collect(), revision);
        hand.sets = own.iter().map(|set| set.addresses.clone()).collect();
    }

    /// What an ADD of this machine offers.
    pub(super) fn offer(&mut self, machine: usize) -> Vec<IpAddr> {
        let hand = &mut self.machines[machine].agent.hand;
        if hand.is_alone {
            Vec::new()
        } else {
            hand.take()
        }
    }

    /// An ADD had no answer. The agent serves an ordinary pod itself, if no leader answers it either.
    pub(super) fn give(&mut self, id: SandboxId, answer: Option<&Answer>) -> bool {
        let is_unheard = is_unheard(answer);
        let now = self.now;
        let Some(sandbox) = self.sandboxes.get_mut(&id) else {
            return false;
        };
        let machine = &mut self.machines[sandbox.node];
        let offered = std::mem::take(&mut sandbox.offered);
        let is_ordinary = self.pods[sandbox.pod].policy.is_none();
        let set = match (
            is_unheard && machine.agent.hand.is_alone && is_ordinary,
            offered,
        ) {
            (true, offered) if !offered.is_empty() => offered,
            (true, _) => machine.agent.hand.take(),
            (false, offered) => {
                let until = now + REST_MS / self.moment_ms;
                let resting = offered.into_iter().map(|at| (at, until));
                machine.agent.hand.resting.extend(resting);
                Vec::new()
            }
        };
        if set.is_empty() {
            return false;
        }
        sandbox.addresses = set;
        sandbox.stage = Stage::Live;
        machine.agent.hand.untold.push_back(id);
        self.pods[sandbox.pod].failures = 0;
        self.counts.given += 1;
        true
    }

    /// Whether the servers do not know of it yet: its DEL comes after that.
    pub(super) fn is_untold(&self, id: SandboxId) -> bool {
        let sandbox = self.sandboxes.get(&id);
        sandbox.is_some_and(|s| self.machines[s.node].agent.hand.untold.contains(&id))
    }

    /// The oldest of what the servers do not know, in the machine's session.
    pub(super) fn tell_given(&mut self, machine: usize, wishes: &mut Vec<Wish>) {
        let agent = &self.machines[machine].agent;
        let session = agent.session();
        let Some(id) = agent.hand.untold.front().copied() else {
            return;
        };
        let Some(sandbox) = self.sandboxes.get(&id) else {
            self.machines[machine].agent.hand.untold.pop_front();
            return;
        };
        if agent.hand.is_telling || session.is_none() {
            return;
        }
        let request = Allocate {
            principal: make::principal("local"),
            trace_id: None,
            key: sandbox.key.clone(),
            pod: sandbox::identity(sandbox.pod, sandbox.uid),
            node: make::node_name(machine),
            boot: sandbox.boot.clone(),
            invoked_at_ms: sandbox.invoked_at_ms,
            vswitch: None,
            requested: Vec::new(),
            deadline_ms: 0,
            session,
            offered: Vec::new(),
            annotations: None,
            plugin: None,
            definition: None,
            machine: None,
        };
        let given = GivenBind {
            request,
            addresses: sandbox.addresses.clone(),
            wall_ms: 0,
        };
        self.machines[machine].agent.hand.is_telling = true;
        wishes.push(Wish {
            body: Body::Given(Box::new(given)),
            node: machine,
            moments: (5_000 / self.moment_ms).max(60),
            purpose: Purpose::Given(id),
        });
    }

    /// The servers have heard of it, or will not; else it is said again.
    pub fn given_told(
        &mut self,
        id: SandboxId,
        answer: Option<&Answer>,
        random: &mut Random,
    ) -> Vec<Wish> {
        let mut wishes = Vec::new();
        let Some(sandbox) = self.sandboxes.get_mut(&id) else {
            return wishes;
        };
        let hand = &mut self.machines[sandbox.node].agent.hand;
        hand.is_telling = false;
        match answer {
            Some(Answer::Given(Ok((row, _)))) => {
                sandbox.generation = row.generation.0;
                sandbox.eni = row.eni.clone();
            }
            // A restored cluster, or a later session, hears it yet.
            Some(Answer::Given(Err(Failure::Refused(
                Refusal::Recovering { .. } | Refusal::SessionOver { .. },
            )))) => return wishes,
            Some(Answer::Given(Err(Failure::Refused(_)))) => {}
            _ => return wishes,
        }
        hand.taken.extend(&sandbox.addresses);
        hand.untold.retain(|number| *number != id);
        if sandbox.stage == Stage::Deleting {
            self.send_delete(id, random, &mut wishes);
        }
        wishes
    }
}
