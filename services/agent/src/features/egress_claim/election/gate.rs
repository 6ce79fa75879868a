//! Holds back the first announcement of an egress address while another host has that address. This
//! module does no I/O.

use super::responders::Responders;
use crate::features::announce::conflict::Conflict;

/// How often to check whether a conflicting host still uses the address.
const CHECK_EVERY_MS: u64 = 2_000;
/// The number of consecutive unanswered checks after which a conflicting host is considered gone
/// (PROBE_NUM in RFC 5227). With a single check, one lost packet would make us take over an address
/// that the host still uses.
const UNANSWERED_MIN: u32 = 3;

#[derive(Debug, Default)]
pub struct ConflictGate {
    conflict: Option<Conflict>,
    unanswered: u32,
    next_check_ms: u64,
}

impl ConflictGate {
    /// Returns the other host that uses the address, or `None` if the node is free to announce the
    /// address. If a new probe is due, runs it first by calling `check`.
    ///
    /// `responders` holds the hosts that recently answered this node's regular ARP or ND requests.
    /// If the conflicting host is in `responders`, the conflict is not cleared. This covers a host
    /// that is too slow to answer `check` in time.
    pub fn find_conflicting_host(
        &mut self,
        now_ms: u64,
        responders: Option<&Responders>,
        check: impl FnOnce() -> Option<Conflict>,
    ) -> Option<&str> {
        if self.conflict.is_none() || now_ms >= self.next_check_ms {
            self.next_check_ms = now_ms + CHECK_EVERY_MS;
            self.unanswered = self.unanswered.saturating_add(1);
            if let Some(conflict) = check() {
                self.conflict = Some(conflict);
                self.unanswered = 0;
            }
            let mut hosts = responders.into_iter().flat_map(Responders::hosts);
            self.conflict.take_if(|known| {
                self.unanswered >= UNANSWERED_MIN && hosts.all(|host| host != known.mac)
            });
        }
        self.conflict.as_ref().map(|known| known.host.as_str())
    }
}

#[cfg(test)]
mod tests {
    use berth_datapath::Mac;

    use super::*;

    const PRINTER: Mac = Mac([2; 6]);

    /// Returns when the gate opens, if the printer answers only the checks at 0 s and 6 s.
    fn opens_at_ms(responders: Option<&Responders>) -> Option<u64> {
        let printer = Conflict {
            address: [192, 0, 2, 7].into(),
            mac: PRINTER,
            host: "printer".into(),
            may_be_stale: false,
        };
        let mut gate = ConflictGate::default();
        (0..20_000).step_by(500).find(|&now_ms| {
            let answer = [0, 6_000].contains(&now_ms).then(|| printer.clone());
            gate.find_conflicting_host(now_ms, responders, || answer)
                .is_none()
        })
    }

    /// Promise: a host keeps its address until it has missed three checks in a row, and no longer
    /// answers ordinary requests. Control: a free address passes at once.
    #[test]
    fn a_lost_or_late_answer_takes_no_address_away() {
        assert_eq!(
            ConflictGate::default().find_conflicting_host(0, None, || None),
            None
        );
        let mut responders = Responders::default();
        responders.record(&[Mac([4; 6])].into());
        assert_eq!(opens_at_ms(Some(&responders)), Some(12_000));
        responders.record(&[PRINTER].into());
        assert_eq!(opens_at_ms(Some(&responders)), None);
    }
}
