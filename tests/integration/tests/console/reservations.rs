//! Reservations and tags.

use crate::world::*;
use berth_testkit::polling::wait_for;
use serde_json::json;

/// Promise: no pod gets a reserved address until the reservation's end, and `check` warns of the full subnet.
#[test]
fn reserved_until_its_end() {
    let world = World::new("10.0.3.0/29");
    world.ctl("reservation set 10.0.3.2-5 --owner storage");
    assert_eq!(
        world.json("check")["warnings"]
            .to_string()
            .matches("Subnet")
            .count(),
        0
    );
    assert!(world.add("shop/web-0").starts_with("10.0.3.6"));
    world.ctl("vswitch set pods --exclude=");
    assert!(world.ctl("whohas 10.0.3.3").contains("storage"));
    world.fails("shop/web-1", "worker-1");
    assert!(
        world
            .ctl("check")
            .contains("warning: VSwitch pods: 10.0.3.0/29 is 100 % full")
    );
    world.ctl("reservation set 10.0.3.2-5 --for 8s");
    wait_for("its end", || {
        world.ctl("reservation list -o name").is_empty()
    });
    assert!(world.add("shop/web-1").starts_with("10.0.3.2"));
    assert!(
        world
            .ctl("history --words END␣date")
            .contains("10.0.3.2-10.0.3.5 (storage; until")
    );
    world.ctl("check --history");
}

/// Promise: a reservation takes nobody's address, and its end frees nothing that is excluded.
#[test]
fn reservations_overlap_nothing() {
    let world = World::new("10.0.3.0/24 --exclude 10.0.3.199");
    let before = world.json("vswitch show pods")["exclusions"].take();
    world.add("shop/web-0");
    world.ctl("reservation set 10.0.3.200-210 --owner storage");
    for (line, why) in [
        ("reservation set 10.0.3.2-9 --owner web", "10.0.3.2 (bound)"),
        (
            "reservation set 10.0.3.210-220 --owner web",
            "(reserved for storage) overlaps",
        ),
        (
            "reservation set 10.0.3.190-199 --owner web",
            "exclusion 10.0.3.199",
        ),
        (
            "reservation set 192.0.2.1 --owner web",
            "outside every subnet",
        ),
        ("reservation set 10.0.3.50 --owner web --until 3d", "--for"),
        ("reservation delete 10.0.3.192/27", "its exact range"),
        (
            "vswitch set pods --add-exclude 10.0.3.205",
            "(reserved for storage) would overlap",
        ),
        ("vswitch set pods --cidr 10.0.3.0/25", "outside the subnet"),
    ] {
        world.refuses(line, why);
    }
    assert_eq!(
        world.json("vswitch set pods --cooling 1min")["exclusions"],
        before
    );
    for _ in 0..2 {
        world.ctl("reservation delete 10.0.3.200-210 --request-id once");
    }
    assert_eq!(world.json("vswitch show pods")["exclusions"], before);
}

/// Promise: tags change one by one, and warn-at sets the threshold however it is spelt.
#[test]
fn tags() {
    let world = World::new("10.0.3.0/24");
    world.ctl("vswitch tag pods team=shop,stage=test old=1");
    assert_eq!(
        world.json("vswitch tag pods stage=live old- Warn_At=90%")["tags"],
        json!({"team": "shop", "stage": "live", "warn-at": "90%"})
    );
    assert_eq!(world.json("forecast")["items"][0]["warning_percent"], 90);
    world.refuses("vswitch tag pods warn-at=0.9", "warn-at=90");
    assert_eq!(
        ["shop", "web"]
            .map(|team| world.ctl(&format!("vswitch list -o name --filter tags.team={team}"))),
        ["pods\n", ""]
    );
}
