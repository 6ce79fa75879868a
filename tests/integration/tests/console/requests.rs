//! Lets a browser script change the cluster while a page is open. The script prints each request as
//! a JSON array on one line, and reads the answer from its standard input; see `browser/ask.js`.

use crate::clock::Clock;
use crate::world::*;
use berth_testkit::process::Member;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// Runs the `script`, which must succeed, and carries out its requests.
pub fn serve(script: &mut Command, world: &mut World, clock: &Clock) {
    let piped = script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.spawn().expect("Node.js runs");
    let mut answers = child.stdin.take().expect("a pipe");
    let requests = BufReader::new(child.stdout.take().expect("a pipe"));
    for line in requests.lines().map_while(Result::ok) {
        let words: Vec<String> = serde_json::from_str(&line).expect(&line);
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let answer = serde_json::Value::from(carry_out(&words, world, clock));
        writeln!(answers, "{answer}").expect("the script waits for the answer");
    }
    assert!(child.wait().expect("it ends").success(), "{script:?}");
}

fn carry_out(request: &[&str], world: &mut World, clock: &Clock) -> String {
    match *request {
        ["berthctl", line] => return world.ctl(line),
        ["add", pod] => return world.add(pod),
        ["add", pod, cluster] => return add_in_cluster(world, pod, cluster),
        ["delete", pod] => world.del(pod),
        ["clock", hours] => clock.set(hours.parse().expect("a number")),
        ["kill", name] => member(world, name).kill().expect("it ends"),
        ["restart-cut-off", name, peer_endpoint] => {
            restart_cut_off(member(world, name), peer_endpoint)
        }
        _ => panic!("unknown request {request:?}"),
    }
    String::new()
}

fn add_in_cluster(world: &World, pod: &str, cluster: &str) -> String {
    let mut request = add(pod, "worker-2");
    request.attachment.as_mut().expect("it is set").cluster = cluster.into();
    let answer = world.runtime.block_on(world.client.allocate(request));
    answer.expect("an address").addresses.swap_remove(0).address
}

fn member<'a>(world: &'a mut World, name: &str) -> &'a mut Member {
    let mut members = world.cluster.members().iter_mut();
    members.find(|member| member.name() == name).expect(name)
}

/// Starts a dead server again on another peer port, while it still advertises its old
/// `peer_endpoint`. Clients then reach it, but the other servers do not.
fn restart_cut_off(member: &mut Member, peer_endpoint: &str) {
    member.set_flag("--advertise-peer", Some(peer_endpoint));
    member.set_flag("--listen-peer", Some("127.0.0.1:0"));
    member.restart().expect("it starts");
}
