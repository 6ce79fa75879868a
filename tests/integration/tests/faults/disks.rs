//! Disks that are slow, that fail, and that are full.

use crate::turns::turn;
use berth_integration::ground::{Disturbed, Ground, Member, Setup};
use berth_integration::load::Recorder;
use berth_integration::power::disk::Mounted;
use berth_integration::record::{Answer, Call};
use berth_integration::run::Run;
use berth_integration::script::{LEADER, Script};
use berth_testkit::polling::{PATIENCE, wait_for, wait_within};
use berth_testkit::shell::run as shell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the quickest of several new allocations takes, while each sync of each member takes this long.
fn quickest_on_slow_disks(run: &Run, sync: Duration) -> Duration {
    let members = run.ground.members.iter();
    let _slow: Vec<_> = members
        .map(|member| Disturbed::slow_barrier(member, sync))
        .collect();
    let allocations = run.await_allocations(8);
    let took = allocations
        .iter()
        .filter_map(|call| Some(call.ended_us? - call.began_us));
    Duration::from_micros(took.min().expect("they were answered"))
}

/// Promise: durable means that the sync returned on a quorum: no new allocation is quicker than the disks.
#[test]
fn an_allocation_waits_for_the_syncs() {
    let _turn = turn();
    let run = Run::shipped(21);
    let sync = Duration::from_millis(200);
    let quickest = quickest_on_slow_disks(&run, sync);
    assert!(quickest >= sync, "{quickest:?}");
    run.finish().assert_good();
}

/// Negative control: without the barrier allocations are quicker than the disks, and the same look shows it.
#[test]
fn an_allocation_that_waits_for_no_sync_is_found() {
    let _turn = turn();
    let quickest = quickest_on_slow_disks(&Run::planted(21, "no-barrier"), PATIENCE);
    assert!(quickest < PATIENCE, "{quickest:?}");
}

/// A leader whose disk fails in this way must end by itself, and say why. Then it is started again.
fn assert_leader_ends(run: &mut Run, fail: impl Fn(&Member) -> Disturbed) {
    run.await_service();
    let leader = run.ground.member(run.ground.await_leader());
    let failing = fail(leader);
    let ended = leader.ended_within(PATIENCE);
    drop(failing);
    let status = ended.expect("it goes on with a disk that fails");
    let said = leader.said();
    assert!(
        !status.success() && said.contains("Input/output error"),
        "{status}: {said}"
    );
    leader.start(&[]);
}

/// Promise: a storage error ends the process, which says so; nothing retries a sync.
#[test]
fn a_failed_sync_ends_the_process() {
    let _turn = turn();
    let mut run = Run::shipped(22);
    assert_leader_ends(&mut run, |member| Disturbed::syncs(member, "error=EIO"));
    run.ground.await_whole();
    assert_leader_ends(&mut run, Disturbed::failing_barrier);
    run.await_service();
    run.finish().assert_good();
}

/// Negative control: a store that does not heed it goes on.
#[test]
fn an_unheeded_failed_sync_is_found() {
    let mut script = Script::start(|_| Setup::planted("ignore-sync-errors"));
    let _failing = Disturbed::failing_barrier(script.ground.member(LEADER));
    // A member applies only what it has synced.
    script.await_applied(script.add(&[LEADER], &script.sandbox()));
    assert!(script.ground.member(LEADER).runs());
}

/// A disk of its own for each member, small enough to be filled.
struct SmallDisks {
    // Before the files below them.
    mounted: Vec<Mounted>,
    _folder: tempfile::TempDir,
}

const DISK_BYTES: u64 = 160 << 20;
const MIB: u64 = 1 << 20;
/// Below so much the leader takes no new work.
const LOW_MIB: u64 = 40;

impl SmallDisks {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mounted = (1..=3).map(|number| {
            let image = folder.path().join(format!("disk-{number}"));
            let target = folder.path().join(format!("mounted-{number}"));
            let file = File::create(&image).and_then(|file| file.set_len(DISK_BYTES));
            file.expect("room for a sparse file");
            fs::create_dir(&target).expect("a folder");
            // No blocks kept for root, who everybody is here.
            shell(
                "mkfs.ext4",
                &["-q", "-F", "-m", "0", &image.to_string_lossy()],
            );
            Mounted::mount(&image, &target)
        });
        Self {
            mounted: mounted.collect(),
            _folder: folder,
        }
    }

    fn path(&self, number: usize) -> &Path {
        &self.mounted[number - 1].path
    }

    /// The setup of a member with its data here.
    fn apply(&self, mut setup: Setup, number: usize) -> Setup {
        setup.data = Some(self.path(number).join("data"));
        setup
            .with("BERTH_DISK_LOW_MIB", &LOW_MIB.to_string())
            .with("BERTH_BALLAST_MIB", "8")
    }

    /// A file that leaves so much room.
    fn fill(&self, number: usize, leave_bytes: u64) -> Filler {
        let path = self.path(number).join("filler");
        let room = shell(
            "stat",
            &["-f", "-c", "%a %S", &self.path(number).to_string_lossy()],
        );
        let numbers: Vec<u64> = room
            .split_whitespace()
            .filter_map(|word| word.parse().ok())
            .collect();
        let free = numbers[0] * numbers[1];
        let length = (free.saturating_sub(leave_bytes)).to_string();
        shell("fallocate", &["-l", &length, &path.to_string_lossy()]);
        Filler(path)
    }

    /// A file that leaves no room at all.
    fn fill_up(&self, number: usize) -> Filler {
        let path = self.path(number).join("filler");
        let fill = format!("cat /dev/zero > {} 2>/dev/null || true", path.display());
        shell("sh", &["-c", &fill]);
        Filler(path)
    }
}

