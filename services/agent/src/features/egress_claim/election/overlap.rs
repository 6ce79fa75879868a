//! Times the periods in which two nodes announce an egress address at once. This module does no
//! I/O.

/// How long a stand-in keeps announcing on a link after an earlier announcer works again. That
/// announcer notices the stand-in during this time, and corrects the router's cache afterwards.
const LINK_OVERLAP_MS: u64 = 5_000;
/// How long a stand-in keeps announcing by BGP after an earlier announcer answers probes again. A
/// node that has just come back answers probes before its BGP sessions are up.
const BGP_OVERLAP_MS: u64 = 60_000;
/// How long a later announcer must have answered before this node may yield to it. If both nodes
/// have lost the tunnel, the later one yields within this time, so the earlier one stays.
const YIELD_TO_LATER_AFTER_MS: u64 = 5_000;

/// All times are in ms since boot.
#[derive(Default)]
pub struct Overlap {
    /// The last time at which this node was needed, because no earlier announcer worked.
    pub needed_at_ms: Option<u64>,
    /// The time since which a later announcer has been answering on the link.
    later_answers_since_ms: Option<u64>,
}

impl Overlap {
    /// Returns true if this node is needed now, or was needed a short while ago.
    pub fn is_running(&self, now_ms: u64, is_on_link: bool) -> bool {
        let overlap_ms = if is_on_link {
            LINK_OVERLAP_MS
        } else {
            BGP_OVERLAP_MS
        };
        self.needed_at_ms
            .is_some_and(|at_ms| now_ms < at_ms + overlap_ms)
    }

    /// Records whether a later announcer answers now. Returns true if one has answered for long
    /// enough that this node may yield to it.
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
