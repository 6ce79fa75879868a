//! Tells `foreign_rules` which packets skip netfilter, and applies what it finds.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::Node;
use super::fast_path::way;
use crate::features::fast_path::foreign_rules::{Bypass, Group, RuleMonitor, Tunnel, Unproven};
use crate::features::fast_path::limits::{Exception, Limit, Source, Traffic};
use crate::kernel::{DEVICE, Link};
use crate::model::attachment::{MAIN_PREFIX, TERWAY_PREFIX};
use crate::pods::plan::is_like;
use crate::{Error, Mode};

#[derive(Debug, Default)]
pub struct State {
    /// What `unproven` was found for.
    bypass: Bypass,
    unproven: Unproven,
}

impl Node {
    /// A copy, so that reading many rules holds up no ADD.
    pub fn bypass(&self) -> Bypass {
        self.foreign_rules.bypass.clone()
    }

    /// Takes the result of [`Bypass::unproven`], unless the node has a newer one. Whether that changes anything.
    pub fn set_unproven(&mut self, bypass: &Bypass, unproven: Unproven) -> Result<bool, Error> {
        if self.foreign_rules.bypass != *bypass || self.foreign_rules.unproven == unproven {
            return Ok(false);
        }
        self.foreign_rules.unproven = unproven;
        self.write_fast_path().map(|()| true)
    }

    /// Sets the limits, and returns the exceptions. It reads the rules only for the first pod of a subnet or of an ENI.
    pub(super) fn obey_foreign_rules(&mut self, device: Option<Link>) -> BTreeSet<Exception> {
        let bypass = self.current_bypass(device.as_ref());
        if !self.foreign_rules.bypass.covers(&bypass) {
            let unproven = bypass.unproven(&mut RuleMonitor::default());
            self.foreign_rules = State { bypass, unproven };
        }
        let State { bypass, unproven } = &self.foreign_rules;
        let veths = self.links.values().flat_map(|links| &links.veth);
        let limits = veths
            .filter_map(|veth| Some((Traffic::Link(veth.index), unproven.veths.get(&veth.name)?)))
            .chain(
                unproven
                    .widest(&bypass.groups)
                    .map(|(one, cause)| (Traffic::Flows(*one), cause)),
            )
            .chain(unproven.tunnel.iter().map(|cause| (Traffic::Tunnel, cause)));
        self.limits.set(
            Source::Netfilter,
            limits
                .map(|(traffic, cause)| Limit::to_obey(traffic, cause))
                .collect(),
        );
        unproven.flows.keys().copied().collect()
    }

    fn current_bypass(&self, device: Option<&Link>) -> Bypass {
        let mut bypass = Bypass::default();
        for request in self.requests() {
            let Some((veth, out)) = self
                .links
                .get(&request.owner)
                .and_then(|links| way(request.mode, links))
            else {
                continue;
            };
            let is_overlay = request.mode == Mode::Overlay;
            let links = [
                is_overlay.then_some(DEVICE),
                (!self.is_always_tunnelled(request.mode)).then_some(out.name.as_str()),
            ];
            let prefix = if veth.name.starts_with(TERWAY_PREFIX) {
                TERWAY_PREFIX
            } else {
                MAIN_PREFIX
            };
            bypass
                .groups
                .extend(request.addresses.iter().map(|own| Group {
                    subnet: own.address.trunc(),
                    peers: self.fast_peers(request.mode, own.address.trunc()),
                    veths: format!("{prefix}+"),
                    links: links.into_iter().flatten().map(str::to_owned).collect(),
                }));
            if is_overlay
                && let Some(device) = device
                && let Some(vxlan) = device.vxlan.filter(|vxlan| vxlan.local.is_ipv4())
            {
                bypass.tunnel = Some(Tunnel {
                    device: device.index,
                    local: vxlan.local,
                    port: vxlan.port,
                    uplink: out.name.clone(),
                });
            }
        }
        // The node's pods talk to each other across subnets.
        let subnets = Vec::from_iter(bypass.groups.iter().map(|group| group.subnet));
        let with_neighbours = |mut group: Group| {
            group.peers.extend(&subnets);
            group
                .peers
                .retain(|peer| is_like(peer.addr(), group.subnet.addr()));
            group
        };
        bypass.groups = bypass.groups.into_iter().map(with_neighbours).collect();
        bypass
    }

    fn fast_peers(&self, mode: Mode, subnet: IpNet) -> BTreeSet<IpNet> {
        match mode {
            Mode::Overlay => self
                .cluster
                .overlay
                .iter()
                .chain(&self.settings.pod_cidrs)
                .copied()
                .collect(),
            Mode::Shared(_) => [IpNet::new_assert(subnet.addr(), 0).trunc()].into(),
            _ => [subnet].into(),
        }
    }
}
