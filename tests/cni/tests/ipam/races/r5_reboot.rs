//! R5: a node reboots fast, and its kubelet sends the DELs of the old sandboxes when the new ones have their addresses already.

use berth_cni_tests::chain::Pod;
use berth_testkit::namespace::apart;

use super::site::{Site, Wanted};

/// Promise: after a reboot a pod has its address back at once, nobody need say that the old sandbox is gone, and the DEL of that, which has
/// no network namespace any more, takes nothing away.
/// Negative control: the new sandbox's own DEL does.
#[test]
fn r5_a_del_of_the_boot_before_frees_nothing() {
    apart(|| {
        let mut site = Site::new(&Wanted {
            nodes: 1,
            ..Wanted::default()
        });
        site.admin.create_claim("db-0", "zone-a");
        let (fixed, dynamic) = (Pod::of("db-0", "db-0-old"), Pod::of("web-0", "web-0-old"));
        let address = site.add(0, &fixed).expect("it is free");
        site.add(0, &dynamic).expect("there are many");
        let again = [fixed.again("db-0-new"), dynamic.again("web-0-new")];
        let gone = [fixed, dynamic];
        for pod in &gone {
            pod.namespace.ip(&["link", "del", "eth0"]);
        }
        let node = &mut site.nodes[0];
        node.host.inside(|| node.agent.reboot());
        let given = again
            .each_ref()
            .map(|pod| site.add(0, pod).expect("it is back"));
        assert_eq!(given[0], address);
        for pod in &gone {
            let network = site.network(0);
            let deleted = site.nodes[0].host.inside(|| network.del(pod, "", None));
            assert_eq!(deleted.exit, 0, "{deleted:?}");
            site.await_released(pod);
        }
        for (pod, address) in again.iter().zip(&given) {
            assert_eq!(site.held_by(pod), [address.as_str()]);
            site.witness(address).hears(&pod.mac());
        }
        assert_eq!(site.admin.allocations().len(), 2, "the old ones leak");
        site.del(0, &again[0]);
        site.await_released(&again[0]);
    });
}
