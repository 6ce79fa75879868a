//! `berthctl status`, and the verdict of `check`.

use crate::world::*;
use berth_testkit::berthctl;
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Cluster, Setup};

/// Promise: a full subnet turns the answer and the exit status, with advice that names who may own the setting.
#[test]
fn a_full_subnet_is_not_all_right() {
    let world = World::new("10.0.3.0/29");
    let status = || {
        let output = world
            .command("status --timeout=1min")
            .output()
            .expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    let (holds, text) = status();
    // The machine that runs this may be short of disk.
    assert!(
        holds && text.starts_with("All right") || text.contains("data disk"),
        "{text}"
    );
    assert!(
        text.contains("(leader)") && !text.contains("% full"),
        "{text}"
    );
    world.add_all("worker-1", (0..5).map(|pod| format!("shop/web-{pod}")));
    let (holds, text) = status();
    assert!(
        !holds && text.starts_with("NOT all right") && text.lines().count() <= 24,
        "{text}"
    );
    assert!(
        text.contains("100 % full") && text.contains("Helm value `subnets`"),
        "{text}"
    );
}

/// Promise: `check` fails while the only server's disk is too full for an ADD, also without an operator.
#[test]
fn a_full_disk_fails_the_check() {
    let setup = Setup::default().flag("--disk-low-mib", "1000000000");
    let cluster = Cluster::start_with(1, &setup).expect("a server");
    wait_for("check fails and names the disk", || {
        let mut check = berthctl::command(&cluster.endpoints());
        check.env("HOME", cluster.folder()).arg("check");
        let output = check.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stdout);
        output.status.code() == Some(1) && said.contains("the leader refuses new addresses")
    });
}
