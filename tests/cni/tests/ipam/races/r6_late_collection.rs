//! R6: a garbage collection has looked at what lives, a new sandbox gets the address, and then the collection is done. Peers: it frees a
//! living address.

use std::thread;

use berth_cni_tests::chain::Pod;
use berth_cni_tests::late::Late;
use berth_testkit::namespace::apart;

use super::moving::Moving;
use super::site::{Site, Wanted};

/// Promise: a GC ends what was there when it began and is not listed, and nothing that came after; the node knows both.
/// Negative control: the next GC with the same list ends the new sandbox too.
#[test]
fn r6_a_late_collection_frees_nothing_new() {
    apart(|| {
        let site = Site::new(&Wanted {
            nodes: 1,
            ..Wanted::default()
        });
        site.admin.create_claim("db-0", "zone-a");
        let (old, lost) = (Pod::of("db-0", "db-0-old"), Pod::of("web-0", "lost"));
        let address = site.add(0, &old).expect("it is free");
        site.add(0, &lost).expect("there are many");
        site.del(0, &old);
        let late = Late::before(&site.nodes[0].agent.socket());
        let (network, collecting) = (site.network(0), site.network_by(0, &late.endpoint()));
        let new = old.again("db-0-new");
        let result = thread::scope(|scope| {
            let done = scope.spawn(|| collecting.collect(&[]));
            late.has_caller();
            let result = site.result(0, &new).expect("it is its own");
            late.open();
            assert_eq!(done.join().expect("it ends").exit, 0);
            result
        });
        assert!(site.held_by(&lost).is_empty(), "it did not collect");
        assert_eq!(site.held_by(&new), [address.as_str()]);
        site.witness(&address).hears(&new.mac());
        let host = &site.nodes[0].host;
        let check = host.inside(|| network.check(&new, &result));
        assert_eq!(check.exit, 0, "the node has forgotten it: {:?}", check.json);
        assert_eq!(network.collect(&[]).exit, 0);
        assert!(site.held_by(&new).is_empty(), "the control");
    });
}

/// Promise: a runtime that has lost its state calls a pod stale that lives; before its static address speaks on another node, the pod is
/// silent, and stays so while its node's agent goes on.
#[test]
fn r6_what_is_collected_falls_silent() {
    apart(|| {
        let site = Site::new(&Wanted::fenced(2));
        let pod = Moving::begin(&site, 0, "db-0");
        assert_eq!(site.network(0).collect(&[]).exit, 0);
        pod.start_on(&site, 1);
        site.renewed(0);
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
    });
}
