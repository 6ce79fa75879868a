//! Questions about a period: `holdings`, the holders at the start of `history`, and the hints of an empty answer.

use crate::history::{both, column};
use crate::world::*;
use berth_testkit::polling::wait_for;
use std::time::{Duration, UNIX_EPOCH};

pub fn rfc3339(wall_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(wall_ms)).to_string()
}

/// A moment after all events so far, and before all later ones.
pub fn between_events() -> u64 {
    let moment_ms = now_ms() + 1;
    wait_for("a later millisecond", || now_ms() > moment_ms);
    moment_ms
}

/// shop/gone-0 ends before the returned moment and shop/web-0 after it, bank/db-0 stays, and shop/web-1 comes later.
pub fn world_with_a_period() -> (World, u64) {
    let world = World::new("10.0.3.0/24");
    for pod in ["shop/gone-0", "shop/web-0", "bank/db-0"] {
        world.add(pod);
    }
    world.del("shop/gone-0");
    world.ctl("claim create bank/vault-0 --vswitch pods --address 10.0.3.90");
    world.ctl("reservation set 10.0.3.100-110 --owner =<img␣src=x>");
    let start_ms = between_events();
    world.del("shop/web-0");
    world.add("shop/web-1");
    (world, start_ms)
}

/// Promise: both commands name who was there when a period began, and nobody who had left (control). Released columns stay in place.
#[test]
fn a_period_has_its_standing_holders() {
    let (world, start_ms) = world_with_a_period();
    let period = format!("--since {}", rfc3339(start_ms));
    for (options, expected) in [
        ("-n SHOP", &["web-0", "web-1"][..]),
        ("web-*", &["web-0", "web-1"]),
        ("10.0.3.4/24", &["db-0"]),
        ("--workload web --sort-by -from --limit 1", &["web-1"]),
        ("--filter kind=pod --limit 2", &["web-0", "db-0"]),
    ] {
        let answer = world.json(&format!("holdings {period} {options}"));
        assert_eq!(column(&answer["items"], "pod"), expected, "{options}");
    }
    let history = world.json(&format!("history -n shop {period}"));
    assert_eq!(column(&history["standing"], "pod"), ["web-0"]);
    assert_eq!(column(&history["events"], "cause"), ["release", "bind"]);
    for options in [
        "-o table",
        "-o csv --all",
        "-o yaml",
        "--filter namespace=bank",
    ] {
        let text = world.ctl(&format!("history {period} {options}"));
        assert!(
            text.contains("db-0") && !text.contains("gone-0"),
            "{options}: {text}"
        );
    }
    let csv = world.ctl("history --pod shop/web-1 -o csv");
    let released = "REVISION,TIME,CAUSE,KIND,KEY,BEFORE,AFTER,REASON,CHAIN,LEDGER_TIME_MS,PRINCIPAL,REQUEST_ID,TRACE_ID,";
    let fields = ",10.0.3.5,default,shop,web-1,web-1-worker-1,web,worker-1,eth0,pods,";
    assert!(csv.starts_with(released) && csv.contains(fields), "{csv}");
}

/// Promise: `history` takes the ranges, patterns and combinations of `holdings`, and shows no other holder's events (control).
#[test]
fn history_takes_what_holdings_takes() {
    let (world, _) = world_with_a_period();
    for (options, expected) in [
        ("web-*", "bind release bind"),
        ("--workload shop/web --limit 2", "release bind"),
        ("Shop/Gone-0", "bind release"),
        ("10.0.3.4/24 --pod db-0", "bind"),
        ("10.0.3.4/30 -n sh* --node worker-? --subnet pods", "bind"),
        ("10.0.3.90,10.0.3.105-120", "create-claim note-vswitch"),
        ("--claim vault-0 --cluster default", "create-claim"),
        ("web-0 --node other-*", ""),
    ] {
        let answer = world.json(&format!("history {options}"));
        assert_eq!(
            column(&answer["events"], "cause").join(" "),
            expected,
            "{options}"
        );
    }
}

/// Promise: an empty answer names the slip in its question. A sound question gets no hint (control).
#[test]
fn an_empty_answer_names_the_slip() {
    let (world, start_ms) = world_with_a_period();
    let too_late = format!("--pod shop/gone-0 --since {}", rfc3339(start_ms));
    for command in ["history", "holdings"] {
        for (options, expected) in [
            ("-n shpo", "did you mean shop?"),
            ("--node wroker-1", "did you mean worker-1"),
            ("--pod shop/db-0", "did you mean bank/db-0?"),
            ("--vswitch pod", "did you mean pods?"),
            ("--claim bank/vault", "did you mean default/bank/vault-0?"),
            ("--pod shop/web-1 -n bank", "omit one"),
            ("--ip 10.9.3.7", "no vSwitch contains"),
            ("--until 2020-01-01", "history begins"),
            ("--filter node=nope", "--filter"),
            (too_late.as_str(), "last event before the period"),
        ] {
            let said = both(&world, &format!("{command} {options}")).1;
            assert!(said.contains(expected), "{command} {options}: {said}");
        }
        assert!(world.json(&format!("{command} -n shpo"))["hints"].is_array());
        assert_eq!(both(&world, &format!("{command} --ip 10.0.3.77")).1, "");
    }
    assert!(
        both(&world, "history --since 1h --until 2h")
            .1
            .contains("ends before it begins")
    );
    world.refuses("holdings --since 1h --until 2h", "ends before it begins");
    world.refuses("holdings --since 2099-01-01", "in the future");
}

/// Promise: a cooling address says whose it was, a deleted pod what it had, and `whohas` of a name what to ask instead.
#[test]
fn what_has_ended_is_named() {
    let (world, _) = world_with_a_period();
    for (command, expected) in [
        ("whohas 10.0.3.3", "cooling, last held by shop/web-0"),
        ("whohas 10.0.3.0/29", "shop/web-0"),
        ("explain shop/web-0", "last had 10.0.3.3 on worker-1"),
    ] {
        let text = world.ctl(command);
        assert!(text.contains(expected), "{command}: {text}");
    }
    world.refuses(
        "whohas web-1",
        "10.0.3.5 on worker-1; `berthctl explain shop/web-1`",
    );
}

/// Promise: an address' holdings outlast its subnet.
#[test]
fn holdings_outlast_their_subnet() {
    let world = World::new("10.0.3.0/24");
    world.ctl("vswitch create old --zone b --cidr 10.0.9.0/24 --cooling 0s");
    world.ctl("claim create bank/vault-0 --vswitch old --address 10.0.9.9");
    world.ctl("claim delete bank/vault-0");
    world.ctl("vswitch delete old");
    let answer = world.json("holdings 10.0.9.9 --since 2020-01-01");
    assert_eq!(column(&answer["items"], "vswitch"), ["old"]);
}
