//! Many pods at once on a node without ENIs.

use crate::addresses::in_cloud;
use crate::judge::holds;
use berth_domain::row::Room;

const MOMENT_MS: u64 = 5;
const CALL_MS: u64 = 300;
/// The four rounds take 3.9 s, so a fifth would not fit.
const WITHIN_MS: u64 = 4_200;

/// Promise: with calls of 300 ms and an attach of 3 s, a cold node's pods have their addresses after four rounds. Each ENI takes a
/// create, an attach and an assign, and all share one look.
#[test]
fn a_cold_node_takes_four_rounds() {
    for enis in [1, 7] {
        let pods = 30 * enis;
        let mut plan = in_cloud();
        plan.moment_ms = MOMENT_MS;
        plan.fleet.pods = pods;
        plan.fleet.add_patience_ms = 10_000;
        let cloud = plan.cloud.as_mut().unwrap();
        cloud.room = Room {
            eni_slots: 7,
            addresses_per_eni: 30,
        };
        // A call and its answer travel for a moment each.
        cloud.answer_moments = CALL_MS / MOMENT_MS - 2;
        holds(&plan, |script| {
            // The reads for the new vSwitch and node.
            script.wait(2 * CALL_MS / MOMENT_MS)?;
            let before = script.cloud_calls();
            (0..pods).for_each(|pod| script.schedule(pod, 0));
            script.wait(WITHIN_MS / MOMENT_MS)?;
            let served = script.ledger().allocations_len();
            assert_eq!(
                (served, script.cloud_calls() - before),
                (pods, 3 * enis as u64 + 1)
            );
            Ok(())
        });
    }
}
