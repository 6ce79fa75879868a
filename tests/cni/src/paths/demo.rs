//! `cargo xtask demo --cloud`: a pod on each kind of ENI talks to the others, and a static pod moves while it is pinged.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use berth_testkit::shell::try_run;
use serde_json::Value;

use super::World;
use super::node::Running;
use super::packets::{PORT, talk};
use crate::admin::until;
use crate::chain::Pod;

/// The nodes' pools.
pub const POOLS: [&str; 3] = [
    "--mode trunk",
    "--mode exclusive",
    "--mode shared --acceleration",
];

/// Tells the story in a world of [`POOLS`], and panics if a packet does not arrive. Returns the pods: shared, trunk, exclusive, ipvlan.
pub fn show(world: &World) -> [Running; 4] {
    world.berthctl("claim create shop/trunk --vswitch pods --security-group sg-built-in --security-group sg-db");
    println!("\nA pod on each kind of ENI:");
    let pods = [(0, "shared"), (0, "trunk"), (1, "exclusive"), (2, "ipvlan")].map(|(at, name)| {
        let pod = world.nodes[at].run(name);
        println!(
            "  {name:<10} node-{}  {}  {}",
            at + 1,
            pod.addresses[0],
            pod.addresses[1]
        );
        pod
    });
    println!("\nTCP over IPv4 and IPv6, each pod under its own address:");
    for from in &pods {
        let others: Vec<&Running> = pods
            .iter()
            .filter(|to| to.pod.name != from.pod.name)
            .collect();
        for to in &others {
            assert_eq!(
                [0, 1].map(|family| talk(from, to, (to.addresses[family], PORT)))[..],
                from.addresses
            );
        }
        let names: Vec<&str> = others.iter().map(|to| to.pod.name.as_str()).collect();
        println!("  {:<10} reaches {}", from.pod.name, names.join(", "));
    }
    move_while_pinged(world);
    pods
}

fn move_while_pinged(world: &World) {
    world.berthctl("claim create shop/db-0 --vswitch pods");
    let (nodes, answers) = (&world.nodes, AtomicU32::new(0));
    let first = nodes[0].run("db-0");
    let address = first.addresses[0].to_string();
    println!(
        "\nThe static pod db-0 has {address}. It moves from node-1 to node-3 while a host outside pings it:"
    );
    let answered = || {
        let before = answers.load(Ordering::Relaxed);
        until("the pod answers", || {
            answers.load(Ordering::Relaxed) > before + 1
        });
    };
    thread::scope(|scope| {
        let moving = scope.spawn(|| {
            answered();
            nodes[0].stop(&first);
            let second = nodes[2].run_with(Pod::of("db-0", "db-0-again"), &Value::Null);
            assert_eq!(second.addresses, first.addresses);
            answered();
            second
        });
        let begun = Instant::now();
        while !moving.is_finished() {
            let is_answered = world
                .outside
                .inside(|| try_run("ping", &["-n", "-c1", "-W0.5", &address]))
                .status
                .success();
            println!(
                "  {:>5.1} s  {}",
                begun.elapsed().as_secs_f64(),
                if is_answered { "answered" } else { "silent" }
            );
            answers.fetch_add(is_answered.into(), Ordering::Relaxed);
            thread::sleep(Duration::from_millis(500));
        }
    });
    println!("db-0 answers from node-3, with the same addresses.");
}
