use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{Entries, Frontend, Table, Target, Write};

const FRONTEND: Frontend = Frontend {
    address: IpAddr::V4(Ipv4Addr::new(172, 16, 0, 1)),
    port: 53,
    transport: crate::Transport::Udp,
};
/// Every subset of four backends.
const SUBSETS: std::ops::Range<u8> = 0..16;

fn backend(number: u8) -> SocketAddr {
    ([10, 0, 0, number], 53).into()
}

fn target(subset: u8) -> Target {
    let numbers = (0..4).filter(|bit| subset >> bit & 1 == 1);
    Target {
        backends: numbers.map(backend).collect(),
        ..Target::default()
    }
}

/// Returns the writes.
fn set(table: &mut Table, target: Option<&Target>) -> Vec<Write> {
    let mut writes = Vec::new();
    let mut kernel = |write: &Write| {
        writes.push(write.clone());
        Ok::<(), ()>(())
    };
    let wanted = target.map(|target| ("shop/dns", target));
    table.set(FRONTEND, wanted, &mut kernel).expect("it fits");
    writes
}

/// Whether every slot that a program may read has one of these backends, which is a member too.
fn is_sound(entries: &Entries, allowed: &Target) -> bool {
    let count = entries.header.as_ref().map_or(0, |header| header.backends);
    (0..count as usize).all(|number| {
        let found = entries.slots.get(number).copied().flatten();
        found.is_some_and(|one| allowed.backends.contains(&one) && entries.members.contains(&one))
    })
}

/// Promise: between any two writes of any change a socket gets an old or a new backend, and a restart from there ends right.
#[test]
fn every_moment_of_a_change_is_sound() {
    let mut unsound_in_reverse = 0;
    for (old, new) in SUBSETS.flat_map(|old| SUBSETS.map(move |new| (old, new))) {
        let (mut table, either) = (Table::default(), target(old | new));
        set(&mut table, Some(&target(old)));
        let writes = set(&mut table.clone(), Some(&target(new)));
        let mut reversed = table.clone();
        for write in writes.iter().rev() {
            reversed.record(FRONTEND, [write.clone()]);
            unsound_in_reverse += u32::from(!is_sound(&reversed.entries(FRONTEND), &either));
        }
        for write in writes {
            table.record(FRONTEND, [write]);
            assert!(
                is_sound(&table.entries(FRONTEND), &either),
                "{old} to {new}"
            );
            let mut restarted = table.clone();
            set(&mut restarted, Some(&target(new)));
            let entries = &restarted.entries(FRONTEND);
            let mut slots = Vec::from_iter(entries.slots.iter().flatten().copied());
            slots.sort();
            assert_eq!(slots, target(new).backends);
            assert!(entries.members.iter().eq(&slots) && is_sound(entries, &target(new)));
            set(&mut restarted, None);
            assert_eq!(restarted, Table::default());
        }
    }
    assert!(unsound_in_reverse > 0, "the check sees a wrong order");
}

/// Promise: an unchanged frontend costs no write, and one replaced backend leaves the others alone.
#[test]
fn writes_are_few() {
    let mut table = Table::default();
    set(&mut table, Some(&target(0b0111)));
    assert_eq!(set(&mut table, Some(&target(0b0111))), []);
    assert_eq!(
        set(&mut table, Some(&target(0b1110))),
        [
            Write::Member(backend(3), true),
            Write::Slot(0, Some(backend(3))),
            Write::Member(backend(0), false),
        ]
    );
}

/// Promise: a frontend whose backends do not fit is removed whole, header first.
#[test]
fn a_full_map_removes_the_frontend() {
    let (mut table, mut accepted) = (Table::default(), Vec::new());
    set(&mut table, Some(&target(0b0001)));
    let mut kernel = |write: &Write| {
        if matches!(write, Write::Slot(2, Some(_))) {
            return Err("full");
        }
        accepted.push(write.clone());
        Ok(())
    };
    let refused = table.set(FRONTEND, Some(("shop/dns", &target(0b1111))), &mut kernel);
    assert_eq!(refused, Err("full"));
    assert_eq!(table, Table::default());
    let place = |write| accepted.iter().position(|one| *one == write);
    assert!(
        place(Write::Header(None)).expect("removed") < place(Write::Slot(1, None)).expect("too")
    );
}
