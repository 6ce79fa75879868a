//! Decides how long the old and the new node both announce an egress address during a handover.
//! This module does no I/O.

/// How long a backup node keeps announcing by ARP or ND after a higher-ranked node has recovered.
/// The recovered node needs this time to notice that the backup took over, so that the router may
/// have cached the backup's MAC. When the backup stops, the recovered node announces the address
/// again to correct that cache.
const LINK_OVERLAP_MS: u64 = 5_000;
/// How long a backup node keeps announcing by BGP after a higher-ranked node answers probes again.
/// The time is long because a recovering node answers probes before its BGP sessions are up.
const BGP_OVERLAP_MS: u64 = 60_000;
/// How long this node waits before it leaves the address to a lower-ranked node. The lower-ranked
/// node must answer for the address during this whole time.
///
/// The wait matters if the overlay tunnel is down on both nodes, because each would then leave the
/// address to the other. With the wait, the lower-ranked node stops first, and this node keeps
/// announcing.
const YIELD_TO_LATER_AFTER_MS: u64 = 5_000;

/// The timers for handing an egress address over between nodes. All times are in ms since boot.
#[derive(Default)]
pub struct Overlap {
    /// The last time at which this node had to announce the address, because no higher-ranked node
    /// was working.
    pub needed_at_ms: Option<u64>,
    /// The time since which a lower-ranked node has been answering for the address on the link.
    later_answers_since_ms: Option<u64>,
}

impl Overlap {
    /// Returns true if the overlap period since `needed_at_ms` has not ended yet. During that
    /// period, this node keeps announcing the address.
    pub fn is_running(&self, now_ms: u64, is_on_link: bool) -> bool {
        let overlap_ms = if is_on_link {
            LINK_OVERLAP_MS
        } else {
            BGP_OVERLAP_MS
        };
        self.needed_at_ms
            .is_some_and(|at_ms| now_ms < at_ms + overlap_ms)
    }

    /// Records whether a lower-ranked node currently answers for the address. Returns true once
    /// such answers have continued for `YIELD_TO_LATER_AFTER_MS`. This node is then allowed to
    /// leave the address to the lower-ranked node.
    pub fn record_later_announcer(&mut self, now_ms: u64, is_answering: bool) -> bool {
        let since_ms = self.later_answers_since_ms.unwrap_or(now_ms);
        self.later_answers_since_ms = is_answering.then_some(since_ms);
        is_answering && now_ms >= since_ms + YIELD_TO_LATER_AFTER_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a stand-in keeps its BGP route for a minute after an earlier announcer is back.
    /// Control: on a link it withdraws after five seconds.
    #[test]
    fn a_stand_in_overlaps_with_a_returning_announcer() {
        let mut overlap = Overlap::default();
        assert!(!overlap.is_running(0, false));
        overlap.needed_at_ms = Some(1_000);
        let ends_at_ms =
            |is_on_link| (1_000..99_000).find(|at_ms| !overlap.is_running(*at_ms, is_on_link));
        assert_eq!(ends_at_ms(false), Some(61_000));
        assert_eq!(ends_at_ms(true), Some(6_000));
    }

    /// Promise: a node does not yield to a later announcer that soon yields itself. Control: it
    /// yields to one that keeps answering.
    #[test]
    fn the_later_announcer_yields_first() {
        let mut overlap = Overlap::default();
        let may_yield_at_ms = (0..20_000)
            .step_by(500)
            .find(|&now_ms| overlap.record_later_announcer(now_ms, now_ms != 4_000));
        assert_eq!(may_yield_at_ms, Some(9_500));
    }
}
