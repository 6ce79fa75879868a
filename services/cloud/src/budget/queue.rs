//! The queue of calls for one action in one priority lane. Each node's calls stay in order, and the
//! nodes take turns.

use super::Ticket;
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<u64, VecDeque<Ticket>>,
    /// The owner whose call was granted last. The next turn goes to the following owner.
    last: Option<u64>,
}

// === impl Queue ===

impl Queue {
    pub fn push(&mut self, owner: u64, ticket: Ticket) {
        self.waiting.entry(owner).or_default().push_back(ticket);
    }

    pub fn pop(&mut self) -> Option<Ticket> {
        let next = self.last.and_then(|last| {
            let mut after = self.waiting.range(last.checked_add(1)?..);
            after.next().map(|(owner, _)| *owner)
        });
        let owner = next.or_else(|| self.waiting.keys().next().copied())?;
        let tickets = self.waiting.get_mut(&owner)?;
        let ticket = tickets.pop_front();
        if tickets.is_empty() {
            self.waiting.remove(&owner);
        }
        self.last = Some(owner);
        ticket
    }

    /// Removes a ticket, and returns its owner. Returns `None` if the ticket is not in this queue.
    pub fn remove(&mut self, ticket: Ticket) -> Option<u64> {
        let mut waiting = self.waiting.iter();
        let (owner, _) = waiting.find(|(_, tickets)| tickets.contains(&ticket))?;
        let owner = *owner;
        let tickets = self.waiting.get_mut(&owner)?;
        tickets.retain(|other| *other != ticket);
        if tickets.is_empty() {
            self.waiting.remove(&owner);
        }
        Some(owner)
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn len(&self) -> usize {
        self.waiting.values().map(VecDeque::len).sum()
    }
}
