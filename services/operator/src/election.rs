//! Decides which operator leads, given the contents of the Lease and the current time. This module
//! does no I/O.
//!
//! After they observe a renewal, the other operators wait for the Lease's full duration. The holder
//! measures from before it sent the renewal, and gives up earlier. A machine that was paused can
//! still briefly believe that it leads. The fencing token lets the servers reject its reports.

#[cfg(test)]
mod tests;

/// The contents of the Kubernetes Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The identity of the leading operator. Empty if the Lease is free.
    pub holder: String,
    /// The fencing token (`leaseTransitions`), which increases with every new holder. `None` if the
    /// Lease has never had a holder.
    pub token: Option<u32>,
    /// How long other operators must wait after a renewal before they take over.
    pub duration_ms: u64,
    /// The time of the last renewal, in microseconds by the holder's clock. Other operators only
    /// check whether it changes.
    pub renewed_us: i64,
}

/// The current time, by both the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds on a monotonic clock with an arbitrary origin.
    pub ms: u64,
    /// Microseconds since the Unix epoch. This sets the lower bound of a new holder's fencing
    /// token.
    pub wall_us: i64,
}

/// One operator's state in the leader election.
#[derive(Debug)]
pub struct Election {
    /// This process's name in the Lease. It is unique, and differs even from that of an earlier
    /// process in the same pod.
    identity: String,
    duration_ms: u64,
    /// The Lease record that was read last, and the time at which that value was first seen.
    seen: Option<(Record, u64)>,
    lead: Option<Lead>,
    /// The highest fencing token that this process has read or written.
    highest_token: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Lead {
    token: u32,
    until_ms: u64,
}

/// The Unix time of 2025-01-01. A new holder's fencing token is at least the number of seconds
/// since then. A Lease changes hands less than once a second, so the token exceeds any that were
/// lost when the Lease was deleted or etcd was restored. Tokens fit in 31 bits until 2093.
const TOKENS_SINCE_S: i64 = 1_735_689_600;

// === impl Election ===

impl Election {
    /// Creates the state of a candidate that has not read the Lease yet.
    pub fn new(identity: String, duration_ms: u64) -> Self {
        Self {
            identity,
            duration_ms,
            seen: None,
            lead: None,
            highest_token: None,
        }
    }

    /// Processes the Lease that was just read (`None` if it does not exist). Returns the record to
    /// write if this operator may acquire or renew the Lease.
    pub fn read(&mut self, found: Option<Record>, now: Now) -> Option<Record> {
        let record = found.unwrap_or_default();
        let since_ms = match &self.seen {
            Some((seen, since_ms)) if *seen == record => *since_ms,
            _ => now.ms,
        };
        let free = record.holder.is_empty() || now.ms >= since_ms + record.duration_ms;
        let ours = record.holder == self.identity;
        if !ours {
            self.lead = None;
        }
        self.highest_token = self.highest_token.max(record.token);
        let token = if ours {
            record.token
        } else {
            Some(next(self.highest_token, now))
        };
        self.seen = Some((record, since_ms));
        (ours || free).then(|| Record {
            holder: self.identity.clone(),
            token,
            duration_ms: self.duration_ms,
            renewed_us: now.wall_us,
        })
    }

    /// Returns true if the Lease shows an older renewal by this operator than the last one it saw.
    /// That can only happen if etcd was restored from a backup.
    pub fn is_rolled_back(&self, found: &Record) -> bool {
        let last = self.seen.as_ref().map(|(record, _)| record);
        found.holder == self.identity
            && last.is_some_and(|last| {
                last.holder == found.holder && found.renewed_us < last.renewed_us
            })
    }

    /// Records that this operator has written `record` to the Lease without a conflict. `asked_ms`
    /// is the time just before the request was sent.
    pub fn written(&mut self, record: Record, asked_ms: u64) {
        self.highest_token = self.highest_token.max(record.token);
        self.lead = record.token.map(|token| Lead {
            token,
            // Stop leading after two thirds of the duration. The last third is a margin for clock
            // drift and for requests in flight.
            until_ms: asked_ms + self.duration_ms * 2 / 3,
        });
        self.seen = Some((record, asked_ms));
    }

    /// If this operator leads, returns its fencing token and the time until which it may continue
    /// without a renewal.
    pub fn lead(&self, now_ms: u64) -> Option<(u32, u64)> {
        let lead = self.lead.filter(|lead| now_ms < lead.until_ms);
        lead.map(|lead| (lead.token, lead.until_ms))
    }

    /// Gives up the leadership. If `found` still names this operator, returns a record without a
    /// holder, so that another operator can take over without waiting.
    pub fn release(&mut self, found: Record) -> Option<Record> {
        self.lead = None;
        (found.holder == self.identity).then(|| Record {
            holder: String::new(),
            ..found
        })
    }
}

fn next(token: Option<u32>, now: Now) -> u32 {
    let by_clock = u32::try_from(now.wall_us / 1_000_000 - TOKENS_SINCE_S).unwrap_or_default();
    by_clock.max(token.map_or(0, |token| token.saturating_add(1)))
}
