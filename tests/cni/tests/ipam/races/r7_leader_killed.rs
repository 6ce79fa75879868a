//! R7: the servers fail over between "chosen" and "recorded". Peers: a leak, or an address given twice.

use std::collections::BTreeSet;
use std::thread;

use berth_cni_tests::chain::{Pod, signal_process};
use berth_cni_tests::late::Late;
use berth_cni_tests::voices::is_shared;
use berth_testkit::namespace::apart;
use rustix::process::Signal;

use super::site::{Site, Wanted};

/// When the leader is killed.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The successor has asked, and waits for word of the old sandbox.
    Awaited,
    /// The DEL is on its way.
    Told,
    /// The successor's ADD is on its way.
    Chosen,
    /// It has its answer.
    Bound,
}

/// Promise: wherever in a hand-over the leader is killed, the pod gets its address on the other node in the same ADD, nobody hears two, and
/// of the ordinary pods that came at that moment each has an address of its own, and none leaks.
#[test]
fn r7_the_leader_is_killed_at_each_step() {
    apart(|| {
        let mut site = Site::new(&Wanted {
            replicas: 3,
            ..Wanted::default()
        });
        site.admin.create_claim("db-0", "zone-a");
        let mut holder = Pod::of("db-0", "db-0-first");
        let address = site.add(0, &holder).expect("it is free");
        let witness = site.witness(&address);
        witness.hears(&holder.mac());
        let mut others = Vec::new();
        let steps = [Step::Awaited, Step::Told, Step::Chosen, Step::Bound];
        for (count, step) in steps.into_iter().enumerate() {
            let (next, other) = (
                Pod::of("db-0", &format!("db-0-{step:?}")),
                format!("web-{count}"),
            );
            let (from, other) = (count % 2, Pod::new(&other));
            let leader = site.leader();
            let process = site.cluster.members()[leader].process_id();
            let given = thread::scope(|scope| {
                let kill = || {
                    scope.spawn(|| site.add(from, &other).expect("there are many"));
                    signal_process(process, Signal::KILL);
                };
                move_on(&site, (from, step), [&holder, &next], kill)
            });
            assert_eq!(given.as_ref(), Ok(&address), "{step:?}");
            witness.hears(&next.mac());
            let member = &mut site.cluster.members()[leader];
            let back = member.kill().and_then(|()| member.restart());
            back.unwrap_or_else(|error| panic!("{error}"));
            site.await_servers();
            holder = next;
            others.push(other);
        }
        witness.listen();
        assert!(!is_shared(&witness.voices()), "two are heard");
        let held: Vec<String> = others.iter().flat_map(|pod| site.held_by(pod)).collect();
        let different: BTreeSet<&String> = held.iter().collect();
        assert_eq!([held.len(), different.len()], [others.len(); 2], "{held:?}");
        assert_eq!(site.admin.allocations().len(), others.len() + 1, "a leak");
    });
}

/// The address goes from this node to the other one, and something happens in the middle.
fn move_on(
    site: &Site,
    (from, step): (usize, Step),
    [old, new]: [&Pod; 2],
    happens: impl Fn(),
) -> Result<String, String> {
    let to = 1 - from;
    let node = if matches!(step, Step::Told) { from } else { to };
    let late = Late::before(&site.nodes[node].agent.socket());
    let network = site.network_by(node, &late.endpoint());
    let on_its_way = || {
        late.has_caller();
        late.open();
        happens();
    };
    thread::scope(|scope| match step {
        Step::Awaited => {
            let adding = scope.spawn(|| site.add_by(to, new, &network));
            on_its_way();
            site.del(from, old);
            adding.join().expect("it ends")
        }
        Step::Told => {
            let deleting = scope.spawn(|| site.del_by(from, old, &network));
            on_its_way();
            deleting.join().expect("it ends");
            site.add(to, new)
        }
        Step::Chosen => {
            site.del(from, old);
            let adding = scope.spawn(|| site.add_by(to, new, &network));
            on_its_way();
            adding.join().expect("it ends")
        }
        Step::Bound => {
            site.del(from, old);
            let given = site.add(to, new);
            happens();
            given
        }
    })
}
