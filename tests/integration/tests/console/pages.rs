//! The console in Chromium, on three replicas with ten days of history. `browser/pages.js` uses it.

use crate::clock::Clock;
use crate::requests;
use crate::world::*;
use berth_testkit::certificates::Authority;
use berth_testkit::process::Setup;
use std::path::Path;
use std::process::Command;

const BROWSER: &str = "tests/console/browser";
const SCREENSHOTS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/console");
const MARKUP: &str = "<img␣src=x␣onerror=alert(1)>";

fn script(name: &str) -> Command {
    let installer = format!("{BROWSER}/install.sh");
    printed(&mut berth_testkit::download::command(installer));
    let mut node = Command::new("node");
    node.arg(name).current_dir(BROWSER);
    node
}

/// Twelve more pods each day in `pods`, and forty in a /16.
fn ten_days(clock: &Clock) -> World {
    let world = World::with(3, clock.setup(), "10.0.3.0/24");
    world.ctl("vswitch create batch --zone b --cidr 10.8.0.0/16 --ipv6-cidr fd00:8::/64");
    world.ctl("node register worker-3 --zone b --identity i-3");
    for day in 0..10 {
        clock.set(24 * day - 230);
        world.add_all(
            "worker-1",
            (0..12).map(|number| format!("shop/web-{day}-{number}")),
        );
        world.add_all(
            "worker-3",
            (0..40).map(|number| format!("batch/job-{day}-{number}")),
        );
    }
    clock.set(0);
    world
}

fn check_forecast(world: &World) {
    let days = |options: &str| {
        world.json(&format!("forecast pods{options}"))["items"][0]["full_in_days"]
            .as_f64()
            .expect("a date")
    };
    // 133 addresses are free, less half a day's growth since the last pods came.
    assert_eq!(world.json("forecast")["items"][0]["growth_per_day"], 12.0);
    for (options, expected) in [
        ("", 10.5),
        (" --add 60", 5.5),
        (" --growth 24", 5.3),
        (" --prefix /23", 31.9),
    ] {
        let days = days(options);
        assert!((days - expected).abs() < 0.2, "{options}: {days}");
    }
}

/// Promise: the forecast follows the history. Every page works by keyboard, passes the axe rules in both themes, shows typed
/// markup as text, and follows a new leader while it has the focus. So does `berthctl console` when
/// its server is cut off. Without a leader, a banner stays in view.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn every_page_in_a_browser() {
    let mut node = script("pages.js");
    let clock = Clock::ahead(-240);
    let mut world = ten_days(&clock);
    check_forecast(&world);
    (0..12).for_each(|number| world.del(&format!("shop/web-0-{number}")));
    world.ctl(&format!(
        "claim create shop/db-0 --vswitch pods --address 10.0.3.200 --description orders␣database --reason firewall␣{MARKUP}"
    ));
    world.ctl("claim create shop/cache-0 --vswitch pods --policy ttl=48h");
    world.add("shop/cache-0");
    world.del("shop/cache-0");
    world.ctl("vswitch tag pods warn-at=40 team=<b>shop</b>");
    world.ctl(&format!(
        "reservation set 10.8.128.0/20 --owner storage --comment {MARKUP}"
    ));
    world.add("shop/db-0");
    world.keep_asking("shop/db-0", "worker-2");
    let leader = world.leader();
    let follower = (leader + 1) % 3;
    // The console is given only the leader, and must find the other servers by itself.
    let endpoint = &world.cluster.endpoints()[leader];
    let line = format!("console --timeout 1min --endpoint {endpoint}");
    let console = Running::start(&mut world.command(&line));
    let members = world.cluster.members();
    node.args([&console.line(), SCREENSHOTS, members[follower].name()]);
    node.args(
        members
            .iter()
            .map(|one| format!("{},{}", one.name(), one.http())),
    );
    requests::serve(&mut node, &mut world, &clock);
}

/// Promise: the console shows a pod's NetworkPolicies and the denied connections, filters them, and shows typed markup as text.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn policies_in_a_browser() {
    let (world, _facts) = crate::policies::world_with_denials();
    let url = format!("http://{}/", world.http);
    printed(script("policies.js").args([&url, SCREENSHOTS]));
}

/// Promise: the console draws a namespace's calls with the denied ones marked, and lists the candidates behind a node's address.
/// Nodes, claims and subnets can be sorted, filtered and exported, and long names fit. A workload's pods share one lane.
/// Drawings of 12 and 40 workloads cover nothing. Exports have berthctl's headers, and import into another cluster.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn flows_and_lists_in_a_browser() {
    let (world, _facts) = crate::flows::world_with_flows();
    world.ctl("vswitch create production-eu-central-1a-private-pods --zone eu-central-1a --cidr 10.9.0.0/16 --ipv6-cidr fd00:9::/64 --exclude 10.9.8.0/24 --cooling 7m");
    world.ctl("vswitch tag production-eu-central-1a-private-pods team=@shop");
    for name in [
        "monitoring/prometheus-kube-prometheus-stack-prometheus-0",
        "shop/cache-0",
    ] {
        world.ctl(&format!(
            "claim create {name} --vswitch production-eu-central-1a-private-pods --description =1+1;@Köln,{MARKUP}"
        ));
    }
    let url = format!("http://{}/", world.http);
    let exports = tempfile::tempdir().expect("a folder");
    let denied = world.json("flows --denied");
    let caller = denied["items"][0]["source"]["address"].as_str();
    printed(
        script("flows.js")
            .args([&url, SCREENSHOTS])
            .arg(exports.path())
            .arg(caller.expect("an address")),
    );
    check_headers(&world, exports.path());
    check_import(&world, exports.path());
}

