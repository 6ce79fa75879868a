//! Maps of the past.

use crate::world::*;
use berth_testkit::polling::wait_for;
use serde_json::Value;

const PARTS: [&str; 3] = ["10.0.0.0/16", "10.0.0.0/29", "fd00:3::/64"];

fn maps(world: &World, at_wall_ms: u64) -> [Value; 3] {
    PARTS.map(|cidr| {
        let mut map = Value::Null;
        wait_for("the index", || {
            map = world.get(&format!(
                "Usage/GetAddressMap?cidr={cidr}&at_wall_ms={at_wall_ms}"
            ));
            map["error"]["code"] != "REFUSAL_CODE_UNAVAILABLE"
        });
        assert!(map["states"].is_string(), "{map}");
        map["states"].take()
    })
}

/// Promise: the map of a past moment is the map that was shown then, in both families, also after a restart.
#[test]
fn the_past_is_what_was_shown() {
    let mut world = World::new("10.0.0.0/16 --ipv6-cidr fd00:3::/64");
    let steps: [fn(&World); 7] = [
        |world| {
            world.add_all(
                "worker-1",
                (0..3).map(|number| format!("shop/web-{number}")),
            )
        },
        |world| world.del("shop/web-1"),
        |world| drop(world.ctl("claim create shop/db-0 --vswitch pods")),
        |world| drop(world.ctl("reservation set 10.0.200.0/24 --owner storage")),
        // More than one segment of the index.
        |world| {
            (0..42).for_each(|job| {
                world.add_all(
                    "worker-2",
                    (0..100).map(|number| format!("batch/job-{job}-{number}")),
                )
            })
        },
        |world| drop(world.add("shop/db-0")),
        |world| drop(world.ctl("reservation delete 10.0.200.0/24")),
    ];
    let mut shown: Vec<(u64, [Value; 3])> = Vec::new();
    for step in steps {
        step(&world);
        let (at, now) = (now_ms(), maps(&world, 0));
        assert!(
            shown.iter().all(|(_, earlier)| *earlier != now),
            "each step shows"
        );
        shown.push((at, now));
        assert!(shown.iter().all(|(at, then)| maps(&world, *at) == *then));
    }
    assert_eq!(shown[0].1[1], "bb444111");
    let member = &mut world.cluster.members()[0];
    member
        .kill()
        .and_then(|()| member.restart())
        .expect("a restart");
    world.cluster.wait_until_ready().expect("ready");
    assert!(
        shown
            .iter()
            .rev()
            .all(|(at, then)| maps(&world, *at) == *then)
    );
}
