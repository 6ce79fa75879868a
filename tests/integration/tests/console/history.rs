//! Whole answers: the history's filters and exports, holders of a range, refused pods, and subnets that run out.

use crate::world::*;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Setup;
use serde_json::Value;

/// What a command prints, and what it says on stderr.
#[track_caller]
pub fn both(world: &World, line: &str) -> (String, String) {
    let output = world
        .command(line)
        .arg("--timeout=1min")
        .output()
        .expect("it runs");
    let [text, said] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert!(output.status.success(), "{line}: {said}");
    (text, said)
}

pub fn column(list: &Value, field: &str) -> Vec<String> {
    let items = list.as_array().expect("a list").iter();
    items
        .map(|value| value[field].as_str().unwrap_or_default().to_owned())
        .collect()
}

fn causes(world: &World, options: &str) -> Vec<String> {
    column(
        &world.json(&format!("history {options}"))["events"],
        "cause",
    )
}

fn pods(namespace: &str, numbers: std::ops::Range<usize>) -> impl Iterator<Item = String> {
    numbers.map(move |number| format!("{namespace}/web-{number}"))
}

/// Promise: filters find events behind any number of newer ones, a long export has each event once, and a cut one says so.
#[test]
fn the_history_is_whole_or_says_so() {
    let world = World::new("10.0.0.0/20");
    printed(
        world
            .command("claim create bank/db-0 --vswitch pods")
            .env("USER", "ada"),
    );
    for first in (0..1_600).step_by(200) {
        world.add_all("worker-1", pods("shop", first..first + 200));
    }
    for options in [
        "--filter cause=create-claim",
        "--filter kind=claim,key=db-0",
        "--filter cause!=bind,after~held,revision>1",
        "--namespace bank",
        "--by ada",
    ] {
        assert_eq!(causes(&world, options), ["create-claim"], "{options}");
    }
    assert!(causes(&world, "--namespace shop --by ada").is_empty());
    let newest = world.json("history --filter kind=allocation --limit 3");
    assert!(newest["events"].as_array().map(Vec::len) == Some(3) && newest["older_exist"] == true);
    let all = world.json("history --all");
    let revisions = all["events"]
        .as_array()
        .expect("events")
        .iter()
        .map(|one| one["revision"].as_u64());
    assert!(revisions.eq((1..=all["revision"].as_u64().expect("a revision")).map(Some)));
    assert!(all.get("left_out").is_none());
    let (csv, said) = both(
        &world,
        "history --all --verbose -o csv --filter kind=allocation",
    );
    assert_eq!((csv.lines().count(), said.as_str()), (1 + 1_600, ""));
    for format in ["table", "wide", "csv", "name", "json", "yaml"] {
        for (list, sentence) in [
            ("history", "add --all to include older ones"),
            ("allocation list --limit 500", "only the first 500 items"),
        ] {
            let (text, said) = both(&world, &format!("{list} -o {format}"));
            assert!(said.contains(sentence), "{list} -o {format}: {said}");
            assert_eq!(
                text.contains("left_out"),
                ["json", "yaml"].contains(&format)
            );
        }
    }
    let since = crate::holdings::rfc3339(crate::holdings::between_events());
    world.ctl("vswitch tag pods team=shop");
    let period = world.json(&format!("history --all --since {since}"));
    assert_eq!(column(&period["standing"], "address").len(), 1 + 1_600);
    assert!(period["events"][0].is_object());
    assert!(
        both(&world, &format!("history --since {since}"))
            .1
            .contains("only 200 of the holders")
    );
    assert_eq!(both(&world, "node list --limit 2").1, "");
    assert_eq!(
        world
            .ctl("whohas 10.0.0.0/20 -o csv")
            .lines()
            .filter(|line| line.contains("shop/web-"))
            .count(),
        1_600
    );
}

/// Promise: tables show what people did and what pods got, and say that there is more; JSON and --verbose have everything.
#[test]
fn bookkeeping_is_behind_a_flag() {
    let world = World::new("10.0.3.0/24");
    world.add("shop/web-0");
    world.del("shop/web-0");
    // This one leaves only a tombstone.
    world.del("shop/never-added");
    for format in ["table", "csv"] {
        let (text, said) = both(&world, &format!("history -o {format}"));
        assert!(
            text.contains("create-vswitch") && text.contains("bound shop/web-0 on worker-1"),
            "{text}"
        );
        assert!(
            !text.contains("tombstone") && !text.contains("answered") && said.contains("--verbose"),
            "{text}"
        );
    }
    for options in ["--verbose", "-o json", "--filter kind=tombstone"] {
        let (text, said) = both(&world, &format!("history {options}"));
        assert!(
            text.contains("never-added") && said.is_empty(),
            "{options}: {text}{said}"
        );
    }
}

