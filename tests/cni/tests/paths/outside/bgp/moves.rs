//! Routers follow the ledger, whatever the old node still says.

use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::router::{Daemon, Peering};
use berth_cni_tests::virtual_machine::with_vxlan;

use super::Site;
use crate::restore::{back_up, restore, start_until};

/// From node-1, whose route stays, to node-2. In a tie BIRD would keep node-1, and FRR would use both.
pub fn take_over(site: &Site, old: &Running, sandbox: &str) -> Running {
    site.world
        .berthctl("claim release shop/db-0 --confirmed-gone --reason drill");
    let new = site.start_static(1, sandbox);
    assert_eq!(new.addresses, old.addresses);
    for &address in &new.addresses {
        let meds = site.router.meds(address);
        assert!(
            matches!(meds[..], [new, old] if new < old),
            "the old route is there, and worse: {meds:?}"
        );
    }
    new
}

/// node-1 has the servers again, and withdraws its route although the old sandbox lives. Then the pod returns in an orderly way.
fn move_back(site: &Site, [old, new]: [Running; 2], sandbox: &str) -> Running {
    site.wait_for_routes(&new.addresses, 1);
    site.world.nodes[0].stop(&old);
    site.world.nodes[1].stop(&new);
    site.wait_for_routes(&new.addresses, 0);
    site.start_static(0, sandbox)
}

fn follows_the_ledger(daemon: Daemon, peering: Peering) {
    let mut site = Site::peered(daemon, peering, "");
    let old = site.start_static(0, "first");
    let backup = back_up(&site.world);

    site.world.nodes[0].agent.kill();
    let new = take_over(&site, &old, "after-death");
    site.world.nodes[0].restart_agent();
    let old = move_back(&site, [old, new], "second");

    site.world.cut_off(0);
    let new = take_over(&site, &old, "after-cut");
    assert!(site.router.is_synced(peering, 0), "it still announces");
    site.world.reconnect(0);
    let old = move_back(&site, [old, new], "third");

    // The backup lacks four hand-overs, and the only node that has the last one cannot report it.
    site.world.cut_off(0);
    // A running agent would notice the restore only at its next renewal.
    site.world.nodes[1].agent.kill();
    restore(&mut site.world, &backup, "dev-restored");
    site.world
        .berthctl("recover confirm --node node-1 --reason drill");
    start_until(&mut site.world, 1, "session is open");
    take_over(&site, &old, "after-restore");
}

/// Promise: at BIRD a move wins over a dead node's stale route and over a cut-off node that still announces, also after a restore from
/// an older backup. The sessions are iBGP over IPv6.
#[test]
fn bird_follows_the_ledger() {
    let peering = Peering {
        over_ipv6: true,
        ..Peering::INTERNAL
    };
    with_vxlan(|| follows_the_ledger(Daemon::Bird, peering));
}

/// Promise: the same at FRR, by eBGP over IPv4.
#[test]
fn frr_follows_the_ledger() {
    with_vxlan(|| follows_the_ledger(Daemon::Frr, Peering::EXTERNAL));
}
