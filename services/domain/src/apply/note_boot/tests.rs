use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::Policy;
use crate::version::V13;

const HOME: &str = "192.0.2.1";
const ELSEWHERE: &str = "192.0.2.2";
const DYNAMIC: &str = "10.0.0.5";
const STATIC: &str = "10.0.0.9";

fn boot(text: &str) -> BootId {
    name(text, BootId::new)
}

fn call(world: &mut World, boot_id: &str, address: &str) {
    world.done(Command::NoteBoot(NoteBoot {
        node: world.nodes[0],
        boot: boot(boot_id),
        address: ip(address),
    }));
}

/// Returns a world in which boot-1 at `HOME` has the dynamic sandbox "a" and the static sandbox
/// "s", and boot-2 has called from `address`.
fn second_boot_at(address: &str) -> World {
    let mut world = World::new();
    world.raise(V13);
    call(&mut world, "boot-1", HOME);
    world.claim(STATIC, Policy::Never);
    world.bind(world.add("a", DYNAMIC));
    world.bind(world.add_static("s", STATIC));
    call(&mut world, "boot-2", address);
    world
}

fn in_second_boot(bind: Bind) -> Bind {
    Bind {
        boot: boot("boot-2"),
        ..bind
    }
}

fn is_kept(world: &World, container: &str) -> bool {
    let row = world.ledger.allocation(&key(container));
    row.is_some_and(|row| row.boot == boot("boot-1"))
}

/// Promise: no ADD, DEL or GC of a boot at another IP address takes an address from the old boot.
/// Control: after a reboot at the same IP address, each of these calls does.
#[test]
fn a_clones_calls_free_nothing() {
    for (address, is_clone) in [(ELSEWHERE, true), (HOME, false)] {
        let mut world = second_boot_at(address);
        let mut same_pod = in_second_boot(world.add("b", "10.0.0.6"));
        same_pod.pod = world.add("a", DYNAMIC).pod;
        world.bind(same_pod);
        assert_eq!(is_kept(&world, "a"), is_clone);

        let mut world = second_boot_at(address);
        let same_sandbox = in_second_boot(world.add("a", "10.0.0.6"));
        let same_claim = in_second_boot(world.add_static("t", STATIC));
        for (bind, old) in [(same_sandbox, "a"), (same_claim, "s")] {
            assert_eq!(world.apply(Command::Bind(bind)).result.is_err(), is_clone);
            assert_eq!(is_kept(&world, old), is_clone);
        }

        let mut world = second_boot_at(address);
        for (container, proof) in [("a", Proof::Del), ("s", Proof::Collect)] {
            let row = world.ledger.allocation(&key(container));
            let release = Release {
                boot: boot("boot-2"),
                generation: row.map(|row| row.generation),
                proof,
                ..world.del(container)
            };
            assert_eq!(world.release(release), !is_clone);
        }
    }
}

/// Promise: a clone's agent leaves the old boot its addresses, however often the clone reboots,
/// until a boot at the old IP address opens a session.
#[test]
fn a_clones_session_frees_nothing() {
    let mut world = second_boot_at(ELSEWHERE);
    let node = world.nodes[0];
    for number in 2..16 {
        let boot_id = format!("boot-{number}");
        call(&mut world, &boot_id, ELSEWHERE);
        world.open(node, &boot_id, Revision(0));
        assert!(is_kept(&world, "a") && is_kept(&world, "s"), "{boot_id}");
    }
    assert_eq!(world.ledger.displaced_allocations(node).count(), 2);
    assert!(world.ledger.node(node).expect("a node").boots.len() <= 6);
    call(&mut world, "last", HOME);
    world.open(node, "last", Revision(0));
    assert_eq!(world.ledger.node_allocations(node).count(), 0);
}

/// Promise: only the expiry of the old boot's own session proves that its static address is
/// blocked. The expiry of the clone's session does not.
#[test]
fn only_the_old_boots_lease_counts() {
    for has_expired in [false, true] {
        let mut world = second_boot_at(ELSEWHERE);
        let node = world.nodes[0];
        world.done(Command::SetVSwitch(SetVSwitch {
            lease: true,
            ..set_vswitch(None)
        }));
        for (boot_id, expires) in [("boot-1", has_expired), ("boot-2", true)] {
            let epoch = world.open(node, boot_id, Revision(0));
            world.open(node, boot_id, world.ledger.revision());
            if expires {
                world.done(Command::ExpireSession(ExpireSession { node, epoch }));
            }
        }
        let successor = Bind {
            node: world.nodes[1],
            ..world.add_static("t", STATIC)
        };
        let result = world.apply(Command::Bind(successor)).result;
        let is_refused = matches!(result, Err(Refusal::HeldByLiveHolder { .. }));
        assert_eq!(is_refused, !has_expired, "{result:?}");
        assert!(is_kept(&world, "a"));
    }
}

/// Promise: a machine with several IP addresses has rebooted if it calls from any of them.
#[test]
fn any_known_address_shows_a_reboot() {
    let mut world = second_boot_at(ELSEWHERE);
    call(&mut world, "boot-1", ELSEWHERE);
    world.open(world.nodes[0], "boot-2", Revision(0));
    assert!(!is_kept(&world, "a"));
}
