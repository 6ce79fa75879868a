//! Holds back the first announcement of an egress address while another host has that address. This
//! module does no I/O.

use crate::features::announce::conflict::Conflict;

/// The pause between two checks of an address that another host has.
const CHECK_EVERY_MS: u64 = 2_000;
/// The number of unanswered checks in a row after which that host counts as gone (PROBE_NUM in RFC
/// 5227). One lost answer must not take the host's address away.
const UNANSWERED_MIN: u32 = 3;

#[derive(Debug, Default)]
pub struct Gate {
    /// Describes the host that has the address.
    host: Option<String>,
    unanswered: u32,
    next_check_ms: u64,
}

impl Gate {
    /// Calls `check` if a check is due. Returns the host that has the address, or `None` if the
    /// node may announce the address now.
    pub fn holder(
        &mut self,
        now_ms: u64,
        check: impl FnOnce() -> Option<Conflict>,
    ) -> Option<&str> {
        if self.host.is_none() || now_ms >= self.next_check_ms {
            self.next_check_ms = now_ms + CHECK_EVERY_MS;
            self.unanswered = self.unanswered.saturating_add(1);
            if let Some(conflict) = check() {
                self.host = Some(conflict.host);
                self.unanswered = 0;
            }
            self.host.take_if(|_| self.unanswered >= UNANSWERED_MIN);
        }
        self.host.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use berth_datapath::Mac;

    use super::*;

    /// Promise: a host keeps its address until it has missed three checks in a row. Control: a free
    /// address passes at once.
    #[test]
    fn a_lost_answer_takes_no_address_away() {
        assert_eq!(Gate::default().holder(0, || None), None);
        let printer = Conflict {
            address: [192, 0, 2, 7].into(),
            mac: Mac::default(),
            host: "printer".into(),
            may_be_stale: false,
        };
        let mut gate = Gate::default();
        let free_at_ms = (0..20_000).step_by(500).find(|&now_ms| {
            let answer = [0, 6_000].contains(&now_ms).then(|| printer.clone());
            gate.holder(now_ms, || answer).is_none()
        });
        assert_eq!(free_at_ms, Some(12_000));
    }
}
