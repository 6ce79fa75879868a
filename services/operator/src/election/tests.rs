//! Candidates on clocks moved by hand, with one Lease between them.

use super::{Election, Now, Record, TOKENS_SINCE_S};

const DURATION_MS: u64 = 15_000;

/// A Lease as the API server keeps it.
#[derive(Default)]
struct World {
    lease: Option<Record>,
    now_ms: u64,
}

impl World {
    fn now(&self) -> Now {
        let wall_us = (TOKENS_SINCE_S + 1_000) * 1_000_000 + self.now_ms as i64 * 1_000;
        Now {
            ms: self.now_ms,
            wall_us,
        }
    }

    /// One look, and what it leads to; the token if it leads then.
    fn turn(&mut self, one: &mut Election) -> Option<u32> {
        if let Some(record) = one.read(self.lease.clone(), self.now()) {
            self.lease = Some(record.clone());
            one.record_write(record, self.now_ms);
        }
        one.lead(self.now_ms).map(|(token, _)| token)
    }
}

fn candidate(name: &str) -> Election {
    Election::new(name.to_owned(), DURATION_MS)
}

/// Promise: one leads while it renews; when it is silent it gives up before another takes over, with a higher token.
#[test]
fn the_silent_one_gives_up_first() {
    let (mut world, mut one, mut other) = (World::default(), candidate("one"), candidate("other"));
    let first = world.turn(&mut one).expect("it leads");
    for _ in 0..20 {
        world.now_ms += 2_000;
        assert_eq!(world.turn(&mut one), Some(first));
        assert_eq!(world.turn(&mut other), None);
    }
    let silent_since_ms = world.now_ms;
    while world.turn(&mut other).is_none() {
        world.now_ms += 100;
    }
    assert_eq!(world.now_ms, silent_since_ms + DURATION_MS);
    assert_eq!(one.lead(silent_since_ms + DURATION_MS * 2 / 3), None);
    assert!(other.lead(world.now_ms).expect("it leads").0 > first);
    assert_eq!(world.turn(&mut one), None);
}

/// Promise: who gives the lease back need not be waited for.
#[test]
fn a_released_lease_is_free() {
    let (mut world, mut one, mut other) = (World::default(), candidate("one"), candidate("other"));
    let first = world.turn(&mut one).expect("it leads");
    assert_eq!(other.release(world.lease.clone().expect("a lease")), None);
    world.lease = one.release(world.lease.clone().expect("a lease"));
    assert_eq!(one.lead(world.now_ms), None);
    assert_eq!(world.turn(&mut other), Some(first + 1));
}

/// Promise: a Lease that somebody deleted takes no token back: the next one is above all before.
#[test]
fn a_deleted_lease_takes_no_token_back() {
    let (mut world, mut one, mut other) = (World::default(), candidate("one"), candidate("other"));
    let first = world.turn(&mut one).expect("it leads");
    assert_eq!(world.turn(&mut other), None);
    world.now_ms += 60_000;
    let second = world
        .turn(&mut other)
        .expect("it leads, the first was silent");
    world.lease = None;
    world.now_ms += 2_000;
    let third = world.turn(&mut one).expect("it leads");
    assert!(first < second && second < third, "{first} {second} {third}");
    assert_eq!(world.turn(&mut other), None);
}

/// Promise: after a restore of etcd the next token is above all that were used since the snapshot.
#[test]
fn a_restored_lease_takes_no_token_back() {
    let mut world = World::default();
    let take_over = |world: &mut World, name| {
        let mut next = candidate(name);
        world.turn(&mut next);
        world.now_ms += DURATION_MS;
        world.turn(&mut next).expect("it leads")
    };
    take_over(&mut world, "first");
    let snapshot = world.lease.clone();
    take_over(&mut world, "second");
    let used = take_over(&mut world, "third");
    world.lease = snapshot;
    assert!(take_over(&mut world, "fourth") > used);
}