/// Promise: `whohas CIDR` lists pods, claims and reservations in the order of their addresses, now and at a past moment.
#[test]
fn holders_of_a_range() {
    let world = World::new("10.0.3.0/24");
    world.add("shop/web-0");
    world.ctl("claim create shop/db-0 --vswitch pods --address 10.0.3.9");
    world.ctl("reservation set 10.0.3.12-20 --owner storage");
    let holders = |options: &str| {
        let csv = world.ctl(&format!("whohas {options} -o csv"));
        let line = |line: &str| line.split(',').take(3).collect::<Vec<_>>().join(" ");
        csv.lines().skip(1).map(line).collect::<Vec<_>>()
    };
    let before = holders("10.0.3.0/28");
    let expected = [
        "10.0.3.0-10.0.3.1 excluded ",
        "10.0.3.2 bound shop/web-0",
        "10.0.3.9 held claim default/shop/db-0",
        "10.0.3.12-10.0.3.15 excluded reserved for storage",
    ];
    assert_eq!(before, expected);
    let (then, then_ms) = (
        column(&world.json("history --limit 1")["events"], "time").remove(0),
        now_ms(),
    );
    wait_for("a later millisecond", || now_ms() > then_ms + 1);
    world.del("shop/web-0");
    world.ctl("reservation delete 10.0.3.12-20");
    assert_eq!(holders("10.0.3.2-8"), ["10.0.3.2 cooling "]);
    assert_eq!(holders("10.0.3.12-20"), [""; 0]);
    assert_eq!(holders(&format!("10.0.3.0/28 --at {then}")), expected);
    assert_eq!(world.json("whohas 10.0.3.9/24")["state"], "held");
    world.refuses("whohas 10.0.3.20-10", "10.0.3.20-10");
}

/// Promise: a refused pod is found with its reason and count, also after its leader was killed, and retries write nothing to raft.
#[test]
fn refused_pods_are_found_afterwards() {
    // Long ticks, because an ADD that is repeated after an election may count twice.
    let mut world = World::with(3, Setup::default().flag("--tick-ms", "600"), "10.0.3.0/30");
    world.add("shop/web-0");
    assert_eq!(world.json("refusals")["items"], Value::Array(Vec::new()));
    let events = |world: &World| world.json("history --all --namespace shop")["events"].clone();
    let count =
        |world: &World| world.json("refusals --pod shop/web-1")["items"][0]["count"].as_u64();
    let before = events(&world);
    // Each try waits for its answer: one that gave up early might be counted or not.
    let refusal = |world: &World| {
        let answer = world
            .runtime
            .block_on(world.client.allocate(add("shop/web-1", "worker-1")));
        answer.expect_err("no address").to_string()
    };
    (0..3).for_each(|_| drop(refusal(&world)));
    assert_eq!((count(&world), events(&world)), (Some(3), before));
    assert!(
        world
            .ctl("explain shop/web-1")
            .contains("refused an address 3 times on worker-1 (SubnetFull)")
    );
    assert!(
        both(&world, "history --pod shop/web-1")
            .1
            .contains("SubnetFull, count 3")
    );
    let leader = world.leader();
    let file = world.cluster.members()[leader].data().join("refusals");
    wait_for("the counts are saved", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text.contains("\"count\":3"))
    });
    world.cluster.members()[leader].kill().expect("killed");
    wait_for("the next leader refuses", || {
        refusal(&world).contains("no address left")
    });
    let output = world.command("refusals -o json").output().expect("it runs");
    let partial: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(
        partial["items"][0]["count"] == 1 && partial["left_out"].is_array(),
        "{partial}"
    );
    world.cluster.members()[leader].restart().expect("started");
    wait_for("both leaders' counts", || count(&world) == Some(4));
    assert_eq!(world.ctl("refusals --namespace bank -o name"), "");
}

/// Promise: a subnet below its threshold that will be full within a week is in `check` and in the metrics; a larger one is no warning.
#[test]
#[ignore = "needs libfaketime"]
fn a_subnet_that_runs_out_is_a_warning() {
    let clock = crate::clock::Clock::ahead(-54);
    let world = World::with(1, clock.setup(), "10.0.3.0/26");
    for hours in (0..=52).rev().step_by(2) {
        clock.set(-hours);
        world.add(&format!("shop/web-{hours}"));
    }
    let seconds = || {
        let metrics = get(&world.http, "/metrics").1;
        let line = metrics
            .lines()
            .find(|line| line.starts_with("berth_vswitch_full_in_seconds{"))?;
        assert!(
            line.contains("vswitch=\"pods\"") && line.contains("family=\"ipv4\""),
            "{line}"
        );
        line.rsplit(' ').next()?.parse::<f64>().ok()
    };
    let reasons = || column(&world.json("check")["warnings"], "reason");
    wait_for("the warning", || {
        reasons().contains(&"SubnetRunningOut".into())
    });
    assert!(!reasons().contains(&"SubnetNearlyFull".into()));
    let advice = world.json("check")["warnings"].to_string();
    assert!(advice.contains("Helm value `subnets`"), "{advice}");
    wait_for("three days", || {
        seconds().is_some_and(|left| (2.0..4.0).contains(&(left / 86_400.0)))
    });
    world.ctl("vswitch set pods --cidr 10.0.3.0/24");
    wait_for("more than a week", || {
        seconds().is_some_and(|left| left > 7.0 * 86_400.0)
    });
    assert!(!reasons().contains(&"SubnetRunningOut".into()));
}
