//! Power cuts.
//!
//! A store writes to ext4 on a loop device on a one-file FUSE disk that records every write and every flush, with the acknowledgements
//! in between. Afterwards power is cut at random points of that record: everything up to the last flush survives,
//! and of later writes any subset of sectors or blocks. Each such disk is mounted and opened, and must hold everything acknowledged before the cut.
//! `BERTH_POWER_CUTS` sets how many cuts.

mod cut;
mod workload;

use crate::disk::{Acknowledged, Event, RecordingDisk};
use berth_testkit_core::repetitions;
use cut::{Cuts, Verdict, examine};
use workload::Barrier;

fn cuts_wanted() -> usize {
    let wanted = std::env::var("BERTH_POWER_CUTS");
    wanted.map_or(repetitions(30, 300), |wanted| {
        wanted.parse().expect("BERTH_POWER_CUTS is a number")
    })
}

/// Runs the workload on a recording disk and returns the record.
fn record(barrier: Barrier) -> Vec<Event> {
    let disk = RecordingDisk::mount();
    workload::run(&disk, barrier);
    disk.finish()
}

#[test]
fn nothing_acknowledged_is_lost_at_a_power_cut() {
    // Pitfalls S1, S2 and S8: an acknowledged write survives any power cut, none is half there, and a cut during the creation
    // leaves a directory that is known to be unfinished.
    let events = record(Barrier::Kept);
    let mut cuts = Cuts::new(&events, 1);
    for number in 0..cuts_wanted() {
        // Every fourth one during the creation of the store.
        let cut = if number % 4 == 0 {
            cuts.during_creation()
        } else {
            cuts.after_creation()
        };
        let verdict = cuts.examine(cut);
        assert_eq!(
            verdict,
            Verdict::Kept,
            "cut {number} at event {cut} of {}",
            events.len()
        );
    }
}

#[test]
fn without_our_own_sync_the_harness_sees_the_loss() {
    // The negative control: sled's flush alone acknowledges writes that the disk has not flushed, and a cut just then loses one.
    let events = record(Barrier::Missing);
    let mut is_flushed = true;
    let mut last_unflushed = None;
    for (place, event) in events.iter().enumerate() {
        match event {
            Event::Flush => is_flushed = true,
            Event::Acknowledged(Acknowledged::Log { .. }) if !is_flushed => {
                last_unflushed = Some(place)
            }
            Event::Acknowledged(_) => is_flushed = false,
            Event::Write { .. } => {}
        }
    }
    let place = last_unflushed.expect("a write that was acknowledged without a flush");
    let verdict = examine(&events[..=place], None);
    println!("{verdict:?}");
    assert_ne!(verdict, Verdict::Kept);
}
