//! R9: of the two families of one pod one succeeds. Peers: a half-configured pod, or an address that leaks.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_testkit::namespace::apart;

use super::site::{Site, Wanted};

/// Plenty of IPv4, and six of IPv6.
const UNEQUAL: (&str, &str) = ("198.51.100.0/24,fd00:51::/125", "198.51.100.1,fd00:51::1");

/// IPv4 and IPv6 addresses on its interface, and as the servers say.
fn families(site: &Site, pod: &Pod) -> [[usize; 2]; 2] {
    let count = |addresses: Vec<String>| {
        let ipv6 = addresses.iter().filter(|address| address.contains(':'));
        let ipv6 = ipv6.count();
        [addresses.len() - ipv6, ipv6]
    };
    [pod.namespace.addresses(), site.held_by(pod)].map(count)
}

const BOTH: [[usize; 2]; 2] = [[1, 1]; 2];
const NONE: [[usize; 2]; 2] = [[0, 0]; 2];

/// Promise: a pod has both families or none: when one of them has run out, and when a host on the link has one address of the pair. What
/// the other family gave is free again.
/// Negative control: an interface that has lost one of its two is seen.
#[test]
fn r9_both_families_or_none() {
    apart(|| {
        let site = Site::new(&Wanted {
            nodes: 1,
            subnet: UNEQUAL,
            cooling_ms: 1,
            ..Wanted::default()
        });
        let taken = ["addr", "add", "fd00:51::2/64", "dev", "eth0", "nodad"];
        site.third.ip(&taken);
        let mut pods = Vec::new();
        let refused = loop {
            let pod = Pod::new(&format!("web-{}", pods.len()));
            match site.add(0, &pod) {
                Ok(_) => pods.push(pod),
                Err(refused) => break (pod, refused),
            }
        };
        println!("{} pods, then: {}", pods.len(), refused.1);
        assert!((4..=6).contains(&pods.len()), "{}", refused.1);
        assert_eq!(families(&site, &refused.0), NONE);
        for pod in &pods {
            assert_eq!(families(&site, pod), BOTH);
            assert!(!site.held_by(pod).contains(&"fd00:51::2".to_owned()));
        }
        assert_eq!(
            site.admin.allocations().len(),
            pods.len(),
            "half a pod leaks"
        );
        let last = pods.pop().expect("some");
        site.del(0, &last);
        let next = Pod::new("next");
        until("its pair is free", || site.add(0, &next).is_ok());
        assert_eq!(families(&site, &next), BOTH);
        let ipv6 = next.namespace.addresses().pop().expect("both");
        next.namespace.ip(&["addr", "del", &ipv6, "dev", "eth0"]);
        assert_ne!(families(&site, &next), BOTH, "the control");
    });
}