fn check_headers(world: &World, exports: &Path) {
    let header = |csv: &str| {
        let line = csv.trim_start_matches('\u{feff}').lines().next();
        Vec::from_iter(line.expect("a header").split(',').map(str::to_owned))
    };
    // berthctl leaves out a list that is empty in all rows, and has no column for a node's health.
    for (file, commands, others) in [
        ("subnets.csv", "subnet list,forecast", "NAMESPACES"),
        ("claims.csv", "claim list", "SECURITY_GROUPS"),
        ("nodes.csv", "node list", "HEALTH"),
        ("flows-incomplete.csv", "flows", ""),
    ] {
        let mut columns = header(&std::fs::read_to_string(exports.join(file)).expect(file));
        for command in commands.split(',') {
            let known = header(&world.ctl(&format!("{command} -o csv")));
            columns.retain(|column| !known.contains(column));
        }
        assert_eq!(columns.join(","), others, "{file}");
    }
}

fn check_import(world: &World, exports: &Path) {
    let copy = World::new("10.0.3.0/24");
    let mut import = copy.command("import csv subnets.csv claims.csv --timeout=1min");
    printed(import.current_dir(exports));
    for (list, fields) in [
        (
            "subnet list",
            "name zone ipv4_cidr ipv6_cidr ipv4_gateway ipv6_gateway exclusions cooling_ms tags",
        ),
        ("claim list", "name addresses vswitch policy description"),
    ] {
        let [original, imported] = [world, &copy].map(|world| world.json(list));
        for field in fields.split(' ') {
            let values = |list: &serde_json::Value| {
                [0, 1].map(|at| list["items"][at].get(field).expect(field).clone())
            };
            assert_eq!(values(&imported), values(&original), "{list}: {field}");
        }
    }
}

/// Promise: the pages of a pod, an address and a subnet say what the outside sees, and a BGP session that is down is listed first.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn announcements_in_a_browser() {
    let world = crate::outside::world_with_bgp();
    let url = format!("http://{}/", world.http);
    printed(script("outside.js").args([&url, SCREENSHOTS]));
}

/// Promise: the console draws a period's holdings, exports what berthctl does, and names the slip behind an empty answer.
/// Pages give berthctl's answers and stay current, forms keep untouched values, and curl lines work.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn holdings_in_a_browser() {
    let mut node = script("holdings.js");
    let (world, start_ms) = crate::holdings::world_with_a_period();
    let url = format!("http://{}/", world.http);
    let since = crate::holdings::rfc3339(start_ms);
    let export = |format| {
        printed(
            world
                .command(&format!(
                    "holdings --since {since} -o {format} --timeout=1min"
                ))
                .env("TZ", "UTC"),
        )
    };
    let clock = Clock::ahead(0);
    let mut changing = World::with(1, clock.setup(), "10.0.3.0/24");
    let console = Running::start(&mut changing.command("console --timeout 1min"));
    node.args([&url, SCREENSHOTS, &start_ms.to_string()])
        .args(["csv", "json"].map(export))
        .arg(console.line());
    requests::serve(&mut node, &mut changing, &clock);
}

/// Promise: a subnet's page lists, sorts, filters and exports all its addresses, also beyond one page of the API, and says when it
/// cannot. Its free blocks are exact, its map has labels and colours, and each role is named and offered what it may do.
#[test]
#[ignore = "needs Node.js, Chromium and libfaketime"]
fn a_subnet_in_a_browser() {
    let (authority, folder) = (Authority::new(), tempfile::tempdir().expect("a folder"));
    let issue = |name| authority.issue(name, folder.path());
    let setup = Setup::default().client_tls(&issue("member/one"), &issue("admin/eve"));
    let world = World::with(1, setup, "10.8.0.0/16 --ipv6-cidr fd00:8::/64");
    world.add_all("worker-1", (0..520).map(|n| format!("shop/web-{n}")));
    for team in 0..10 {
        let pods = (0..12 - team).map(|n| format!("team-{team}/job-{team}-{n}"));
        world.add_all("worker-2", pods);
    }
    world.ctl("allocation release shop/web-7 --force");
    world.ctl("claim create shop/db-0 --vswitch pods --address 10.8.64.0");
    world.ctl(&format!(
        "reservation set 10.8.128.0/20 --owner =1+1 --comment Köln;@SUM(A1),\"x\"␣{MARKUP}"
    ));
    let observer = issue("observer/bob");
    let consoles = [
        Running::start(&mut world.command("console --timeout 1min")),
        Running::start(world.command("console --timeout 1min").envs([
            ("BERTH_TLS_CERT", &observer.cert),
            ("BERTH_TLS_KEY", &observer.key),
        ])),
    ];
    let mut node = script("subnet.js");
    printed(
        node.arg(SCREENSHOTS)
            .args(consoles.iter().map(Running::line)),
    );
}
