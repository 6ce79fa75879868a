//! What people read of a change.

use super::*;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Subnet};
use berth_domain::command::{Command, Header, SetVSwitch};
use berth_domain::id::ClusterId;
use berth_domain::version::V3;

use berthd_replica::samples::{create_vswitch, proposal};

fn header(at_ms: u64) -> Header {
    Header {
        ledger_time_ms: at_ms,
        wall_time_ms: at_ms,
    }
}

/// Promise: what was set of a vSwitch is seen in its event: what it was, and what it is; what has stayed is not repeated.
#[test]
fn what_was_set_is_shown() {
    let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
    let raise = Command::SetClusterVersion(berth_domain::command::SetClusterVersion { to: V3 });
    let made = create_vswitch("pods", "10.0.0.0/24", 0);
    let applied = ledger.apply(&header(1), vec![proposal(raise), made]);
    let text = |group: &EventGroup| {
        let shown = super::group(group, &Names::default());
        let change = shown.changes.first().expect("one").clone();
        (change.before, change.after)
    };
    let (_, new) = text(&applied.groups[1]);
    assert!(new.contains("exclusions 10.0.0.0 10.0.0.255"), "{new}");
    let row = ledger.vswitches().next().expect("made").clone();
    let ip = |text: &str| text.parse().expect("an address");
    let same = SetVSwitch {
        name: row.name.clone(),
        ipv4: row.ipv4,
        ipv6: row.ipv6,
        exclusions: Vec::new(),
        cooling_ms: row.cooling_ms,
        lease: row.lease.is_on,
        overlay_fencing: row.overlay_fencing,
        outside: None,
    };
    let range = |first, last| AddressRange {
        first: ip(first),
        last: ip(last),
    };
    let gateway = row.ipv4.map(|subnet| Subnet {
        gateway: Some(ip("10.0.0.1")),
        ..subnet
    });
    let changes = [
        (
            SetVSwitch {
                exclusions: vec![range("10.0.0.64", "10.0.0.70")],
                ..same.clone()
            },
            ["", "exclusions 10.0.0.64-10.0.0.70"],
        ),
        (
            SetVSwitch {
                cooling_ms: 90_000,
                ..same.clone()
            },
            ["exclusions 10.0.0.64-10.0.0.70", "cooling 1m 30s"],
        ),
        (
            SetVSwitch {
                ipv4: gateway,
                cooling_ms: 90_000,
                ..same.clone()
            },
            ["no gateway", "gateway 10.0.0.1"],
        ),
    ];
    for (set, [was, is]) in changes {
        let proposals = vec![proposal(Command::SetVSwitch(set))];
        let applied = ledger.apply(&header(2), proposals);
        let (before, after) = text(applied.groups.first().expect("a change"));
        assert!(
            before.contains(was) && after.contains(is),
            "{before} → {after}"
        );
        assert_ne!(before, after);
        assert!(!after.contains("fencing"), "{after}");
    }
}
