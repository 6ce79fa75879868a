//! The state machine of the node's session: when to open it, when to renew it, and whether it is
//! still valid. It does no I/O. The caller passes in each event and the current time.
//!
//! All times are in ms since boot. The agent counts the session's lifetime from when it *sent* the
//! last confirmed renewal. The servers start counting later, so they never expire a session that
//! the agent still considers valid.

/// The kernel blocks static addresses if the session is not renewed for some time. This is how many
/// renewals the agent sends within that time. With three, no address is blocked if one renewal is
/// lost or delayed by a leader election.
const RENEWALS_PER_FENCE: u64 = 3;
/// The delay before retrying when no server responded. Also the delay before opening a new session
/// when a renewal was refused. It is about as long as a leader election.
const RETRY_MS: u64 = 1_000;
/// The delay before retrying after a refusal that an administrator must fix, such as an
/// unregistered node.
const REFUSED_RETRY_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub epoch: u64,
    /// How long the session stays valid after the last confirmed renewal was sent.
    pub ttl_ms: u64,
    /// If no further renewal is confirmed, the kernel blocks static addresses that need a lease
    /// after this time. It counts from when the last confirmed renewal was sent.
    pub fence_after_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    phase: Phase,
    /// The time at which the session must next be opened or renewed, if no caller requests that
    /// earlier.
    due_ms: u64,
    /// The earliest time for the next attempt, even if a caller is waiting for a renewal.
    earliest_ms: u64,
    /// The time of the next regular renewal, which extends the leases of all static addresses. An
    /// extra renewal covers only new addresses, so it does not postpone this time. Otherwise the
    /// older addresses could go twice as long without a renewal.
    scheduled_ms: u64,
    /// The revision of the last list of allocations from the servers, if we still owe them a
    /// confirmation for it. We confirm the list once every static address in it has its fencing
    /// rules.
    unconfirmed_revision: Option<u64>,
    /// If set, the agent must open the session again, although it is still valid. The value is sent
    /// with that request:
    /// - A revision confirms that all addresses in the servers' list at that revision have their
    ///   fencing rules.
    /// - 0 asks for a newer list.
    reopen_with: Option<u64>,
    /// The reason why the last attempt to open or renew the session failed, or `None` if it
    /// succeeded.
    last_error: Option<String>,
    /// True if the last attempt to open or renew the session got no response.
    is_leader_unreachable: bool,
    has_opened: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    None,
    Open {
        grant: Grant,
        /// The time at which the last confirmed renewal was sent.
        confirmed_ms: u64,
    },
}

/// The results of a confirmed renewal that determine the session's next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RenewalOutcome {
    /// True if the fencing mode of a vSwitch (subnet) has changed. The agent must then open the
    /// session again, to get a new list of allocations.
    pub open_again: bool,
    /// True if every static address that needs a lease now has its fence, the rules that block it
    /// when the lease expires.
    pub all_fenced: bool,
    /// True if the agent has something to tell the servers, so that the next renewal should be sent
    /// immediately. It may need to return pre-allocated addresses, to confirm that it has blocked
    /// pods, or to report whether deleted pods are gone.
    pub has_reply: bool,
    /// True if the renewal was sent ahead of schedule. Such a renewal covers only the leases of new
    /// static addresses.
    pub is_extra: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing for this many milliseconds.
    Wait(u64),
    /// Open a session, or resume the existing one.
    ///
    /// A non-zero value is the revision of a list of allocations that the servers sent. It confirms
    /// that the node has installed the fencing rules for all of them.
    Open(u64),
    Renew(Grant),
}

impl Grant {
    pub fn renew_every_ms(self) -> u64 {
        self.fence_after_ms / RENEWALS_PER_FENCE
    }
}

impl State {
    /// Returns what to do next: wait, open the session, or renew it. `wanted` is true if a caller
    /// is waiting for a renewal.
    pub fn step(&self, wanted: bool, now_ms: u64) -> Step {
        let due_ms = if wanted {
            self.earliest_ms
        } else {
            self.due_ms
        };
        if now_ms < due_ms {
            return Step::Wait(due_ms - now_ms);
        }
        match self.phase {
            Phase::Open { grant, .. }
                if self.reopen_with.is_none() && self.epoch(now_ms).is_some() =>
            {
                Step::Renew(grant)
            }
            _ => Step::Open(self.reopen_with.unwrap_or(0)),
        }
    }

    /// Returns true if the next regular renewal is not due yet, so that a renewal now would be an
    /// extra one.
    pub fn is_early(&self, now_ms: u64) -> bool {
        now_ms < self.scheduled_ms
    }

