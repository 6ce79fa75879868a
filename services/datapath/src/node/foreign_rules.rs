//! Works out which of the node's traffic bypasses netfilter on the eBPF fast path, so that the
//! caller can check other programs' netfilter rules against that traffic. This module also applies
//! the result of the check.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::Node;
use super::fast_path::veth_and_outgoing_link;
use crate::features::fast_path::foreign_rules::{Bypass, Group, Tunnel, Unproven};
use crate::features::fast_path::limits::{Exception, Limit, Source, Traffic};
use crate::kernel::{DEVICE, Link};
use crate::model::attachment::{MAIN_PREFIX, TERWAY_PREFIX};
use crate::pods::plan::is_same_family;
use crate::{Error, Mode};

#[derive(Debug, Default)]
pub struct State {
    /// The traffic that the next check of the netfilter rules must cover.
    wanted: Bypass,
    /// The traffic that the last check covered. `unproven` is the result of that check.
    proven: Bypass,
    unproven: Unproven,
}

impl Node {
    /// Returns the traffic for which the netfilter rules must be checked. The result is a copy, so
    /// that the check can run without holding the node's lock, which would delay CNI ADD calls.
    pub fn bypass(&self) -> Bypass {
        self.foreign_rules.wanted.clone()
    }

    /// Returns true if some pods are waiting for a check of the netfilter rules before they can use
    /// the fast path. This happens for the first pod of a subnet or of an ENI.
    pub fn needs_proof(&self) -> bool {
        self.foreign_rules.wanted != self.foreign_rules.proven
    }

    /// Applies the result of checking the netfilter rules for `bypass`. The result is discarded if
    /// the traffic that must be checked has changed in the meantime.
    pub fn set_unproven(&mut self, bypass: Bypass, unproven: Unproven) -> Result<(), Error> {
        let state = &mut self.foreign_rules;
        if state.wanted != bypass || state.proven == bypass && state.unproven == unproven {
            return Ok(());
        }
        state.proven = bypass;
        state.unproven = unproven;
        self.write_fast_path()
    }

    /// Updates the fast path's restrictions from the last check of other programs' netfilter rules.
    /// Returns the flows that must stay off the fast path.
    ///
    /// Returns `None` if the last check does not cover all current pods. In that case, no more
    /// traffic may move to the fast path until the next check.
    pub(super) fn apply_foreign_rules(
        &mut self,
        device: Option<Link>,
    ) -> Option<BTreeSet<Exception>> {
        let bypass = self.current_bypass(device.as_ref());
        if !self.foreign_rules.proven.covers(&bypass) {
            self.foreign_rules.wanted = bypass;
            return None;
        }
        let State {
            proven, unproven, ..
        } = &self.foreign_rules;
        let veths = self.links.values().flat_map(|links| &links.veth);
        let limits = veths
            .filter_map(|veth| Some((Traffic::Link(veth.index), unproven.veths.get(&veth.name)?)))
            .chain(
                unproven
                    .broadest_exception(&proven.groups)
                    .map(|(exception, cause)| (Traffic::Flows(*exception), cause)),
            )
            .chain(unproven.tunnel.iter().map(|cause| (Traffic::Tunnel, cause)));
        self.limits.set(
            Source::Netfilter,
            limits
                .map(|(traffic, cause)| Limit::for_setting(traffic, cause))
                .collect(),
        );
        Some(unproven.flows.keys().copied().collect())
    }

    fn current_bypass(&self, device: Option<&Link>) -> Bypass {
        let mut bypass = Bypass::default();
        for request in self.requests() {
            let Some((veth, out)) = self
                .links
                .get(&request.owner)
                .and_then(|links| veth_and_outgoing_link(request.mode, links))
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
        // Add all local subnets to each group's peers, because pods on this node also use the fast
        // path between subnets.
        let subnets = Vec::from_iter(bypass.groups.iter().map(|group| group.subnet));
        let with_neighbours = |mut group: Group| {
            group.peers.extend(&subnets);
            group
                .peers
                .retain(|peer| is_same_family(peer.addr(), group.subnet.addr()));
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
