//! R1: an ADD takes too long for the kubelet, which makes another sandbox for the same pod; then the DEL of the first one arrives. Peers:
//! it frees what the second uses, or the first leaks.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::late::Late;
use berth_cni_tests::voices::is_shared;
use berth_testkit::namespace::apart;

use super::site::{Site, Wanted};

/// Promise: the late DEL ends its own sandbox and no other, and nothing leaks.
/// Negative control: the second one's own DEL does free its address.
#[test]
fn r1_a_late_del_frees_only_its_own() {
    apart(|| {
        let site = Site::new(&Wanted {
            nodes: 1,
            ..Wanted::default()
        });
        let first = Pod::of("web-0", "first");
        site.add(0, &first).expect("there are many");
        let second = first.again("second");
        let late = Late::before(&site.nodes[0].agent.socket());
        let network = site.network_by(0, &late.endpoint());
        let address = std::thread::scope(|scope| {
            scope.spawn(|| site.del_by(0, &first, &network));
            late.has_caller();
            let address = site.add(0, &second).expect("there are many");
            late.open();
            address
        });
        site.await_released(&first);
        assert_eq!(site.admin.allocations().len(), 1, "the first one leaks");
        assert_eq!(site.held_by(&second), [address.as_str()]);
        site.witness(&address).hears(&second.mac());
        site.del(0, &second);
        site.await_released(&second);
        assert!(site.admin.allocations().is_empty(), "the control");
    });
}

/// Promise: a static address that the first sandbox has on its interface already is the second one's alone, at once and without its DEL:
/// the node silences the first.
#[test]
fn r1_the_first_sandbox_falls_silent() {
    apart(|| {
        let site = Site::new(&Wanted {
            nodes: 1,
            fencing: "lease",
            ..Wanted::default()
        });
        site.admin.create_claim("db-0", "zone-a");
        let first = Pod::of("db-0", "first");
        let address = site.add(0, &first).expect("it is free");
        let witness = site.witness(&address);
        witness.hears(&first.mac());
        let second = first.again("second");
        until("the second has it", || {
            site.add(0, &second).as_ref() == Ok(&address)
        });
        witness.hears(&second.mac());
        site.renewed(0);
        witness.listen();
        assert!(!is_shared(&witness.voices()), "both are heard");
        site.del(0, &first);
        assert_eq!(site.held_by(&second), [address]);
        witness.hears(&second.mac());
    });
}
