//! Makes a leader whose disk has become slow transfer the leadership to a member with a faster
//! disk. A slow leader delays every change, however fast the other replicas are, because it only
//! replies once its own write is on disk.

use super::vitals::VitalsTable;
use berth_domain::id::MemberId;
use berthd_leader::Reads;
use berthd_replica::planted::{self, Planted};
use berthd_replica::ticker;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// How often the leader checks its disk's write latency.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A disk counts as slow if a durable write takes this long. Even a spinning disk needs only 10 to
/// 20 ms. The value is a fifth of the shortest election timeout.
const SLOW_MICROS: u64 = 100_000;
/// How long the disk must be slow without interruption before the leadership is transferred. This
/// ignores short bursts of writes, such as a snapshot.
const SLOW_FOR: Duration = Duration::from_secs(3);
/// The new leader's writes must be at least this many times faster, or a transfer is not worth it.
const FASTER: u64 = 4;
/// The minimum time between two leadership transfers by this replica. Without it, the replicas
/// could keep passing the leadership around.
const HAND_OVER_EVERY: Duration = Duration::from_secs(60);

/// The state for deciding when to transfer the leadership because of a slow disk. It reads no clock
/// and does no I/O.
#[derive(Debug, Default)]
struct SlowDiskState {
    slow_since: Option<Instant>,
    handed_over: Option<Instant>,
}

/// Monitors the disk's write latency, and transfers the leadership if it stays slow. Runs until the
/// task is aborted.
pub async fn watch(reads: Reads, vitals_table: VitalsTable) {
    let mut ticks = ticker::every(CHECK_INTERVAL);
    let mut decision = SlowDiskState::default();
    loop {
        ticks.tick().await;
        let own = vitals_table.own().sync_micros;
        if own < SLOW_MICROS || !reads.role().leads() || planted::has(Planted::BearSlowDisk) {
            decision.slow_since = None;
            continue;
        }
        let Ok(voters) = reads
            .read_stale(|_, status| status.membership.voters.clone())
            .await
        else {
            continue;
        };
        let others = voters.into_iter().filter_map(|voter| {
            let member = MemberId(voter);
            Some((member, vitals_table.of(member)?.sync_micros))
        });
        let Some(to) = decision.choose_successor(Instant::now(), own, others) else {
            continue;
        };
        warn!(own_sync_micros = own, %to, "this leader's disk is slow; transferring leadership to a server with a faster disk. If this repeats, check this server's disk");
        match reads.transfer_leadership(Some(to)).await {
            Ok(leader) => info!(%leader, "leadership handed over"),
            Err(failure) => {
                warn!(reason = %failure, "cannot transfer leadership to another server despite this server's slow disk")
            }
        }
    }
}

// === impl Decision ===

impl SlowDiskState {
    /// Returns the member to transfer the leadership to now, if any. `own` and `others` are the
    /// durable write latencies of this replica and the other voters, in microseconds.
    fn choose_successor(
        &mut self,
        now: Instant,
        own: u64,
        others: impl Iterator<Item = (MemberId, u64)>,
    ) -> Option<MemberId> {
        if own < SLOW_MICROS {
            self.slow_since = None;
            return None;
        }
        let since = *self.slow_since.get_or_insert(now);
        let is_lasting = now - since >= SLOW_FOR;
        let is_time = self
            .handed_over
            .is_none_or(|at| now - at >= HAND_OVER_EVERY);
        let (to, micros) = others.min_by_key(|(member, micros)| (*micros, *member))?;
        let is_better = micros < SLOW_MICROS && micros.saturating_mul(FASTER) <= own;
        if !(is_lasting && is_time && is_better) {
            return None;
        }
        self.handed_over = Some(now);
        Some(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: u64 = 3 * SLOW_MICROS;

    /// Asks every half second; at which one, if any, it said to whom.
    fn asked(
        decision: &mut SlowDiskState,
        begun: Instant,
        own: impl Fn(u32) -> u64,
        others: &[(u64, u64)],
    ) -> Vec<(u32, u64)> {
        let others = || others.iter().map(|(id, micros)| (MemberId(*id), *micros));
        (0..400)
            .filter_map(|turn| {
                let to = decision.choose_successor(
                    begun + turn * CHECK_INTERVAL,
                    own(turn),
                    others(),
                )?;
                Some((turn, to.0))
            })
            .collect()
    }

    /// Promise: a disk that is slow for three seconds makes the leader hand over to the member with the fastest one,
    /// once a minute at most.
    #[test]
    fn a_slow_leader_hands_over() {
        let said = asked(
            &mut SlowDiskState::default(),
            Instant::now(),
            |_| SLOW,
            &[(2, 900), (3, 400)],
        );
        assert_eq!(said, [(6, 3), (126, 3), (246, 3), (366, 3)]);
    }

    /// Promise: bursts do not count, and neither does a disk that is a little slow.
    #[test]
    fn a_burst_passes() {
        let bursts = |turn| if turn % 6 == 0 { 900 } else { SLOW };
        assert_eq!(
            asked(
                &mut SlowDiskState::default(),
                Instant::now(),
                bursts,
                &[(2, 400)]
            ),
            []
        );
        let a_little = |_| SLOW_MICROS - 1;
        assert_eq!(
            asked(
                &mut SlowDiskState::default(),
                Instant::now(),
                a_little,
                &[(2, 400)]
            ),
            []
        );
    }

    /// Promise: where all disks are slow, or nobody has said how its own is, the lead stays.
    #[test]
    fn nobody_is_better() {
        let all_slow = [(2, SLOW), (3, SLOW_MICROS)];
        assert_eq!(
            asked(
                &mut SlowDiskState::default(),
                Instant::now(),
                |_| SLOW,
                &all_slow
            ),
            []
        );
        assert_eq!(
            asked(&mut SlowDiskState::default(), Instant::now(), |_| SLOW, &[]),
            []
        );
        let hardly = [(2, SLOW / 2)];
        assert_eq!(
            asked(
                &mut SlowDiskState::default(),
                Instant::now(),
                |_| SLOW,
                &hardly
            ),
            []
        );
    }
}
