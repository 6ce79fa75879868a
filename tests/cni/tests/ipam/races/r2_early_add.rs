//! R2: a StatefulSet's pod is deleted, and its successor starts on another node before the DEL of the old sandbox is heard of. Peers: two
//! use the address, or the successor is refused for minutes.

use std::thread;

use berth_cni_tests::chain::Pod;
use berth_cni_tests::late::Late;
use berth_testkit::namespace::apart;
use berth_testkit::repetitions;

use super::moving::Moving;
use super::site::{Site, Wanted};

/// Promise: the successor waits for the DEL and no longer, in one ADD, and gets the address; nobody hears two.
/// Negative control: as long as the DEL is not heard of it is refused, and told what it waits for.
#[test]
fn r2_the_successor_waits_for_the_del() {
    apart(|| {
        let site = Site::new(&Wanted::default());
        let pod = Moving::begin(&site, 0, "db-0");
        let late = Late::before(&site.nodes[0].agent.socket());
        let network = site.network_by(0, &late.endpoint());
        thread::scope(|scope| {
            scope.spawn(|| site.del_by(0, &pod.old, &network));
            late.has_caller();
            site.assert_refused(1, &pod.new, "held by sandbox db-0-old");
            let adding = scope.spawn(|| site.add(1, &pod.new));
            late.open();
            let given = adding.join().expect("it ends");
            assert_eq!(given.as_ref(), Ok(&pod.address));
        });
        pod.witness.hears(&pod.new.mac());
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
    });
}

/// The winner must be served in this time, and the loser waits until its end.
const DEADLINE_MS: u64 = 15_000;

/// Promise: of two agents that claim one static pod's address at the same moment one gets it, and the other one's DEL takes nothing from it.
#[test]
fn r2_both_agents_claim_at_once() {
    apart(|| {
        let site = Site::new(&Wanted::default());
        site.admin.create_claim("db-0", "zone-a");
        for round in 0..repetitions(1, 4) {
            let pods = [0, 1].map(|node| Pod::of("db-0", &format!("db-0-{round}-{node}")));
            let given = thread::scope(|scope| {
                let adding = [0, 1].map(|node| {
                    let (site, pod) = (&site, &pods[node]);
                    scope.spawn(move || site.add_within(node, pod, DEADLINE_MS))
                });
                adding.map(|adding| adding.join().expect("it ends"))
            });
            let winners: Vec<usize> = (0..2).filter(|node| given[*node].is_ok()).collect();
            assert_eq!(winners.len(), 1, "{given:?}");
            let (winner, pod) = (winners[0], &pods[winners[0]]);
            let address = given[winner].as_ref().expect("it won");
            assert_eq!(site.held_by(pod), [address.as_str()]);
            site.witness(address).hears(&pod.mac());
            site.del(winner, pod);
        }
    });
}
