//! R11: a pod's addresses are given back, and its interface stays: a main plugin that hangs, a runtime that sends IPAM's DEL alone. Peers:
//! the old sandbox answers beside the new one for as long as it stands.

use berth_testkit::namespace::apart;

use super::moving::Moving;
use super::site::{Site, Wanted};

/// No node probes an address before its first use: what the old node does alone is judged.
fn unprobed(fencing: &'static str) -> Wanted {
    Wanted {
        fencing,
        ..Wanted::fenced(2)
    }
}

/// Gives its addresses back, and starts the pod on the other node.
fn leave_the_link(site: &Site) -> Moving {
    let pod = Moving::begin(site, 0, "db-0");
    let network = site.network(0);
    let deleted = site.nodes[0]
        .host
        .inside(|| network.del_addresses(&pod.old));
    assert_eq!(deleted.exit, 0, "{deleted:?}");
    assert_eq!(pod.old.namespace.addresses().len(), 1, "it is still there");
    pod.start_on(site, 1);
    pod
}

fn moves_with_one_voice(fencing: &'static str) {
    apart(|| {
        let site = Site::new(&unprobed(fencing));
        let pod = leave_the_link(&site);
        let heard = pod.judge(&site);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
        site.del(1, &pod.new);
        site.del(0, &pod.old);
        // The same sandbox again, as podman does it.
        pod.come_back_to(&site, 0);
    });
}

/// Promise: the address of a sandbox that is deleted and keeps its interface is silent there before it speaks elsewhere, on a network whose
/// pods are never cut off otherwise. If that sandbox gets it again, it speaks.
#[test]
fn r11_what_is_deleted_is_silent() {
    moves_with_one_voice("manual");
}

/// Promise: the same where addresses are fenced anyway.
#[test]
fn r11_what_is_deleted_is_silent_in_its_fence() {
    moves_with_one_voice("lease");
}

/// Promise (negative control): where the node cannot silence it, the same judgement finds two voices.
#[test]
fn r11_without_nft_there_are_two_voices() {
    apart(|| {
        let mut site = Site::new(&unprobed("manual"));
        let node = &mut site.nodes[0];
        node.agent.kill();
        node.agent.run_without_net_admin();
        node.host.inside(|| node.agent.restart());
        let pod = leave_the_link(&site);
        let heard = pod.judge(&site).expect_err("the old one speaks");
        println!("{heard}");
    });
}
