//! Allocates addresses for several interfaces of a pod atomically: either all of them get an
//! address, or none does.
//!
//! Each interface has its own ADD, which is queued and decided like any other. The chosen addresses
//! are stored here until every ADD of the group has made its choice. A single command then proposes
//! all of them. If one ADD fails for any reason, the [`BindGroup`] records the failure, and the
//! other ADDs fail too.

use super::{Effect, EniManagerState, Tag, World};
use crate::eni_manager::choice::interfaces::is_same_interface;
use crate::eni_manager::choice::{Choice, interfaces};
use crate::eni_manager::work::*;
use berth_domain::apply::check_interfaces;
use berth_domain::command::{Bind, BindAll, Command};
use berth_domain::id::{AttachmentKey, BootId};
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berth_domain::row::BOUND_AHEAD;
use berthd_replica::failure::Failure;
use berthd_replica::journal::Committed;
use berthd_replica::request::{self, Allocate, AllocatingAll, Caller};
use std::collections::VecDeque;
use std::sync::Arc;

/// The state of a group of ADDs whose interfaces are allocated together.
#[derive(Debug)]
pub(super) struct GroupState {
    group: Arc<BindGroup>,
    /// The pod interfaces in the group, each with its chosen addresses. The choice is `None` before
    /// it has been made, and again after it has been proposed.
    members: Vec<(Arc<AttachmentKey>, Option<Choice>)>,
}

// === impl EniManagerState ===

impl EniManagerState {
    /// Handles a request to allocate several interfaces of one pod together.
    pub(crate) fn on_add_all(
        &mut self,
        requests: Vec<Allocate>,
        caller: Caller<AllocatingAll>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let interfaces: Vec<_> = requests
            .iter()
            .map(|request| (&request.key, &request.pod, &request.boot))
            .collect();
        if let Err(refusal) = check_interfaces(&interfaces) {
            return caller.reply.answer(Err(Failure::Refused(refusal)));
        }
        if let Err(failure) = self.check_request_origin(&requests[0], world, out) {
            return caller.reply.answer(Err(failure));
        }
        let replies = split_reply(requests.len(), caller.reply);
        let group = self.create_group(requests.iter().map(|request| &request.key));
        for (mut request, reply) in requests.into_iter().zip(replies) {
            // Ignore addresses that the agent offers. Those need their own kind of command, which
            // cannot be part of a group.
            request.offered.clear();
            let parameters = request.parameters();
            let add = self.new_add(Arc::new(request), parameters, &caller.span, world);
            let add = Box::new(Add {
                callers: vec![reply],
                group: Some(Arc::clone(&group)),
                ..add
            });
            self.enqueue_add(add, world, out);
        }
    }

    /// If the pod lists its interfaces in an annotation, starts ADDs for the other interfaces, and
    /// groups them with this one. Fails if the annotation is invalid.
    pub(super) fn start_sibling_adds(
        &mut self,
        add: &mut Add,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Result<(), Failure> {
        if add.group.is_some() || self.is_bound(&add.key, &add.request.boot) {
            return Ok(());
        }
        let mut others = interfaces::sibling_requests(add, &world)?;
        // First remove the ADDs of groups that have just failed. They may still be queued for the
        // same interfaces.
        self.clear_failed(out);
        if others.is_empty() {
            return Ok(());
        }
        // Leave out interfaces that already have a request or an allocation. Two groups that each
        // waited for the other would deadlock.
        let asked = { self.lanes.iter() }
            .filter(|(_, lane)| !lane.is_empty())
            .map(|(key, _)| key);
        let bound = self
            .allocations
            .values()
            .filter(|row| row.boot == add.request.boot);
        let taken: Vec<_> = asked
            .chain(bound.map(|row| &row.key))
            .filter(|key| key.container == add.key.container)
            .collect();
        others.retain(|other| !{ taken.iter() }.any(|key| is_same_interface(key, &other.key)));
        if others.is_empty() {
            return Ok(());
        }
        let keys = std::iter::once(&*add.key).chain(others.iter().map(|other| &other.key));
        let group = self.create_group(keys);
        add.group = Some(Arc::clone(&group));
        Arc::make_mut(&mut add.request).offered.clear();
        for request in others {
            let other = self.new_add(Arc::new(request), BOUND_AHEAD, &add.span, world);
            let other = Box::new(Add {
                group: Some(Arc::clone(&group)),
                give_up_at_ms: add.give_up_at_ms,
                until_ms: add.until_ms,
                came_at_ms: add.came_at_ms,
                ..other
            });
            self.enqueue_add(other, world, out);
        }
        Ok(())
    }

    fn is_bound(&self, key: &AttachmentKey, boot: &BootId) -> bool {
        let row = self.allocations.get(key);
        row.is_some_and(|row| row.boot == *boot)
    }

    fn create_group<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a AttachmentKey>,
    ) -> Arc<BindGroup> {
        let members: Vec<_> = keys.map(|key| (self.shared_key(key), None)).collect();
        let of_cluster = members.iter().find(|(key, _)| key.is_of_cluster_network());
        // `members` is not empty, because `check_interfaces` rejects an empty list.
        let first = Arc::clone(&of_cluster.unwrap_or(&members[0]).0);
        let keys = members.iter().map(|(key, _)| Arc::clone(key)).collect();
        let group = Arc::new(BindGroup::new(self.next_number(), first, keys));
        let together = GroupState {
            group: Arc::clone(&group),
            members,
        };
        self.bind_groups.insert(group.number, together);
        group
    }

