//! Plans the routes and sysctls that the node needs for whole pod subnets, whether or not it has
//! pods in them.

use std::collections::BTreeSet;

use super::Node;
use crate::host::uplink::is_strict;
use crate::kernel::{Kernel, Link, link_sysctl};
use crate::model::settings::overlap;
use crate::pods::{plan, survey};
use crate::{Error, Mode, Request, Uplink};

impl Node {
    /// Plans the routes to the subnets of routed pods on other nodes. A subnet that overlaps one of
    /// the node's own networks gets no route, because that route could divert the network's
    /// traffic.
    pub(super) fn plan_subnets(
        &mut self,
        kernel: &mut Kernel,
        links: &[Link],
    ) -> Result<(), Error> {
        if self.settings.pod_cidrs.is_empty() || self.settings.overlay.is_some() {
            return Ok(());
        }
        let uplink = Uplink::choose(kernel, &self.settings, self.settings.uplink.as_deref())?;
        let mut all = BTreeSet::from_iter(self.cluster.ranges.subnets());
        all.extend(&self.settings.pod_cidrs);
        if self.settings.api_service_ip.is_some() {
            // If the subnets come from Helm values, add a route only for those that the servers
            // have accepted.
            let stored = self.cluster.networks.keys().copied();
            all = stored
                .filter(|subnet| all.iter().any(|named| overlap(*named, *subnet)))
                .collect();
        }
        all.retain(|subnet| subnet.addr().is_ipv4() || super::has_ipv6());
        self.subnets.clear();
        self.in_lan.clear();
        for &subnet in all.difference(&self.cluster.off_link) {
            plan::forwarding(&mut self.subnets, subnet.addr().is_ipv6(), &uplink.link);
            let own = self
                .addresses
                .iter()
                .find(|(_, own)| survey::overlap(*own, subnet));
            let Some(lan) =
                own.and_then(|(index, _)| links.iter().find(|link| link.index == *index))
            else {
                self.subnets.insert(plan::subnet(subnet, &uplink.link));
                self.on_link.insert((uplink.name().to_owned(), subnet));
                continue;
            };
            self.in_lan.insert((lan.name.clone(), subnet));
            if lan.index != uplink.link.index && self.cluster.outside.contains_key(&subnet) {
                // Use loose reverse-path filtering on both the LAN's interface and the uplink.
                // Traffic between pods on these two networks arrives on one interface, while the
                // replies leave through the other.
                let strict = [lan.name.as_str(), uplink.name()]
                    .into_iter()
                    .filter(|link| is_strict(link));
                self.subnets
                    .extend(strict.map(|link| link_sysctl("ipv4/conf", link, "rp_filter", "2")));
            }
        }
        Ok(())
    }

    /// Prepares the request for a pod whose subnet may also contain the hosts of a LAN. This does
    /// two things:
    /// - It rejects an address that belongs to a node, a server or a router.
    /// - It makes a pod in routed mode use the interface whose network contains the pod's subnet.
    ///
    /// Returns true if the pod's subnet is allowed to overlap a network of the node. That is the
    /// case if the subnet's vSwitch has settings for outside hosts.
    pub(super) fn prepare_lan_request(&self, request: &mut Request) -> Result<bool, Error> {
        let subnets = Vec::from_iter(request.addresses.iter().map(|own| own.address.trunc()));
        let Some(outside) = subnets
            .iter()
            .find_map(|subnet| self.cluster.outside.get(subnet))
        else {
            return Ok(false);
        };
        if let Some(ip) = request
            .ips()
            .find(|ip| self.cluster.ranges.hosts.contains(ip))
        {
            return Err(Error::Config(format!(
                "the pod was assigned {ip}, which is the address of a node, a server or the router. If outside hosts rely on the pod's \
                 address, readdress that host; else exclude it with `berthctl vswitch set {} --add-exclude {ip}` (on Kubernetes: in the Helm \
                 value subnets or the VSwitch object)",
                outside.vswitch
            )));
        }
        if request.mode == Mode::Routed {
            let networks = self.host.networks()?;
            if let Some(link) = subnets.iter().find_map(|subnet| networks.link_of(*subnet)) {
                request.uplink = Some(link.to_owned());
            }
        }
        Ok(true)
    }
}
