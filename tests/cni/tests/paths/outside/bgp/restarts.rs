//! What the router sees when node-1's agent restarts.

use berth_cni_tests::admin::until;
use berth_cni_tests::agent::Agent;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::lost_in_both_families;
use berth_cni_tests::paths::router::{Daemon, host_prefix};
use berth_cni_tests::paths::{POD_CIDRS, ip};
use berth_testkit::namespace::Namespace;

use super::Site;

/// Ends the agent and starts it again, which must cost the pod no packet. Returns how many routes the router lost.
fn restart(site: &mut Site, pod: &Running, end: impl FnOnce(&mut Agent) + Send) -> usize {
    let far = Namespace::existing(site.world.far().name().to_owned());
    let (node, router, peering) = (&mut site.world.nodes[0], &site.router, site.peering);
    let withdrawn = router.withdrawn_during(|| {
        let lost = lost_in_both_families(&far, pod, || {
            end(&mut node.agent);
            until("the session is down", || router.awaits_session(peering, 0));
            node.restart_agent();
            until("the session is back", || router.is_synced(peering, 0));
        });
        assert_eq!(lost, 0);
    });
    site.wait_for_routes(&pod.addresses, 1);
    withdrawn
}

/// With and without servers, only the routes of a sandbox that has vanished meanwhile are withdrawn.
pub fn keep_live_sandboxes(site: &mut Site, pod: &Running) {
    site.world.berthctl("claim create shop/db-1 --vswitch pods");
    let doomed = site.world.nodes[0].run("db-1");
    let addresses = doomed.addresses.clone();
    site.router.wait_for(&site.world, &addresses, 0);
    site.world.stop_forwarding(1);
    assert_eq!(restart(site, pod, Agent::stop), 0, "SIGTERM");
    assert_eq!(restart(site, pod, Agent::kill), 0, "SIGKILL");
    site.world.cut_off(0);
    assert_eq!(restart(site, pod, Agent::stop), 0, "without servers");

    restart(site, pod, |agent| {
        agent.kill();
        // The kernel would remove the link only some time after the namespace.
        ip(&doomed, "link del eth0");
        drop(doomed);
    });
    site.wait_for_routes(&addresses, 0);
    site.world.reconnect(0);
}

/// A node that shuts down takes no other node's pod along. A killed agent's routes stay in use (control).
pub fn leave_the_subnet_to_other_nodes(site: &mut Site, daemon: Daemon) {
    let pods = [0, 1].map(|at| site.world.nodes[at].run(&format!("api-{at}")));
    let hops = |site: &Site| POD_CIDRS.map(|cidr| site.router.next_hops(&site.world, cidr));
    let is_used = |site: &Site| hops(site).iter().all(|nodes| nodes.contains(&0));
    until("the router uses node-1", || is_used(site));
    site.world.nodes[0].agent.kill();
    until("the session is down", || {
        !site.router.is_synced(site.peering, 0)
    });
    assert!(is_used(site));
    site.world.nodes[0].restart_agent();
    site.wait_for_session(0);

    let far = Namespace::existing(site.world.far().name().to_owned());
    site.talks(&pods[0]);
    let lost = lost_in_both_families(&far, &pods[0], || {
        site.world.nodes[0].agent.stop();
        until("the router uses only node-2", || hops(site) == [[1], [1]]);
    });
    // FRR 8.4 deletes an IPv6 route before it adds the new one.
    assert!(lost == 0 || daemon == Daemon::Frr, "{lost}");
    site.talks(&pods[0]);
    site.world.stop_forwarding(0);
    site.talks(&pods[1]);
    site.world.resume_forwarding(0);
    site.world.nodes[0].restart_agent();
    site.wait_for_session(0);
    until("the router uses node-1 again", || is_used(site));
    for (node, pod) in site.world.nodes.iter().zip(&pods) {
        node.stop(pod);
    }
}

/// The negative control.
pub fn need_graceful_restart(site: &mut Site, pod: &Running) {
    let Site {
        router,
        peering,
        world,
    } = site;
    peering.set(world, "--graceful-restart false");
    router.wait_for(world, &pod.addresses, 0);
    let withdrawn = router.withdrawn_during(|| {
        world.nodes[0].agent.kill();
        for &address in &pod.addresses {
            until("the route is gone", || {
                router.next_hops(world, &host_prefix(address)).is_empty()
            });
        }
    });
    assert!(withdrawn > 0);
}
