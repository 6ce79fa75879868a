//! The API as scripts call it.

use crate::world::*;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Setup;
use serde_json::Value;
use std::io::{BufRead, BufReader};

const HOST: &str = "host: localhost";
const JSON: &str = "content-type: application/json";
const DELETE: &str = "POST /api/berth.v1.Admin/DeleteVSwitch";

/// Promise: a server says where its console is, serves the committed sources, and shows few series while it is new.
#[test]
fn the_served_files_are_the_sources() {
    let mut world = World::new("10.0.3.0/24");
    assert!(
        world.cluster.members()[0]
            .log()
            .text()
            .contains(&format!("the console is at http://{}/", world.http))
    );
    for file in std::fs::read_dir("../../services/console/web").expect("the sources") {
        let file = file.expect("a file");
        let source = std::fs::read_to_string(file.path()).expect("text");
        assert!(
            get(&world.http, &format!("/{}", file.file_name().display())) == (200, source),
            "{file:?}"
        );
    }
    assert_eq!(
        ["/healthz", "/readyz", "/../Cargo.toml"].map(|path| get(&world.http, path).0),
        [200, 200, 404]
    );
    let series = get(&world.http, "/metrics")
        .1
        .lines()
        .filter(|line| line.starts_with("berth_"))
        .count();
    assert!((50..300).contains(&series), "{series}");
}

/// Promise: a gRPC token beyond the history's end is refused, and a time in the future is named.
#[test]
fn what_lies_ahead_is_named() {
    let world = World::new("10.0.3.0/24");
    let page = |token: &str| {
        let request = berth_proto::v1::ListHistoryRequest {
            page_token: token.into(),
            ..Default::default()
        };
        world.runtime.block_on(world.client.list_history(request))
    };
    assert!(page("1").is_ok(), "the control");
    let said = page("999999").expect_err("too far").to_string();
    assert!(said.contains("not issued by this cluster"), "{said}");
    for (since, is_named) in [("2099-01-01T00:00:00Z", true), ("1h␣ago", false)] {
        let output = world
            .command(&format!("history --since {since}"))
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("in the future"),
            is_named
        );
    }
}

/// Promise: pages give each event once, also in a search for words, and another cluster refuses their tokens.
#[test]
fn pages_belong_to_their_cluster() {
    let (world, other) = (World::new("10.0.3.0/24"), World::new("10.0.3.0/24"));
    world.add_all(
        "worker-1",
        (0..40).map(|number| format!("shop/{}-{number}", ["web", "db"][number % 2])),
    );
    let (mut token, mut revisions) = (String::new(), Vec::<u64>::new());
    loop {
        let call =
            format!("Admin/ListHistory?words=SHOP/web&page_size=3&newest_first&page_token={token}");
        assert_eq!(
            other
                .get(&call)
                .to_string()
                .contains("not from this cluster"),
            !token.is_empty()
        );
        let page = world.get(&call);
        revisions.extend(
            page["groups"]
                .as_array()
                .expect("groups")
                .iter()
                .filter_map(|group| group["revision"].as_str()?.parse::<u64>().ok()),
        );
        token = page["next_page_token"].as_str().expect("a token").into();
        if token.is_empty() {
            break;
        }
    }
    assert!(
        revisions.len() == 20 && revisions.is_sorted_by(|one, next| one > next),
        "{revisions:?}"
    );
    assert_eq!(world.get("Usage/ListMatches?text=shop")["more"], true);
}

/// Promise: the search finds addresses in any spelling, networks, and parts of names.
#[test]
fn one_search_for_everything() {
    let world = World::new("10.0.3.0/24 --ipv6-cidr fd00:3::/64");
    world.add("shop/checkout-7d9f");
    for (text, name) in [
        ("+10.0.3.7:8080+", "10.0.3.7"),
        ("::FFFF:10.0.3.7", "10.0.3.7"),
        ("FD00:0003:0:0::A", "fd00:3::a"),
        ("10.0.0.0/8", "10.0.3.0/24"),
        ("KOUT-7", "default/shop/checkout-7d9f"),
        ("ker-2", "worker-2"),
    ] {
        assert_eq!(
            world.get(&format!("Usage/ListMatches?text={text}"))["matches"][0]["name"],
            name
        );
    }
    assert_eq!(
        world.get("Usage/ListMatches?text=192.0.2.1")["matches"][0]["detail"],
        "outside every subnet"
    );
}

