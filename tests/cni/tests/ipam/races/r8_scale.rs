//! R8: a StatefulSet is scaled 3 → 2 → 3 quickly. Peers: the last pod gets another address, and a stranger has its old one.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_testkit::namespace::apart;

use super::site::{Site, Wanted};

/// Five addresses, which are free again at once.
fn small() -> Wanted {
    Wanted {
        subnet: ("198.51.100.0/29", "198.51.100.1"),
        cooling_ms: 1,
        ..Wanted::default()
    }
}

/// Three pods on the first node, one stranger, and one address left.
fn three(site: &Site) -> ([Pod; 3], Vec<String>) {
    let pods = ["web-0", "web-1", "web-2"].map(Pod::new);
    let given = pods
        .iter()
        .map(|pod| site.add(0, pod).expect("there is one"));
    let given = given.collect();
    site.add(0, &Pod::new("stranger-0")).expect("there is one");
    (pods, given)
}

/// Promise: a pod that was scaled away has its address when it is back, on another node, although strangers took all that there was.
#[test]
fn r8_the_last_ordinal_finds_its_address() {
    apart(|| {
        let site = Site::new(&small());
        for name in ["web-0", "web-1", "web-2"] {
            site.admin.create_claim(name, "zone-a");
        }
        let ([.., last], given) = three(&site);
        site.del(0, &last);
        site.await_released(&last);
        site.add(1, &Pod::new("stranger-1")).expect("one is left");
        site.assert_refused(1, &Pod::new("stranger-2"), "EXHAUSTED");
        let back = Pod::of("web-2", "web-2-again");
        assert_eq!(site.add(1, &back).as_ref(), Ok(&given[2]));
        site.witness(&given[2]).hears(&back.mac());
    });
}

/// Promise (negative control): without a claim the same strangers get it.
#[test]
fn r8_without_a_claim_a_stranger_has_it() {
    apart(|| {
        let site = Site::new(&small());
        let ([.., last], given) = three(&site);
        site.del(0, &last);
        site.await_released(&last);
        site.add(1, &Pod::new("stranger-1")).expect("one is left");
        let stranger = Pod::new("stranger-2");
        until("it is free again", || site.add(1, &stranger).is_ok());
        assert_eq!(site.held_by(&stranger), [given[2].as_str()]);
    });
}
