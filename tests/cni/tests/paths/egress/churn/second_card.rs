//! Announces the claim's address on the nodes' second cards, and lets the announcer's card fail.

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::office::{ROUTER, node_number};
use berth_cni_tests::paths::{World, ip};
use berth_testkit::namespace::Namespace;

use super::Run;
use super::datagrams::Receiver;
use crate::outside::way_out::{DMZ_ROUTER, plug_into_dmz};

/// The settings of the switch's port that break a card and repair it. With the first pair the card
/// loses its carrier. With the second it keeps the carrier, as when the port leaves the VLAN.
const FAILURES: [[&str; 2]; 2] = [["down", "up"], ["nomaster", "master dmz"]];

/// Gives the router and all nodes a second card, and creates the vSwitch "public" on that network.
pub fn announce(world: &World) {
    ip(
        world.switch(),
        "link add dmz up type bridge mcast_snooping 0",
    );
    plug_into_dmz(world, &world.outside, "dmz", ROUTER);
    for (at, node) in world.nodes.iter().enumerate() {
        plug(world, &node.namespace, at);
    }
    let [ipv4, ipv6] = DMZ_ROUTER;
    world.berthctl(&format!(
        "vswitch create public --zone public --cidr 198.51.100.128/28 --ipv6-cidr fd00:51::80/124 \
         --announce link --router {ipv4} --router {ipv6} --cooling 1s"
    ));
}

/// Gives the machine of `world.nodes[at]` its second card.
pub fn plug(world: &World, machine: &Namespace, at: usize) {
    plug_into_dmz(world, machine, "dmz", node_number(at));
}

impl Run {
    /// Breaks the announcer's second card until the other nodes' pods are answered again.
    ///
    /// Meanwhile the announcer's own pods may lose their packets, but they must not reach the
    /// partner with another source address, as they could through the uplink.
    pub(super) fn lose_second_card(&mut self) {
        let announcer = self.kubernetes.announcer(&self.world);
        self.selected_pod_on((announcer + 1) % self.world.nodes.len());
        let stranded = self.selected_pod_on(announcer);
        let [failure, repair] = *self.random.pick(&FAILURES);
        eprintln!("node-{}: {failure}", announcer + 1);

        let receiver = Receiver::on_partner(&self.world);
        let partner = self.world.partner();
        // Returns the number of datagrams that have arrived since the last time.
        let send_and_judge = || {
            let pod = &self.callers[stranded].running;
            let mut arrived = 0;
            for address in &partner {
                for source in receiver.send_and_collect(pod, address.ip()) {
                    assert!(self.shared.contains(&source), "{source}");
                    arrived += 1;
                }
            }
            arrived
        };
        let set_port = |setting: &str| {
            let line = format!("link set dmz{} {setting}", node_number(announcer));
            ip(self.world.switch(), &line);
        };

        set_port(failure);
        until("another node announces", || {
            send_and_judge();
            let announcing = self.kubernetes.egress().announcing;
            announcing
                .iter()
                .any(|node| *node != format!("node-{}", announcer + 1))
        });
        self.assert_connections_last(Some(announcer));
        send_and_judge();
        set_port(repair);
        until("the stranded pod's datagrams arrive", || {
            send_and_judge() >= partner.len()
        });
    }
}
