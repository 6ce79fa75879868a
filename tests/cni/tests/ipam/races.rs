//! The races in which a static address could get a second holder, or a living pod lose its own: with real servers, agents, CNI plugins and
//! pods, each host in a network namespace of its own, and a third host that asks for the address every 10 ms.
//!
//! | | what races | real processes (here) | simulated, moment by moment (`tests/sim/tests/simulation/races.rs`) |
//! |---|---|---|---|
//! | R1 | the DEL of a sandbox that the kubelet gave up, and the pod's next one | `r1_late_del` | `r1_late_del_of_an_earlier_sandbox` |
//! | R2 | a successor elsewhere, and the DEL it waits for; two agents that claim at once | `r2_early_add` | `r2_successor_before_the_del` |
//! | R3 | the old sandbox' DEL, and its successor's bind | `r3_del_after_bind` | `r3_del_after_the_successor` |
//! | R4 | a node that was given up while its pod answers: agent killed, stopped, frozen, cut off; a deposed leader | `r4_two_voices` | `r4_cut_off_machine`, `r4_deposed_leader`; under seeds: `sessions.rs` |
//! | R5 | DELs from before a reboot, and the new sandboxes | `r5_reboot` | `r5_dels_after_a_reboot` |
//! | R6 | a garbage collection that has looked already, and what came since | `r6_late_collection` | `r6_collection_of_what_was_seen` |
//! | R7 | the leader's end at each step of a hand-over | `r7_leader_killed` | `r7_leader_fails_at_each_step` |
//! | R8 | a scale 3 → 2 → 3, and strangers | `r8_scale` | `r8_scaled_away_and_back` |
//! | R9 | two families of one pod, of which one succeeds | `r9_half_a_pod` | `r9_half_a_pair` |
//! | R10 | wall clocks that are hours apart, and jump | `r10_clocks` | `r10_wall_clocks_jump` |
//! | R11 | a DEL, and the interface that it leaves standing | `r11_link_stays` | |
//! | R12 | a wrong word that a sandbox or its node is gone, and the pod that lives | `r12_wrong_word` | |
//! | R13 | a DEL that is lost for ever while its node lives, and the pod's next node | `r13_lost_del` | under seeds: `sessions.rs` |
//!
//! What shows that a test can fail stands beside it: the same judgement where a safeguard is missing.

mod moving;
mod site;

mod r10_clocks;
mod r11_link_stays;
mod r12_wrong_word;
mod r13_lost_del;
mod r1_late_del;
mod r2_early_add;
mod r3_del_after_bind;
mod r4_two_voices;
mod r5_reboot;
mod r6_late_collection;
mod r7_leader_killed;
mod r8_scale;
mod r9_half_a_pod;