/// Promise: a bad question gets a status and a message that names the cause.
#[test]
fn bad_input_is_named() {
    let world = World::new("10.0.3.0/24");
    for (call, status, why) in [
        (
            "Usage/GetAddressMap?vswitch=pods&at_wall_ms=1000000000000",
            400,
            "retained history, which begins at",
        ),
        (
            "Admin/WhoHas?address=10.0.3.7&at_wall_ms=1769868131",
            400,
            "give milliseconds",
        ),
        (
            "Admin/WhoHas?address=10.0.3.7&at_wall_ms=4000000000000",
            400,
            "in the future",
        ),
        (
            "Usage/GetAddressMap?cidr=192.0.2.0/24",
            400,
            "outside every subnet",
        ),
        ("Usage/GetAddressMap?vswitch=nods", 404, "nods"),
        ("Admin/ListHistory?page_size=5000000", 400, "500"),
        ("Admin/ListHistory?page_size=many", 400, "page_size:"),
        ("Admin/ListHistory?adress=10.0.3.7", 400, "adress"),
        ("Admin/ListHistory?node=a&pod=b/c", 400, "subject"),
        (
            "Admin/WatchHistory?after_revision=999999",
            400,
            "another cluster",
        ),
        (
            "Usage/ListForecasts?growth_per_day=NaN",
            400,
            "growth_per_day",
        ),
        ("Admin/DeleteVSwitch?name=pods", 400, "POST"),
        ("Allocator/Allocate", 404, "openapi.json"),
    ] {
        let said = get(&world.http, &format!("/api/berth.v1.{call}"));
        assert!(said.0 == status && said.1.contains(why), "{call}: {said:?}");
    }
}

/// Promise: only the holder of berthctl's token changes something, and no other web site reads.
#[test]
fn changes_need_a_sign_in() {
    let world = World::new("10.0.3.0/24");
    let read = |headers| {
        answer(send(
            &world.http,
            "GET /api/berth.v1.Admin/ListNodes",
            headers,
            "",
        ))
        .0
    };
    assert_eq!(
        [
            &[HOST][..],
            &["host: example.org"],
            &[HOST, "sec-fetch-site: cross-site"]
        ]
        .map(read),
        [200, 401, 403]
    );
    let delete = |address: &str, headers: &[&str]| {
        answer(send(
            address,
            DELETE,
            headers,
            "\u{feff}{\"name\": \"pods\"}\r\n",
        ))
        .0
    };
    assert_eq!(delete(&world.http, &[HOST, JSON]), 403);
    let console = Running::start(&mut world.command("console"));
    let url = console.line();
    let (address, token) = url
        .trim_start_matches("http://")
        .split_once("/#token=")
        .expect("a token");
    let token = format!("authorization: Bearer {token}");
    assert_eq!(delete(address, &[JSON]), 401);
    // Another user of this machine can reach the port, but can neither read nor get the token.
    for path in ["/api/session", "/api/berth.v1.Admin/ListNodes"] {
        assert_eq!(get(address, path).0, 401, "{path}");
    }
    assert_eq!(delete(address, &[JSON, &format!("{token}x")]), 401);
    assert_eq!(delete(address, &["content-type: text/plain", &token]), 400);
    assert_eq!(
        [(); 2].map(|()| delete(address, &[JSON, &token])),
        [200, 404]
    );
}

/// Promise: every replica answers, and a watcher that reads late holds nobody up and misses nothing.
#[test]
fn followers_answer_and_watchers_wait() {
    let mut world = World::with(3, Setup::default(), "10.0.0.0/22");
    let follower = (world.leader() + 1) % 3;
    world.http = world.cluster.members()[follower].http().into();
    let watcher = send(
        &world.http,
        "GET /api/berth.v1.Admin/WatchHistory",
        &[HOST],
        "",
    );
    world.add_all(
        "worker-1",
        (0..100).map(|number| format!("shop/web-{number}")),
    );
    wait_for("the leader's answer", || {
        world.get("Usage/ListWarnings")["complete"] == true
    });
    let lines = BufReader::new(watcher).lines().map_while(Result::ok);
    let events = lines
        .filter_map(|line| serde_json::from_str::<Value>(&line).ok())
        .take(100);
    assert!(
        events
            .map(|event| event["revision"].clone())
            .eq((1..=100).map(|revision| revision.to_string()))
    );
}
