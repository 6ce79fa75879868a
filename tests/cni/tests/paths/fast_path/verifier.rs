//! How much work the programs are for the kernel's verifier.

use std::fs;

use berth_cni_tests::paths::World;
use berth_cni_tests::paths::node::Running;

/// A fifth of the kernel's limit, because one kernel counts over three times as many as another.
const VERIFIED_INSTRUCTIONS_MAX: u32 = 200_000;

/// Promise: the programs stay far below the verifier's limit, so other kernels than this one load them too.
pub fn the_programs_leave_room_for_other_kernels(world: &World, _: &[Running; 3]) {
    let node = &world.nodes[0];
    let folder = format!("/proc/{}/fdinfo", node.agent.process_id());
    let descriptors = fs::read_dir(folder).expect("the agent runs").flatten();
    let descriptions = descriptors.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    let counts = descriptions.filter_map(|description| {
        let (_, rest) = description.split_once("verified_insns:")?;
        rest.split_whitespace().next()?.parse::<u32>().ok()
    });
    let largest = counts.max().expect("Linux 5.16 or later shows the count");
    assert!(
        largest < VERIFIED_INSTRUCTIONS_MAX,
        "the verifier has checked {largest} instructions of one program; see services/datapath/bpf/verifier.h"
    );
}
