//! Who leads: decides from what stands in the Lease and what time it is. Asks and writes nothing itself.
//!
//! The holder is safe from the others for the lease's duration after each renewal, which they measure from when they see
//! it. It counts itself from before it asked, and gives up earlier. A machine that was stopped in between may still be
//! wrong about itself for a moment: that is what the token is for.

#[cfg(test)]
mod tests;

/// What stands in the Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Who leads; empty = nobody.
    pub holder: String,
    /// Grows with every new holder (`leaseTransitions`); none = there never was one.
    pub token: Option<u32>,
    /// How long others wait after a renewal.
    pub duration_ms: u64,
    /// The last renewal, µs by the holder's clock; others only see whether it changes.
    pub renewed_us: i64,
}

/// What the clocks say.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic, from any beginning.
    pub ms: u64,
    /// Since 1970; sets the least token of a new holder.
    pub wall_us: i64,
}

/// One candidate.
#[derive(Debug)]
pub struct Election {
    /// Nobody else's, not even that of an earlier process of the same pod.
    identity: String,
    duration_ms: u64,
    /// The record as last read, and when it was first read so.
    seen: Option<(Record, u64)>,
    lead: Option<Lead>,
    /// The highest token ever read or written.
    highest_token: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Lead {
    token: u32,
    until_ms: u64,
}

/// 2025-01-01. A token is at least the seconds since. No Lease changes hands every second, so it is above the tokens that a deleted
/// Lease, or a restore of etcd, has lost. In 31 bits until 2093.
const TOKENS_SINCE_S: i64 = 1_735_689_600;

// === impl Election ===

impl Election {
    /// A candidate that has seen nothing yet.
    pub fn new(identity: String, duration_ms: u64) -> Self {
        Self {
            identity,
            duration_ms,
            seen: None,
            lead: None,
            highest_token: None,
        }
    }

    /// The Lease says this (none = there is no Lease). What to write in its place, if this one may lead.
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

    /// Whether the Lease shows an earlier renewal of this holder than its last one, which only a restore of etcd explains.
    pub fn is_rolled_back(&self, found: &Record) -> bool {
        let last = self.seen.as_ref().map(|(record, _)| record);
        found.holder == self.identity
            && last.is_some_and(|last| {
                last.holder == found.holder && found.renewed_us < last.renewed_us
            })
    }

    /// The record was written, and nobody else's in between; `asked_ms` is from before the request.
    pub fn written(&mut self, record: Record, asked_ms: u64) {
        self.highest_token = self.highest_token.max(record.token);
        self.lead = record.token.map(|token| Lead {
            token,
            // A third of the time is for clocks that run differently, and for what is under way.
            until_ms: asked_ms + self.duration_ms * 2 / 3,
        });
        self.seen = Some((record, asked_ms));
    }

    /// The token of whoever leads, if it is this one, and until when it may go on without a renewal.
    pub fn lead(&self, now_ms: u64) -> Option<(u32, u64)> {
        let lead = self.lead.filter(|lead| now_ms < lead.until_ms);
        lead.map(|lead| (lead.token, lead.until_ms))
    }

    /// The Lease says this, and this one wants to lead no more: what to write, so that nobody needs to wait.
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