    /// Stores the choice of one ADD in its group. The ADD then waits until the group's other ADDs
    /// have a choice too.
    pub(super) fn ready(
        &mut self,
        mut add: Box<Add>,
        choice: Choice,
        out: &mut Vec<Effect>,
    ) -> Box<Add> {
        let number = add.group.as_ref().map(|group| group.number);
        let together = number.and_then(|number| self.bind_groups.get_mut(&number));
        let mut members = together.into_iter().flat_map(|all| &mut all.members);
        match members.find(|(key, _)| *key == add.key) {
            Some((_, found)) => *found = Some(choice),
            None => self.put_back(choice, out),
        }
        add.phase = Phase::Ready;
        add
    }

    /// Proposes the groups in which every ADD has a choice, and cleans up the groups that have
    /// failed. This must be called after every other operation on the state.
    pub(crate) fn advance_bind_groups(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        loop {
            let complete: Vec<_> = self
                .bind_groups
                .values()
                .filter(|state| state.is_complete())
                .map(|state| Arc::clone(&state.group))
                .collect();
            for group in complete {
                self.propose_all(&group, out);
            }
            self.clear_failed(out);
            if self.cleared.is_empty() {
                return;
            }
            for key in std::mem::take(&mut self.cleared) {
                self.run(&key, world, out);
            }
        }
    }

    /// Removes the failed groups, gives back their chosen addresses, and fails their remaining
    /// ADDs. The affected request queues are not processed here, because the caller may be in the
    /// middle of processing one. They are added to `cleared` for later.
    fn clear_failed(&mut self, out: &mut Vec<Effect>) {
        let failed = |_: &u64, state: &mut GroupState| state.group.failure().is_some();
        let failed: Vec<_> = self.bind_groups.extract_if(.., failed).collect();
        for (number, together) in failed {
            let Some(failure) = together.group.failure() else {
                // This cannot happen, because only failed groups were removed above.
                continue;
            };
            for (key, choice) in together.members {
                if let Some(choice) = choice {
                    self.put_back(choice, out);
                }
                let lane = self.lanes.get_mut(&key);
                let added = lane.and_then(|lane| {
                    let place = lane.iter().position(|work| is_of(work, number))?;
                    lane.remove(place)
                });
                if let Some(Work::Add(add)) = added {
                    add.answer(Err(failure.clone()));
                }
                self.cleared.push(key);
            }
        }
    }

