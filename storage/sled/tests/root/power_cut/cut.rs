//! Cutting power at a point of a record.

use super::workload::complaint;
use crate::disk::{Acknowledged, Event, Mounted, write_survivor};
use berth_testkit_core::random::Random;
use std::fs;
use std::path::{Path, PathBuf};

/// The memory file system, where there is one: every cut writes a whole disk.
const FAST_DIRECTORY: &str = "/dev/shm";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Kept,
    Bad(String),
}

pub struct Cuts<'a> {
    events: &'a [Event],
    formatted: usize,
    created: usize,
    random: Random,
}

// === impl Cuts ===

impl<'a> Cuts<'a> {
    pub fn new(events: &'a [Event], seed: u64) -> Self {
        let position = |what: Acknowledged| {
            let found = events
                .iter()
                .position(|event| matches!(event, Event::Acknowledged(is) if *is == what));
            found.unwrap()
        };
        Self {
            events,
            formatted: position(Acknowledged::Formatted),
            created: position(Acknowledged::Created),
            random: Random::new(seed),
        }
    }

    pub fn during_creation(&mut self) -> usize {
        self.between(self.formatted, self.created)
    }

    pub fn after_creation(&mut self) -> usize {
        self.between(self.created, self.events.len())
    }

    fn between(&mut self, from: usize, to: usize) -> usize {
        from + self.random.below((to - from) as u64) as usize
    }

    /// Looks at the store after a cut before event `cut`, which a random part of the unflushed writes survives.
    pub fn examine(&mut self, cut: usize) -> Verdict {
        examine(&self.events[..cut], Some(&mut self.random))
    }
}

/// Builds the disk as it could be after these events, and looks at the store on it.
pub fn examine(before: &[Event], random: Option<&mut Random>) -> Verdict {
    let fast = Path::new(FAST_DIRECTORY);
    let place = if fast.is_dir() {
        fast.to_owned()
    } else {
        std::env::temp_dir()
    };
    let directory = tempfile::tempdir_in(place).unwrap();
    let file: PathBuf = directory.path().join("disk");
    let target = directory.path().join("mounted");
    write_survivor(&file, before, random);
    fs::create_dir(&target).unwrap();
    let mounted = match Mounted::try_mount(&file, &target) {
        Ok(mounted) => mounted,
        Err(why) => return Verdict::Bad(why),
    };
    let acknowledged = before.iter().filter_map(|event| match event {
        Event::Acknowledged(what) => Some(*what),
        _ => None,
    });
    let acknowledged: Vec<_> = acknowledged.collect();
    let complaint = complaint(&mounted.path.join("data"), &acknowledged);
    drop(mounted);
    complaint.map_or(Verdict::Kept, Verdict::Bad)
}
