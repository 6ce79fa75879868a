//! Decides which operator leads, given the contents of the Lease and the current time. This module
//! does no I/O.
//!
//! A standby operator takes over once it has seen no renewal for the Lease's full duration. The
//! holder stops leading before that: it counts from before it sent its last renewal, and uses a
//! shorter limit.
//!
//! After its machine was paused, a former holder can still briefly believe that it leads. Each
//! holder has a higher fencing token than the one before, so the servers can reject the former
//! holder's reports.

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
/// since then.
///
/// The last token is lost if the Lease is deleted or etcd is restored from a backup. A Lease
/// changes hands less than once a second, so a token taken from the clock is still higher than the
/// lost one. Tokens fit in 31 bits until 2093.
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
            Some(next_token(self.highest_token, now))
        };
        self.seen = Some((record, since_ms));
        (ours || free).then(|| Record {
            holder: self.identity.clone(),
            token,
            duration_ms: self.duration_ms,
            renewed_us: now.wall_us,
        })
    }

    /// Returns true if the Lease has gone back in time: it names this operator, but with an earlier
    /// renewal time than this operator saw before. That can only happen if etcd was restored from a
    /// backup.
    pub fn is_rolled_back(&self, found: &Record) -> bool {
        let last = self.seen.as_ref().map(|(record, _)| record);
        found.holder == self.identity
            && last.is_some_and(|last| {
                last.holder == found.holder && found.renewed_us < last.renewed_us
            })
    }

    /// Records that this operator has written `record` to the Lease without a conflict. `asked_ms`
    /// is the time just before the request was sent.
    pub fn record_write(&mut self, record: Record, asked_ms: u64) {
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

fn next_token(token: Option<u32>, now: Now) -> u32 {
    let by_clock = u32::try_from(now.wall_us / 1_000_000 - TOKENS_SINCE_S).unwrap_or_default();
    by_clock.max(token.map_or(0, |token| token.saturating_add(1)))
}
