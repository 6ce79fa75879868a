//! R10: how long an address rests, or a session lives, is decided by somebody else's clock. Peers: it is used again too early.

use std::fs;
use std::path::{Path, PathBuf};

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::voices::is_shared;
use berth_proto::v1::CreateVSwitchRequest;
use berth_testkit::namespace::apart;
use berth_testkit::process::Setup;
use tempfile::TempDir;

use super::site::{Site, Wanted};

/// Debian's libfaketime. The monotonic clock is left alone: it cannot jump.
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// The servers' wall clock.
struct Clock(TempDir);

// === impl Clock ===

impl Clock {
    fn new() -> Self {
        assert!(Path::new(LIBRARY).exists(), "it is in apt-packages.txt");
        let clock = Self(TempDir::with_prefix("berth-clock-").expect("a folder"));
        clock.set("+0");
        clock
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("offset")
    }

    /// So many seconds off from now on.
    fn set(&self, offset: &str) {
        let new = self.0.path().join("new");
        let set = fs::write(&new, offset).and_then(|()| fs::rename(&new, self.file()));
        set.expect("a small file");
    }

    fn of(&self, setup: Setup) -> Setup {
        let file = self.file().to_string_lossy().into_owned();
        setup
            .variable("LD_PRELOAD", LIBRARY)
            .variable("FAKETIME_TIMESTAMP_FILE", &file)
            .variable("FAKETIME_NO_CACHE", "1")
            .variable("DONT_FAKE_MONOTONIC", "1")
    }
}

/// Five addresses, each of which rests for five minutes.
fn small(clock: &Clock, setup: Setup) -> Wanted {
    Wanted {
        subnet: ("198.51.100.0/29", "198.51.100.1"),
        cooling_ms: 300_000,
        setup: clock.of(setup),
        ..Wanted::default()
    }
}

/// All addresses are in use, one pod goes, and the servers' clock jumps by three hours. After that an address of another network has rested
/// for its twelve seconds, which is recorded.
fn jump_while_one_rests(site: &Site, clock: &Clock) {
    let pods: Vec<Pod> = (0..)
        .map(|at| Pod::new(&format!("web-{at}")))
        .take(5 - site.admin.allocations().len())
        .collect();
    for pod in &pods {
        site.add(0, pod).expect("there are so many");
    }
    let short = CreateVSwitchRequest {
        name: "short".to_owned(),
        zone: "a".to_owned(),
        // It must still rest when the clock jumps, also after a stall.
        cooling_ms: 12_000,
        ..CreateVSwitchRequest::default()
    };
    let subnet = ("203.0.113.0/24", "203.0.113.1");
    site.admin.create_vswitch_of(subnet, short);
    let mut network = site.network(0);
    network.config()["ipam"]["vswitch"] = "short".into();
    let brief = Pod::new("brief");
    site.add_by(0, &brief, &network).expect("there are many");
    site.del(0, &pods[0]);
    site.await_released(&pods[0]);
    site.del_by(0, &brief, &network);
    site.await_released(&brief);
    clock.set("+10800");
    until("it is free again", || !site.admin.cools("short"));
}

/// Promise: a wall clock that jumps shortens no rest, and between nodes whose clocks are fourteen hours apart a static address moves as ever.
#[test]
fn r10_no_wall_clock_counts() {
    apart(|| {
        let clock = Clock::new();
        let mut site = Site::new(&small(&clock, Setup::default()));
        for (node, offset) in site.nodes.iter_mut().zip(["-18000", "+32400"]) {
            let (library, offset) = (
                format!("LD_PRELOAD={LIBRARY}"),
                format!("FAKETIME={offset}"),
            );
            node.agent.kill();
            let through = ["env", &library, &offset, "DONT_FAKE_MONOTONIC=1"];
            node.agent.run_through(&through);
            node.host.inside(|| node.agent.restart());
        }
        site.admin.create_claim("db-0", "zone-a");
        let [old, new] = ["old", "new"].map(|age| Pod::of("db-0", age));
        let address = site.add(0, &old).expect("it is free");
        let witness = site.witness(&address);
        witness.hears(&old.mac());
        site.del(0, &old);
        assert_eq!(site.add(1, &new).as_ref(), Ok(&address));
        witness.hears(&new.mac());
        jump_while_one_rests(&site, &clock);
        site.assert_refused(1, &Pod::new("next"), "\"code\":101");
        witness.listen();
        assert!(!is_shared(&witness.voices()));
    });
}

/// Promise (negative control): with servers whose ledger follows the wall clock the same pod gets what has hardly cooled.
#[test]
fn r10_by_the_wall_clock_it_is_too_early() {
    apart(|| {
        let clock = Clock::new();
        let planted = Setup::default().planted(0, "wall-clock");
        let site = Site::new(&small(&clock, planted));
        jump_while_one_rests(&site, &clock);
        let next = Pod::new("next");
        until("it is given out", || site.add(1, &next).is_ok());
    });
}
