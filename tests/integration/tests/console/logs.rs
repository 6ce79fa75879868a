//! Pods' names in a log, from a real server.

use crate::world::World;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::UNIX_EPOCH;

/// Promise: a followed log gets each line back before the next one comes, also with a pod that started meanwhile. Bad lines are counted.
#[test]
fn a_followed_log_gets_names() {
    let world = World::new("10.0.0.0/24");
    let mut command = world.command("enrich --timeout=1min");
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    let mut input = child.stdin.take().expect("a pipe");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut enriched = |line: &str| {
        writeln!(input, "{line}").expect("written");
        output.next().expect("a line").expect("text")
    };
    for pod in ["shop/web-0", "shop/web-1"] {
        let address = world.add(pod);
        let now_ms = UNIX_EPOCH.elapsed().expect("a clock").as_millis();
        let line = format!("{now_ms} SRC={address} DST=192.0.2.1");
        assert_eq!(enriched(&line), format!("{line} [berth {address}={pod}]"));
        let earlier = format!("{} SRC={address}", now_ms - 86_400_000);
        assert_eq!(enriched(&earlier), earlier);
    }
    assert_eq!(enriched("no time"), "no time");
    drop(input);
    let ended = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&ended.stderr);
    let counts = "2 of 5 lines; 2 outside the history; 1 unreadable";
    assert!(ended.status.success() && said.contains(counts), "{said}");
}