    /// Returns the session's epoch if the session is valid at `now_ms`. A session expires on time
    /// even if this process was frozen in the meantime.
    pub fn epoch(&self, now_ms: u64) -> Option<u64> {
        match self.phase {
            Phase::Open {
                grant,
                confirmed_ms,
            } if now_ms < confirmed_ms + grant.ttl_ms => Some(grant.epoch),
            _ => None,
        }
    }

    /// Returns the reason why the last attempt to open or renew the session failed, or `None` if it
    /// succeeded.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Returns true if the last attempt to open or renew the session got no response. A refusal
    /// counts as a response.
    pub fn is_leader_unreachable(&self) -> bool {
        self.is_leader_unreachable
    }

    /// Returns true if a session has been opened since the agent started.
    pub fn has_opened(&self) -> bool {
        self.has_opened
    }

    /// Records that the session was opened by a request sent at `sent_ms`. `revision` is the
    /// revision of the servers' list of allocations. `has_fenced` is true if any listed address
    /// needs a lease.
    ///
    /// Schedules a renewal immediately, because such addresses stay blocked until a renewal is
    /// confirmed.
    pub fn opened(&mut self, grant: Grant, sent_ms: u64, revision: u64, has_fenced: bool) {
        let has_news = match self.reopen_with {
            Some(confirmed_revision) => confirmed_revision == 0,
            None => has_fenced,
        };
        self.unconfirmed_revision = has_news.then_some(revision);
        self.reopen_with = None;
        self.has_opened = true;
        self.scheduled_ms = 0;
        self.phase = Phase::Open {
            grant,
            confirmed_ms: sent_ms,
        };
        self.next(0, 0);
        self.last_error = None;
        self.is_leader_unreachable = false;
    }

    /// Records that the servers confirmed the renewal that was sent at `sent_ms`, and schedules the
    /// next step.
    pub fn renewed(&mut self, sent_ms: u64, news: RenewalOutcome) {
        let Phase::Open {
            grant,
            confirmed_ms,
        } = &mut self.phase
        else {
            return;
        };
        *confirmed_ms = sent_ms.max(*confirmed_ms);
        if !news.is_extra {
            self.scheduled_ms = sent_ms + grant.renew_every_ms();
        }
        let is_list_confirmed = self.unconfirmed_revision.is_none();
        self.reopen_with = if news.all_fenced {
            self.unconfirmed_revision.take()
        } else {
            None
        };
        let has_confirmation = self.reopen_with.is_some();
        if news.open_again && !has_confirmation {
            self.reopen_with = Some(0);
        }
        // Take the next step immediately if there is something to send. The exception is a request
        // for a new list of allocations. If we have not confirmed the previous list yet, that
        // request waits for the regular time.
        let at_once = has_confirmation || news.open_again && is_list_confirmed || news.has_reply;
        self.next(if at_once { 0 } else { self.scheduled_ms }, 0);
        self.last_error = None;
        self.is_leader_unreachable = false;
    }

    /// Records that no server responded, and schedules a retry. The session stays valid until it
    /// expires.
    pub fn unanswered(&mut self, why: String, now_ms: u64) {
        self.next(now_ms + RETRY_MS, now_ms + RETRY_MS);
        self.last_error = Some(why);
        self.is_leader_unreachable = true;
    }

    /// Records that the servers have ended the session with this epoch. Does nothing if a different
    /// session has been opened since.
    pub fn ended(&mut self, epoch: u64, why: String, now_ms: u64) {
        match self.phase {
            Phase::Open { grant, .. } if grant.epoch == epoch => self.phase = Phase::None,
            _ => return,
        }
        self.next(now_ms + RETRY_MS, now_ms + RETRY_MS);
        self.last_error = Some(why);
        self.is_leader_unreachable = false;
    }

    /// Records that the servers refused to open a session.
    ///
    /// Also drops any pending confirmation of a list of allocations. The servers may not know that
    /// list's revision, so the next attempt must not name it again.
    pub fn refused(&mut self, why: String, now_ms: u64) {
        self.reopen_with = None;
        self.unconfirmed_revision = None;
        self.phase = Phase::None;
        self.next(now_ms + REFUSED_RETRY_MS, now_ms + REFUSED_RETRY_MS);
        self.last_error = Some(why);
        self.is_leader_unreachable = false;
    }

    /// Makes the next attempt due immediately, because the cause of the last refusal has been
    /// resolved.
    pub fn retry_now(&mut self) {
        self.next(0, 0);
    }

    fn next(&mut self, due_ms: u64, earliest_ms: u64) {
        self.due_ms = due_ms;
        self.earliest_ms = earliest_ms;
    }
}

#[cfg(test)]
mod tests;