    fn propose_all(&mut self, group: &BindGroup, out: &mut Vec<Effect>) {
        let Some(together) = self.bind_groups.get_mut(&group.number) else {
            return;
        };
        if group.failure().is_some() {
            return;
        }
        let members = together.members.iter_mut();
        let chosen: Vec<_> = members
            .filter_map(|(key, choice)| Some((Arc::clone(key), choice.take()?)))
            .collect();
        let facts = chosen.iter().find_map(|(_, choice)| choice.facts);
        let mut binds = Vec::new();
        let mut until_ms = u64::MAX;
        let mut first = None;
        for (key, choice) in chosen {
            let Some(Work::Add(add)) = self.lanes.get_mut(&key).and_then(VecDeque::front_mut)
            else {
                // This cannot happen, because an ADD stays at the front of its queue after it has
                // stored its choice in the group.
                continue;
            };
            binds.push(add.bind(self.node.id, &choice));
            until_ms = until_ms.min(add.until_ms);
            let request = Arc::clone(&add.request);
            first.get_or_insert((request, add.span.clone()));
            let number = group.number;
            add.phase = Phase::Proposed { number, choice };
        }
        let Some((request, span)) = first else {
            return;
        };
        binds.iter_mut().for_each(|bind| self.as_asked_for(bind));
        let command = Command::BindAll(BindAll { binds });
        out.push(Effect::Propose {
            proposal: request::proposal(&request.principal, request.trace_id, facts, command),
            span,
            until_ms: Some(until_ms),
            tag: Tag::GroupState {
                number: group.number,
            },
        });
    }

    /// Handles a race for an interface that is being allocated in advance, before its own ADD. That
    /// ADD may have arrived and been served in the meantime. If so, this copies the existing
    /// allocation's parameters into `bind`, so that the ledger treats the command as a repeat.
    fn as_asked_for(&self, bind: &mut Bind) {
        let row = self.allocations.get(&bind.key);
        if let Some(row) = row.filter(|row| row.boot == bind.boot)
            && bind.parameters == BOUND_AHEAD
        {
            bind.parameters = row.parameters;
        }
    }

    /// Handles the ledger's result for a group. If the ledger rejected one interface's choice,
    /// nothing was allocated. That ADD may then choose again, while the others keep their choices.
    pub(super) fn on_all_committed(
        &mut self,
        number: u64,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let Some(together) = self.bind_groups.get(&number) else {
            return;
        };
        let keys: Vec<Arc<AttachmentKey>> = together
            .members
            .iter()
            .map(|(key, _)| Arc::clone(key))
            .collect();
        if let Ok(Answer {
            result: Err(Refusal::NotAll { key, why }),
            revision,
        }) = committed
        {
            for other in keys.iter().filter(|other| **other != key) {
                self.keep_choice(other, out);
            }
            let result = Err(*why);
            return self.on_work_committed(
                &key,
                number,
                Ok(Answer { revision, result }),
                world,
                out,
            );
        }
        self.bind_groups.remove(&number);
        for (place, key) in keys.iter().enumerate() {
            let own = own_answer(&committed, place);
            self.finish_proposal(key, number, own, world, out);
        }
        // Continue with the queues only after all ADDs have their result, because the next request
        // in one queue may involve the other interfaces too.
        keys.iter().for_each(|key| self.run(key, world, out));
    }

    /// Resets an ADD that was already proposed, so that it waits for the rest of its group again.
    /// The ADD keeps its chosen addresses.
    fn keep_choice(&mut self, key: &Arc<AttachmentKey>, out: &mut Vec<Effect>) {
        let Some(lane) = self.lanes.get_mut(key) else {
            return;
        };
        match lane.pop_front() {
            Some(Work::Add(mut add)) => {
                let phase = std::mem::replace(&mut add.phase, Phase::Ready);
                let add = match phase {
                    Phase::Proposed { choice, .. } => self.ready(add, choice, out),
                    phase => Box::new(Add { phase, ..*add }),
                };
                self.put_front(key, add);
            }
            Some(work) => lane.push_front(work),
            None => {}
        }
    }
}

/// Extracts the result for the interface at index `place` from the result for the whole group.
fn own_answer(committed: &Committed, place: usize) -> Committed {
    match committed {
        Ok(Answer {
            result: Ok(Outcome::AllBound(bound)),
            revision,
        }) if let Some((allocation, created)) = bound.get(place) => Ok(Answer {
            revision: *revision,
            result: Ok(Outcome::Bound {
                allocation: Arc::clone(allocation),
                created: *created,
            }),
        }),
        other => other.clone(),
    }
}

fn is_of(work: &Work, number: u64) -> bool {
    let group = match work {
        Work::Add(add) => add.group.as_ref(),
        Work::Del(_) => None,
    };
    group.is_some_and(|group| group.number == number)
}

// === impl GroupState ===

impl GroupState {
    fn is_complete(&self) -> bool {
        self.members.iter().all(|(_, choice)| choice.is_some())
    }
}
