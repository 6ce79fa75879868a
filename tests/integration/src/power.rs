//! Power cuts under a whole cluster: each member on a disk of its own that records every write and every flush. Afterwards
//! power is cut at any moment of that record, on all three at once; the cluster is started on what is left, and must have
//! everything that was acknowledged before the moment.

#[allow(
    clippy::unwrap_used,
    dead_code,
    reason = "the store's own tests share it: there an unwrap is the failure"
)]
#[path = "../../../storage/sled/tests/root/disk.rs"]
pub mod disk;

use crate::check::{Verdict, check};
use crate::ground::{Ground, Setup};
use crate::load::{Load, Recorder};
use crate::record::{self, Answer, Record};
use crate::run::{Folder, try_fetch};
use berth_testkit::polling::{PATIENCE, wait_within};
use berth_testkit::random::Random;
use disk::{Event, Mounted, RecordingDisk, write_survivor};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// When each call began and was answered, on the disks' clock.
#[derive(Clone, Debug, Default)]
struct Moments {
    begun: BTreeMap<u64, u64>,
    answered: BTreeMap<u64, u64>,
}

/// What three disks and the clients saw.
pub struct Recording {
    disks: Vec<(Vec<Event>, Vec<u64>)>,
    moments: Moments,
    record: Record,
    /// The load begins here.
    ready: u64,
    end: u64,
    setup: Setup,
    folder: Folder,
}

// === impl Recording ===

impl Recording {
    /// Runs a cluster under load for so long after its first allocation.
    pub fn make(seed: u64, setup: &Setup, length: Duration) -> Self {
        Self::until(seed, setup, |recorder, moments, _| {
            let first_us = recorder.allocations_since(0).last()?.began_us;
            let is_over = Duration::from_micros(recorder.now_us() - first_us) >= length;
            moments.answered.values().copied().max().filter(|_| is_over)
        })
    }

    /// Ends with the answer to an allocation during which no disk was flushed. Only a broken cluster gives one.
    pub fn until_unflushed_allocation(seed: u64, setup: &Setup) -> Self {
        Self::until(seed, setup, |recorder, moments, disks| {
            let flushes: Vec<u64> = disks.iter().flat_map(RecordingDisk::flushes).collect();
            let allocations = recorder.allocations_since(0);
            allocations.iter().find_map(|call| {
                let during = *moments.begun.get(&call.id)?..*moments.answered.get(&call.id)?;
                (!flushes.iter().any(|at| during.contains(at))).then_some(during.end)
            })
        })
    }

    /// Records until `last_moment` names one.
    fn until(
        seed: u64,
        setup: &Setup,
        last_moment: impl Fn(&Recorder, &Moments, &[RecordingDisk]) -> Option<u64>,
    ) -> Self {
        let clock: Arc<AtomicU64> = Arc::default();
        let moments: Arc<Mutex<Moments>> = Arc::default();
        let disks: Vec<_> = (0..3)
            .map(|_| RecordingDisk::mount_by(Arc::clone(&clock)))
            .collect();
        let recorder = {
            let (clock, moments) = (Arc::clone(&clock), Arc::clone(&moments));
            Recorder::telling(Box::new(move |id, is_answer| {
                let at = clock.fetch_add(1, Ordering::SeqCst);
                let mut moments = moments.lock();
                if is_answer {
                    moments.answered.insert(id, at)
                } else {
                    moments.begun.insert(id, at)
                };
            }))
        };
        let folder = Folder::new(seed);
        let data = |number: usize| disks[number - 1].path().join("data");
        let ground = Ground::start(folder.path(), |number| on(setup, data(number)));
        let clients = ground.network().clients().path().into();
        let load = Load::start(clients, seed, recorder);
        let ready = clock.load(Ordering::SeqCst);
        let end = 1 + ground.until("the end of the recording", || {
            let moments = moments.lock().clone();
            last_moment(load.recorder(), &moments, &disks)
        });
        let record = load.finish();
        drop(ground);
        let disks = disks
            .into_iter()
            .map(RecordingDisk::finish_with_moments)
            .collect();
        let moments = moments.lock().clone();
        let setup = setup.clone();
        Self {
            disks,
            moments,
            record,
            ready,
            end,
            setup,
            folder,
        }
    }

