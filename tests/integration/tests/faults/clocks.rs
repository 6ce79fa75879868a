//! Wall clocks that jump.

use crate::turns::turn;
use berth_integration::ground::Setup;
use berth_integration::load::Recorder;
use berth_integration::record::{Answer, Call};
use berth_integration::run::Run;
use berth_integration::script::{FOLLOWERS, LEADER, Script, add};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Debian's libfaketime; it asks the linker's own search path.
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// The members' wall clocks, each its own.
struct Clocks(TempDir);

impl Clocks {
    fn new() -> Self {
        assert!(
            Path::new(LIBRARY).exists(),
            "libfaketime is in apt-packages.txt"
        );
        let clocks = Self(tempfile::tempdir().expect("a folder"));
        for number in 1..=3 {
            clocks.set(number, "+0");
        }
        clocks
    }

    fn file(&self, number: usize) -> PathBuf {
        self.0.path().join(format!("clock-{number}"))
    }

    /// So many seconds off from now on.
    fn set(&self, number: usize, offset: &str) {
        let new = self.0.path().join("new");
        let set = fs::write(&new, offset).and_then(|()| fs::rename(&new, self.file(number)));
        set.expect("a small file");
    }

    /// The setup of a member that reads its clock here.
    fn apply(&self, setup: Setup, number: usize) -> Setup {
        let with = setup.with("LD_PRELOAD", LIBRARY);
        let with = with.with(
            "FAKETIME_TIMESTAMP_FILE",
            &self.file(number).to_string_lossy(),
        );
        // Only the wall clock: the monotonic one cannot jump.
        let with = with.with("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        with.with("FAKETIME_NO_CACHE", "1")
            .with("DONT_FAKE_MONOTONIC", "1")
    }
}

/// Allocations between two jumps.
const SERVED: usize = 6;

/// Promise: a wall clock that jumps an hour shortens no cooling and no settling, and the history shows the right time once the clock is right again.
#[test]
fn jumping_clocks_violate_nothing() {
    let _turn = turn();
    let clocks = Clocks::new();
    let run = Run::start(41, Recorder::default(), |number| {
        clocks.apply(Setup::shipped(), number)
    });
    for offset in ["+3600", "-3600", "+0"] {
        for number in 1..=3 {
            clocks.set(number, offset);
            run.await_allocations(SERVED);
        }
    }
    let ended = run.finish();
    println!("{}", ended.verdict);
    let history = ended
        .record
        .histories
        .values()
        .next()
        .expect("some history");
    let walls: Vec<u64> = history.iter().map(|group| group.wall_time_ms).collect();
    let (first, last) = (
        walls.first().expect("a group"),
        walls.last().expect("a group"),
    );
    let latest = walls.iter().max().expect("a group");
    assert!(
        latest - first > 3_000_000,
        "the clocks did not jump: {first} to {latest}"
    );
    assert!(latest - last > 3_000_000, "still ahead: {first} to {last}");
    ended.assert_good();
}

/// Negative control: where the wall clock drives what expires, addresses are used again too soon.
#[test]
fn expiry_by_the_wall_clock_is_found() {
    let clocks = Clocks::new();
    let mut script = Script::start(|number| clocks.apply(Setup::planted("wall-clock"), number));
    let first = script.sandbox();
    let Answer::Bound { addresses, .. } = script.call(&[LEADER], &add(&first)) else {
        panic!("an ADD is answered with addresses");
    };
    script.recorder().uses(&first.key, &addresses, false);
    script.recorder().stops(&first.key);
    script.call(&[LEADER], &Call::Delete { attachment: first });
    clocks.set(LEADER, "+3600");
    script.write();
    // The leader's timer for the cooling is monotonic. The next leader goes by the time of the last entry.
    script.ground.member(LEADER).kill();
    script.allow_elections();
    let second = script.sandbox();
    let same_address = Call::Add {
        attachment: second.clone(),
        requested: addresses.clone(),
    };
    script.call(&FOLLOWERS, &same_address);
    script.recorder().uses(&second.key, &addresses, false);
    script.assert_breaks("A11");
}
