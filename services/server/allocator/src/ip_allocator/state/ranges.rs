//! Handles a request that is limited to certain ranges of the vSwitch, when no address in those
//! ranges is free.

use super::serve::Relief;
use super::{EXPIRE_ROWS, Effect, IpAllocatorState, Pool, Tag};
use berth_domain::address::AddressRange;
use berth_domain::command::{Command, Expire};
use berthd_replica::definition::describe_ranges;
use berthd_replica::failure::Failure;

// === impl IpAllocatorState ===

impl IpAllocatorState {
    /// Handles a request whose ranges have no free address. The request waits until a recently
    /// released address in those ranges has finished its cooling period. It fails if no address
    /// will do so in time.
    ///
    /// This does not reclaim warm (pre-allocated) addresses in the ranges. The leader's admission
    /// code does that, because only the ledger shows which of them are lent to agents.
    pub(super) fn try_free_addresses_within(
        &mut self,
        ranges: &[AddressRange],
        give_up_at_ms: u64,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> Relief {
        let due_ms = match &self.pool {
            Pool::Ready(pool, _) => pool.cooling_due_within_ms(ranges),
            Pool::Loading(_) => None,
        };
        let vswitch = self.row.name.clone();
        let ranges = describe_ranges(ranges);
        let Some(due_ms) = due_ms else {
            return Relief::None(Failure::RangeFull { vswitch, ranges });
        };
        let at_ms = self.clock.monotonic_ms(due_ms).max(self.paused_until_ms);
        if at_ms.max(now_ms) >= give_up_at_ms {
            return Relief::None(Failure::Cooling {
                vswitch,
                counts: format!("in the network's ranges {ranges}"),
                retry_after_ms: at_ms.saturating_sub(now_ms).max(1),
            });
        }
        if at_ms > now_ms {
            out.push(Effect::WakeAt(at_ms));
        } else if !self.expiring {
            self.expiring = true;
            let expire = Command::Expire(Expire { limit: EXPIRE_ROWS });
            self.propose(expire, Tag::Expire, out);
        }
        Relief::Waits
    }
}
