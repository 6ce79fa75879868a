use crate::address::AddressRange;
use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::row::*;
use crate::version::{ClusterVersion, V9, V10};
use crate::{Ledger, invariant, repair};
use std::sync::Arc;

const PRIMARY: &str = "10.1.0.5";
const SECOND: &str = "10.1.0.6";

/// An ENI whose two addresses cool.
fn cooling(version: ClusterVersion) -> Cloudy {
    let mut cloud = Cloudy::at(version);
    cloud.in_use(&[PRIMARY, SECOND]);
    for (pod, address) in [("a", PRIMARY), ("b", SECOND)] {
        cloud.bind(pod, address);
        cloud.world.now_ms += 1;
        assert!(cloud.world.release(Release {
            node: cloud.node,
            ..cloud.world.del(pod)
        }));
    }
    cloud
}

fn delete() -> Command {
    let name = name("vsw-cloud", VSwitchName::new);
    Command::DeleteVSwitch(DeleteVSwitch { name })
}

fn exclude(address: &str) -> Command {
    Command::SetVSwitch(SetVSwitch {
        name: name("vsw-cloud", VSwitchName::new),
        ipv4: subnet("10.1.0.0/24", None),
        exclusions: vec![AddressRange {
            first: ip(address),
            last: ip(address),
        }],
        ..set_vswitch(None)
    })
}

/// Applies a command without the test world's check of the rules.
fn apply(ledger: &mut Ledger, command: Command) {
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: ledger.wall_time_ms(),
    };
    let mut applied = ledger.apply(&header, vec![proposal(command, "")]);
    applied.answers.remove(0).result.expect("accepted");
}

/// Loads a broken ledger from its snapshot, and raises its version.
fn upgraded(old: &Ledger) -> Ledger {
    let mut ledger = Ledger::from_records(old.compact_records()).expect("it loads");
    assert_eq!(ledger.digest(), old.digest());
    assert_ne!(invariant::check_all(&ledger), []);
    apply(
        &mut ledger,
        Command::SetClusterVersion(SetClusterVersion { to: newest() }),
    );
    ledger
}

fn repair_all(ledger: &mut Ledger) {
    for finding in repair::plan(ledger, &|_| false, 10) {
        apply(ledger, finding.command);
    }
    assert_eq!(invariant::check_all(ledger), []);
}

/// Promise (A20): no command forgets a vSwitch or an address that an ENI has. The control: version 9 does, as its logs say.
#[test]
fn nothing_on_an_eni_is_forgotten() {
    for command in [delete(), exclude(PRIMARY), exclude(SECOND)] {
        for version in [V10, newest()] {
            let said = cooling(version).world.refused(command.clone()).to_string();
            assert!(said.contains("ENI eni-1 still"), "{said}");
        }
        apply(&mut cooling(V9).world.ledger, command);
    }
}

/// Promise: an ENI without its vSwitch loads, and a repair deletes it. Its address goes to no pod, also in a new vSwitch.
#[test]
fn an_eni_without_its_vswitch_is_repaired() {
    let mut old = cooling(V9).world.ledger;
    apply(&mut old, delete());
    let mut ledger = upgraded(&old);
    apply(
        &mut ledger,
        Command::CreateVSwitch(create_vswitch("again", subnet("10.1.0.0/24", None), None)),
    );
    assert_eq!(ledger.phase(ip(PRIMARY)), Phase::Quarantined);
    repair_all(&mut ledger);
    assert!(ledger.jobs().map(|job| job.work).eq([Work::DeleteEni]));
    assert_eq!(ledger.phase(ip(PRIMARY)), Phase::Foreign);
}

/// Promise: an address that a pod or claim lists, but that counts as free, goes to nobody else, and the repair gives it back.
#[test]
fn a_listed_address_is_protected() {
    let mut world = World::at(V9);
    world.bind(world.add("a", "10.0.0.5"));
    world.claim("10.0.0.9", Policy::Never);
    for address in ["10.0.0.5", "10.0.0.9"] {
        let mut old = world.ledger.clone();
        old.install(&[Change::address(world.vswitch, ip(address), None, None)]);
        assert_eq!(old.in_use_error(ip(address)), None);
        let mut ledger = upgraded(&old);
        assert_eq!(ledger.phase(ip(address)), Phase::Quarantined);
        repair_all(&mut ledger);
        assert_eq!(ledger.address_state(ip(address)), world.state(address));
    }
}

/// Promise: a job that contradicts its ENI's row ends, and frees nothing. A sound job is no matter for a repair.
#[test]
fn a_contradicting_job_ends() {
    let mut cloud = Cloudy::new();
    let eni = cloud.in_use(&[PRIMARY, SECOND]);
    let id = cloud.begin(Plan::Unassign {
        eni,
        addresses: vec![ip(SECOND)],
    });
    cloud
        .world
        .refused(Command::Repair(Repair::MendEni { eni }));
    let astray = Job {
        node: NodeId(99),
        ..(*cloud.job(id)).clone()
    };
    cloud.world.ledger.install(&[Change::Job {
        id,
        before: None,
        after: Some(Arc::new(astray)),
    }]);
    let mut ledger = upgraded(&cloud.world.ledger);
    repair_all(&mut ledger);
    assert_eq!(ledger.phase(ip(SECOND)), Phase::Foreign);
}
