//! Works out which traffic the node sends over the eBPF fast path, so that the caller can check
//! whether the kernel's routes, routing rules or IPsec policies would treat it differently. This
//! module also applies the result of the check.

use ipnet::IpNet;

use super::Node;
use super::fast_path::veth_and_outgoing_link;
use crate::features::fast_path::steering::tunnel::Tunnel;
use crate::features::fast_path::steering::{FastTraffic, Scope, Steering};
use crate::features::overlay;
use crate::kernel::{DEVICE, Link};
use crate::pods::plan::{self, is_same_family};
use crate::{Address, Error, Mode, Source};

#[derive(Debug, Default)]
pub struct State {
    /// The traffic that the last check covered. `found` is the result of that check.
    traffic: FastTraffic,
    pub found: Steering,
}

impl Node {
    /// Returns the traffic for which the node's routing must be checked. The result is a copy, so
    /// that large routing tables can be read without holding the node's lock, which would delay CNI
    /// ADD calls.
    pub fn fast_traffic(&self) -> FastTraffic {
        self.steering.traffic.clone()
    }

    /// Applies the result of [`FastTraffic::steering`] for `traffic`. The result is discarded if
    /// the node's traffic has changed in the meantime.
    pub fn set_steering(&mut self, traffic: &FastTraffic, found: Steering) -> Result<(), Error> {
        if self.steering.traffic != *traffic || self.steering.found == found {
            return Ok(());
        }
        self.note_steering(found);
        self.write_fast_path()
    }

    fn note_steering(&mut self, found: Steering) {
        self.limits
            .set(Source::Routing, Vec::from_iter(found.limit.clone()));
        self.steering.found = found;
    }

    /// Checks the node's routing again if the fast path has a new class of traffic. This must
    /// happen before the first pod of a subnet or of an ENI uses the fast path. `device` is the
    /// overlay's VXLAN device.
    pub(super) fn check_steering_of_new_traffic(&mut self, device: Option<Link>) {
        let mut traffic = FastTraffic::default();
        for attachment in self.attachments() {
            let mode = attachment.request.mode;
            let Some(links) = self.links.get(&attachment.request.owner) else {
                continue;
            };
            let Some((_, out)) = veth_and_outgoing_link(mode, links) else {
                continue;
            };
            traffic
                .links
                .extend(links.uplink.iter().chain(&links.eni).map(|link| link.index));
            for own in &attachment.request.addresses {
                traffic.scopes.extend(self.scopes(mode, own, out));
            }
            if mode == Mode::Overlay
                && let Some(device) = &device
                && let Some(vxlan) = device.vxlan.filter(|vxlan| vxlan.local.is_ipv4())
            {
                let tunnel = traffic.tunnel.get_or_insert(Tunnel {
                    device: device.index,
                    uplink: out.index,
                    vxlan,
                    pod_mtu: 0,
                });
                tunnel.pod_mtu = tunnel.pod_mtu.max(attachment.mtu.min(device.mtu));
            }
        }
        if traffic != self.steering.traffic {
            self.note_steering(traffic.steering());
            self.steering.traffic = traffic;
        }
    }

    fn scopes(&self, mode: Mode, own: &Address, out: &Link) -> Vec<Scope> {
        let from = own.address.trunc();
        let mut scope = Scope {
            from,
            to: from,
            ..Scope::default()
        };
        if !self.is_always_tunnelled(mode) {
            scope.out = Some(out.index);
            scope.inputs.push(out.name.clone());
        }
        let everywhere = IpNet::new_assert(from.addr(), 0).trunc();
        match mode {
            Mode::Routed => vec![scope],
            Mode::Shared(_) => vec![
                Scope {
                    to: everywhere,
                    priority: Some(plan::BY_ENI),
                    tables: vec![plan::TABLES + out.index],
                    gateway: own.gateway,
                    inputs: Vec::new(),
                    ..scope
                },
                Scope {
                    from: everywhere,
                    priority: Some(plan::TO_POD),
                    tables: vec![plan::TABLES],
                    out: None,
                    ..scope
                },
            ],
            Mode::Overlay => {
                scope.priority = Some(overlay::TO_PODS);
                scope.tables.push(plan::POD_TABLE);
                scope.inputs.push(DEVICE.into());
                let all = self
                    .cluster
                    .overlay
                    .iter()
                    .chain(&self.settings.pod_cidrs)
                    .chain([&from]);
                let same = all.filter(|to| is_same_family(to.addr(), from.addr()));
                let both_ways = same.flat_map(|&other| [[from, other], [other, from]]);
                both_ways
                    .map(|[from, to]| Scope {
                        from,
                        to,
                        ..scope.clone()
                    })
                    .collect()
            }
            Mode::Ipvlan(_) | Mode::Exclusive(_) | Mode::Trunk { .. } => Vec::new(),
        }
    }

    /// Returns true if traffic between pods in this mode crosses the uplink only inside VXLAN
    /// packets.
    pub(super) fn is_always_tunnelled(&self, mode: Mode) -> bool {
        mode == Mode::Overlay
            && self
                .settings
                .overlay
                .as_ref()
                .is_some_and(|overlay| !overlay.direct_routes)
    }
}