    /// Cuts power at a moment of the load and looks at what the cluster is after that.
    pub fn cut(&self, random: &mut Random) -> Verdict {
        self.cut_at(random.between(self.ready, self.end), Some(random))
    }

    /// Cuts power at the end of the recording. Only what was flushed survives.
    pub fn cut_at_the_end(&self) -> Verdict {
        self.cut_at(self.end, None)
    }

    fn cut_at(&self, moment: u64, mut random: Option<&mut Random>) -> Verdict {
        let mut record = self.known_at(moment);
        let images = Folder::in_memory();
        let mounted: Result<Vec<Mounted>, String> = (0..)
            .zip(&self.disks)
            .map(|(number, (events, moments))| {
                let before = moments.partition_point(|at| *at < moment);
                let file = images.path().join(format!("disk-{number}"));
                let target = images.path().join(format!("mounted-{number}"));
                write_survivor(&file, &events[..before], random.as_deref_mut());
                fs::create_dir(&target).expect("a folder");
                Mounted::try_mount(&file, &target)
            })
            .collect();
        let mounted = match mounted {
            Ok(mounted) => mounted,
            Err(why) => return Verdict::unusable(format!("a disk cannot be mounted: {why}")),
        };
        let logs = self.folder.path().join(format!("cut-{moment}"));
        fs::create_dir_all(&logs).expect("a folder for logs");
        let data = |number: usize| mounted[number - 1].path.join("data");
        let mut ground = Ground::resume(&logs, |number| on(&self.setup, data(number)));
        let fetched = comes_back(&mut ground).and_then(|()| try_fetch(&ground, &mut record));
        drop(ground);
        let verdict = fetched.map_or_else(Verdict::unusable, |()| check(&record));
        if !verdict.violations.is_empty() {
            let saved = record::save(&record, &logs.join(record::FILE_NAME));
            saved.unwrap_or_else(|error| panic!("{}: {error}", logs.display()));
        }
        verdict
    }

    /// What clients knew at that moment: what was under way has an unknown outcome.
    fn known_at(&self, moment: u64) -> Record {
        let Moments { begun, answered } = &self.moments;
        let mut record = self.record.clone();
        record
            .operations
            .retain(|operation| begun.get(&operation.id).is_some_and(|at| *at < moment));
        let mut now_us = 0;
        for operation in &mut record.operations {
            now_us = now_us.max(operation.began_us);
            match answered.get(&operation.id) {
                Some(at) if *at < moment => now_us = now_us.max(operation.ended_us.unwrap_or(0)),
                _ => {
                    operation.ended_us = None;
                    operation.answer = Answer::Unknown {
                        why: "the power was cut".into(),
                    };
                }
            }
        }
        record.uses.retain(|item| item.from_us <= now_us);
        for item in &mut record.uses {
            item.until_us = item.until_us.filter(|until| *until <= now_us);
        }
        record
    }

    /// The runs' folder stays: something is wrong with what is in it.
    pub fn keep(&mut self) -> &Path {
        self.folder.keep();
        self.folder.path()
    }

    /// How many calls there were.
    pub fn operations(&self) -> usize {
        self.record.operations.len()
    }
}

fn on(setup: &Setup, data: PathBuf) -> Setup {
    Setup {
        data: Some(data),
        ..setup.clone()
    }
}

/// Waits until all members know a leader. The error says why they do not.
fn comes_back(ground: &mut Ground) -> Result<(), String> {
    let outcome = wait_within(PATIENCE, || {
        for member in &mut ground.members {
            if !member.runs() {
                return Some(Err(format!(
                    "member {} ended:\n{}",
                    member.number(),
                    member.log_tail()
                )));
            }
        }
        let mut views = ground.views().into_iter();
        views
            .all(|view| view.is_some_and(|view| view.leader != 0))
            .then_some(Ok(()))
    });
    outcome.map_err(|_| "there is no leader that all members know")?
}
