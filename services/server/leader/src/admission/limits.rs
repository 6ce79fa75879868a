//! Load limits that refuse a call before any work starts.

use crate::disk::Disk;
use berthd_replica::failure::Failure;
use berthd_replica::history::BACKLOG_MAX;
use berthd_replica::history::Progress;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The shortest deadline accepted for an ADD. Half of the deadline is set aside for returning the
/// reply, so a shorter one leaves too little time for the work.
pub(crate) const DEADLINE_MS_MIN: u64 = 1_000;
/// New ADDs are refused once this many requests are in flight. That is about one second of work at
/// full speed. DELs are admitted up to twice this number, so that ADDs can never block them.
pub(crate) const REQUESTS_MAX: usize = 16_384;
/// How long a caller should wait before it retries a request that was refused because the server
/// was busy.
const RETRY_AFTER_MS: u64 = 200;

/// Classifies a request by whether it uses up or frees resources. This decides which limits apply
/// to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// The request uses up resources, including disk space, so all limits apply.
    Allocate,
    /// The request frees resources or is urgent. It is admitted even when the disk is nearly full,
    /// and has a higher in-flight limit.
    Release,
}

/// Counts the calls in flight, and refuses new ones when the server is overloaded.
#[derive(Debug)]
pub struct Limiter {
    in_flight: AtomicUsize,
    /// The number of calls in flight at which ADDs are refused. DELs are refused at twice this
    /// number.
    max: usize,
}

/// A guard for an admitted call. The call counts as in flight until the guard is dropped.
#[derive(Debug)]
pub struct Admitted<'a>(&'a AtomicUsize);

// === impl Limiter ===

impl Default for Limiter {
    fn default() -> Self {
        Self::new(REQUESTS_MAX)
    }
}

impl Limiter {
    pub fn new(max: usize) -> Self {
        let in_flight = AtomicUsize::new(0);
        Self { in_flight, max }
    }

    pub fn admit(
        &self,
        effort: Effort,
        deadline_ms: u64,
        disk: &Disk,
        history: &Progress,
    ) -> Result<Admitted<'_>, Failure> {
        if effort == Effort::Allocate {
            if deadline_ms < DEADLINE_MS_MIN {
                return Err(Failure::DeadlineTooShort {
                    needed_ms: DEADLINE_MS_MIN,
                });
            }
            if let Some(free_bytes) = disk.low() {
                return Err(Failure::DiskLow { free_bytes });
            }
            if history.behind() > BACKLOG_MAX {
                return Err(busy(
                    "too many changes are waiting to be written to the history on disk",
                ));
            }
        }
        let limit = match effort {
            Effort::Allocate => self.max,
            Effort::Release => 2 * self.max,
        };
        let before = self.in_flight.fetch_add(1, Ordering::AcqRel);
        let admitted = Admitted(&self.in_flight);
        if before < limit {
            Ok(admitted)
        } else {
            Err(busy("too many requests are in progress"))
        }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

fn busy(what: &'static str) -> Failure {
    Failure::Busy {
        what,
        retry_after_ms: RETRY_AFTER_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::id::Revision;

    fn history() -> Progress {
        Progress::new(Revision(0))
    }

    /// Promise: on a disk that is nearly full an ADD is refused, and a DEL is served.
    #[test]
    fn a_low_disk_refuses_what_takes_room() {
        let (limiter, disk) = (Limiter::default(), Disk::default());
        disk.record(10, true);
        let refused = limiter
            .admit(Effort::Allocate, 5_000, &disk, &history())
            .expect_err("low");
        assert_eq!(refused, Failure::DiskLow { free_bytes: 10 });
        // The leader hands over by itself if another server votes.
        assert!(!refused.to_string().contains("raft transfer"));
        assert!(
            limiter
                .admit(Effort::Release, 5_000, &disk, &history())
                .is_ok()
        );
        disk.record(1_000, false);
        assert!(
            limiter
                .admit(Effort::Allocate, 5_000, &disk, &history())
                .is_ok()
        );
    }

    /// Promise: a deadline that cannot be kept is refused before anything starts.
    #[test]
    fn a_short_deadline_is_refused() {
        let (limiter, disk) = (Limiter::default(), Disk::default());
        let refused = limiter
            .admit(Effort::Allocate, 999, &disk, &history())
            .expect_err("short");
        assert_eq!(refused, Failure::DeadlineTooShort { needed_ms: 1_000 });
        assert!(
            limiter
                .admit(Effort::Allocate, 1_000, &disk, &history())
                .is_ok()
        );
    }

    /// Promise: a history that is too far behind slows admission of what makes more of it.
    #[test]
    fn a_late_history_refuses_what_makes_more() {
        let (limiter, disk, history) = (Limiter::default(), Disk::default(), history());
        history.add(BACKLOG_MAX + 1);
        assert!(matches!(
            limiter.admit(Effort::Allocate, 5_000, &disk, &history),
            Err(Failure::Busy {
                what: "too many changes are waiting to be written to the history on disk",
                ..
            })
        ));
        assert!(
            limiter
                .admit(Effort::Release, 5_000, &disk, &history)
                .is_ok()
        );
        history.record_durable(Revision(9), 2);
        assert!(
            limiter
                .admit(Effort::Allocate, 5_000, &disk, &history)
                .is_ok()
        );
    }

    /// Promise: with too many ADDs under way another is told to come again, a DEL is not; what ends makes room.
    #[test]
    fn too_much_under_way_is_busy() {
        let (limiter, disk, history) = (Limiter::default(), Disk::default(), history());
        let admit = |effort| limiter.admit(effort, 5_000, &disk, &history);
        let mut in_flight: Vec<_> = (0..REQUESTS_MAX)
            .map(|_| admit(Effort::Allocate).expect("room"))
            .collect();
        assert!(matches!(
            admit(Effort::Allocate),
            Err(Failure::Busy {
                what: "too many requests are in progress",
                ..
            })
        ));
        assert!(admit(Effort::Release).is_ok());
        in_flight.pop();
        assert!(admit(Effort::Allocate).is_ok());
    }
}