struct Filler(PathBuf);

impl Drop for Filler {
    fn drop(&mut self) {
        fs::remove_file(&self.0).expect("it is ours");
    }
}

fn with_small_disks(disks: &SmallDisks) -> Run {
    Run::start(24, Recorder::default(), |number| {
        disks.apply(Setup::shipped(), number)
    })
}

/// Whether a leader whose disk is nearly full hands over while another has room.
fn hands_over(ground: &Ground, disks: &SmallDisks, limit: Duration) -> (bool, Filler) {
    let leader = ground.await_leader();
    let filler = disks.fill(leader, LOW_MIB / 2 * MIB);
    let moved = wait_within(limit, || ground.is_led_by_other_than(leader));
    (moved.is_ok(), filler)
}

/// How long the negative control is watched. A leader checks its disk once a second.
const KEEPS_LEADING_FOR: Duration = Duration::from_secs(3);

/// Promise: a leader whose disk is nearly full hands over to one with room; with no room anywhere ADD is refused as
/// disk-low while DEL and reads are served, nobody dies, and all goes on once there is room.
#[test]
fn full_disks_stop_new_work_only() {
    let _turn = turn();
    let disks = SmallDisks::new();
    let mut run = with_small_disks(&disks);
    run.await_service();
    let (moved, first) = hands_over(&run.ground, &disks, PATIENCE);
    assert!(moved, "it leads on with a full disk");
    run.await_service();
    drop(first);
    let all: Vec<Filler> = (1..=3)
        .map(|number| disks.fill(number, LOW_MIB / 2 * MIB))
        .collect();
    let since_us = run.load.recorder().now_us();
    let answered = |wanted: fn(&Call, &Answer) -> bool| {
        let recorder = run.load.recorder();
        !recorder
            .since(since_us, |operation| {
                wanted(&operation.call, &operation.answer)
            })
            .is_empty()
    };
    run.ground.until("an ADD refused for want of room", || {
        answered(|_, answer| matches!(answer, Answer::Refused { code, .. } if code == "DISK_LOW"))
    });
    run.ground.until("a DEL and a read that are served", || {
        answered(|_, answer| matches!(answer, Answer::Released { .. }))
            && answered(|call, answer| matches!(call, Call::Read(_)) && answer.revision().is_some())
    });
    let alive: Vec<bool> = run
        .ground
        .members
        .iter_mut()
        .map(|member| member.runs())
        .collect();
    assert_eq!(alive, [true; 3], "nobody dies of a watermark");
    drop(all);
    run.await_service();
    run.finish().assert_good();
}

/// Negative control: without the watermark a leader leads on until its disk is full.
#[test]
fn a_leader_that_does_not_look_at_its_disk_is_found() {
    let disks = SmallDisks::new();
    // These disks can be slow, which would be another reason to hand over.
    let mut script =
        Script::start(|number| disks.apply(Setup::planted("no-watermark,bear-slow-disk"), number));
    script.allow_hand_overs();
    let (moved, _filler) = hands_over(&script.ground, &disks, KEEPS_LEADING_FOR);
    assert!(!moved);
    script.add(&[LEADER], &script.sandbox());
}

/// Promise: a follower whose disk is filled up by others, to the last block, loses nothing: it lives on room that it has
/// already, or ends, and comes back once there is room.
#[test]
fn a_disk_without_any_room_loses_nothing() {
    let _turn = turn();
    let disks = SmallDisks::new();
    let mut run = with_small_disks(&disks);
    run.await_service();
    let leader = run.ground.await_leader();
    let follower = leader % 3 + 1;
    let filler = disks.fill_up(follower);
    let ended = run.ground.member(follower).ended_within(FILLS_WITHIN);
    println!("a follower without any room: {ended:?}");
    if ended.is_some_and(|status| !status.success()) {
        run.ground.member(follower).start(&[]);
        restart_holds(&mut run.ground, follower);
    }
    drop(filler);
    // It may still be ending because of an earlier write. Once it has stored something newer, it is not.
    let newer = run.await_allocations(1)[0]
        .revision()
        .expect("it was served");
    wait_for("the follower to write again", || {
        let member = run.ground.member(follower);
        if !member.runs() {
            member.start(&[]);
        }
        run.ground.views()[follower - 1]
            .as_ref()
            .is_some_and(|view| view.history >= newer)
    });
    run.finish().assert_good();
}

/// Its own ballast is room enough to start and to take what frees; if that is used up too, it ends again and says so.
fn restart_holds(ground: &mut Ground, number: usize) {
    if let Some(status) = ground.member(number).ended_within(Duration::from_secs(2)) {
        assert!(!status.success(), "it says nothing of its disk");
    }
}

/// At some hundred small writes a second.
const FILLS_WITHIN: Duration = Duration::from_secs(5);
