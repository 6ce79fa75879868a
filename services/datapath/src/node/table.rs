//! Keeps the nftables tables `inet berth` and `inet berth-sources` in sync with the node's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::Node;
use super::connections::{delete_foreign_nat_entries, delete_outdated_nat_entries};
use crate::features::fast_path::{reused, samples};
use crate::features::nat_bypass::Scope;
use crate::features::services::NatScope;
use crate::host::bridged::Bridges;
use crate::kernel::Link;
use crate::kernel::nftables::{Chain, Table};
use crate::model::attachment::SIDE_PREFIX;
use crate::pods::egress_nat::translation;
use crate::pods::masquerade::{self, Masquerading};
use crate::pods::peer_source::PeerSources;
use crate::pods::sources::{self, SourceCheck};
use crate::pods::{detour, eni_marks, netfilter, service_source};
use crate::{Announce, Error, Mode, OwnSources, PodRanges, Request};

impl Node {
    /// Writes the tables `inet berth` and `inet berth-sources`. For most pods this is cheap,
    /// because adding one changes nothing, or only one element of a map.
    pub(super) fn write_table(&mut self) -> Result<(), Error> {
        let sources = self.write_source_check();
        self.write_pod_table().and(sources)
    }

    pub(super) fn write_source_check(&mut self) -> Result<(), Error> {
        // Leave the existing table alone if the records of all running pods are lost. We could not
        // rebuild it, because only that table still lists the pods' subnets.
        if self.has_unrecorded
            && self.requests().next().is_none()
            && self
                .source_table
                .socket()?
                .has_table(&sources::id())
                .unwrap_or(false)
        {
            return Ok(());
        }
        let is_side_link = |link: &Link| link.name.starts_with(SIDE_PREFIX);
        let has_side_links = self
            .requests()
            .any(|request| request.mode.direct_mac().is_some())
            || self.has_unrecorded && self.host.links()?.iter().any(is_side_link);
        let policies = &self.filters.policies;
        let may_have_policies =
            policies.any_pod_may_be_isolated() || self.has_unrecorded && !policies.is_known();
        let requests = Vec::from_iter(self.requests());
        let mut ranges = self.cluster.ranges.clone();
        let named = self.settings.pod_cidrs.iter();
        ranges
            .exclusive
            .extend(named.filter(|cidr| !self.cluster.ranges.shared.contains(*cidr)));
        let check = SourceCheck {
            has_overlay: self.settings.overlay.is_some()
                || requests.iter().any(|request| request.mode == Mode::Overlay),
            requests: &requests,
            ranges,
            has_side_links,
            has_announced: self
                .cluster
                .outside
                .values()
                .any(|outside| outside.announce != Announce::None),
            has_unrecorded: self.has_unrecorded,
            has_policies: self.settings.enforces_policies() && may_have_policies,
            has_other_network: !self.settings.beside_cidrs.is_empty(),
        };
        let wanted = check.table();
        self.source_table.write(wanted)
    }

    fn write_pod_table(&mut self) -> Result<(), Error> {
        let requests: Vec<&Request> = self.requests().collect();
        let peers = self.peer_ranges();
        let masquerading = Masquerading::new(&requests, &self.cluster.outside, peers.clone());
        let mut wanted = netfilter::table(
            &requests,
            &masquerading,
            &self.on_link,
            &self.bridges,
            self.port_addresses().as_ref(),
        );
        self.add_eni_marks(&mut wanted);
        wanted.chains.extend(detour::for_groups(&requests));
        wanted.chains.extend(self.service_source(peers.clone()));
        wanted
            .chains
            .extend(netfilter::lan_transit(&self.in_lan, &self.bridges));
        self.add_peer_sources(&mut wanted, &peers);
        let mut all_pods = peers.clone();
        all_pods.exclusive.extend(&self.settings.beside_cidrs);
        let own_sources = OwnSources::new(&requests, &self.cluster.outside, &all_pods);
        own_sources.add_to(&mut wanted);
        self.egress_nat().add_to(&mut wanted);
        if !wanted.chains.is_empty() {
            wanted.sets.extend(peers.sets());
        }
        if self.has_fast_path() && !requests.is_empty() {
            wanted.chains.push(netfilter::fast_flows());
            wanted.chains.push(samples::chain());
            let veths = netfilter::veth_names(requests.iter().copied());
            let uplinks = self.links.values().flat_map(|links| &links.uplink);
            let bridges = Bridges::among(uplinks);
            wanted.chains.push(reused::chain(veths, &bridges));
        }
        // A pod whose record is lost may depend on any rule in the existing table. So leave that
        // table alone, unless a known pod needs it to be written.
        let must_stay =
            self.has_unrecorded && !requests.iter().any(|request| self.needs_table(request));
        let was_unknown = self.table.written().is_none();
        if !must_stay && !self.egress_claims.is_unrecorded {
            // If the chains have changed, replace the whole table. That also empties the sets that
            // record translated connections. The chains that choose source ports for egress claims
            // change with the load, so they are updated in place.
            let is_fixed = |chain: &&Chain| !translation::is_translation(chain);
            let has_same_chains = self.table.written().is_some_and(|known| {
                let known = known.chains.iter().filter(is_fixed);
                known.eq(wanted.chains.iter().filter(is_fixed))
            });
            if !has_same_chains {
                self.table.forget();
            }
            self.table.write(wanted)?;
        }
        self.update_own_sources(own_sources, was_unknown);
        self.apply_masquerade_changes(peers);
        Ok(())
    }

    /// Records which pods must keep their own source address.
    ///
    /// Another program may already have translated the source of some of their datagram flows. So
    /// after a change of settings or a repair of the table, this also deletes the conntrack entries
    /// of those flows.
    ///
    /// The deletion is skipped if the only change is a new pod. That pod has no flows yet, and
    /// reading conntrack would delay the announcement of its address.
    fn update_own_sources(&mut self, current: OwnSources, was_unknown: bool) {
        let mut earlier = std::mem::replace(&mut self.own_sources, Arc::new(current));
        let applied = self.applied_outside.as_ref().map(|(settings, _)| settings);
        if was_unknown {
            earlier = Arc::default();
        } else if applied == Some(&self.cluster.outside) {
            return;
        }
        if self.own_sources.enforces_more_than(&earlier) {
            let current = self.own_sources();
            std::thread::spawn(move || delete_foreign_nat_entries(&current));
        }
    }

    /// Returns the pods whose source address the nftables table currently preserves.
    pub fn own_sources(&self) -> Arc<OwnSources> {
        Arc::clone(&self.own_sources)
    }

    /// Describes the connections that may skip other programs' NAT chains. The caller must add the
    /// nodes' addresses.
    pub fn nat_bypass_scope(&self) -> Scope {
        let routes = self.requests().flat_map(|request| &request.routes);
        let via_node = routes.filter(|route| route.via_node).map(|route| route.to);
        let services = self.cluster.services.iter().map(IpNet::trunc);
        // Leave out routes to single addresses. Such a route leads to a node-local DNS cache, not
        // to a Service CIDR.
        let services = services
            .chain(via_node)
            .filter(|cidr| cidr.prefix_len() < cidr.max_prefix_len());
        let mut scope = Scope {
            pods: self.peer_ranges(),
            service_cidrs: Vec::from_iter(BTreeSet::from_iter(services)),
            tunnel_port: self.settings.overlay.as_ref().map(|overlay| overlay.port),
            ..Scope::default()
        };
        scope.pods.exclusive.extend(&self.settings.beside_cidrs);
        for request in self.requests() {
            for own in &request.addresses {
                match request.mode {
                    Mode::Shared(_) => scope.add_vpc_of(own.address.trunc()),
                    Mode::Routed | Mode::Overlay => scope.pods.add_pod(own.address),
                    _ => {}
                }
            }
        }
        scope
    }

    /// Returns what the nftables table for Services needs to know: the cluster's Service CIDRs, the
    /// pod ranges of another CNI plugin, and the overlay's UDP port.
    pub fn service_scope(&self) -> NatScope {
        NatScope {
            node_cidrs: self.cluster.services.iter().map(IpNet::trunc).collect(),
            other_pods: self.settings.beside_cidrs.clone(),
            tunnel_port: self.settings.overlay.as_ref().map(|overlay| overlay.port),
        }
    }

    /// Returns the address ranges of the pods that have a route back to this node's pods. Traffic
    /// to these ranges does not need to be masqueraded.
    pub(super) fn peer_ranges(&self) -> PodRanges {
        let cluster = &self.cluster;
        let named = &self.settings.pod_cidrs;
        let mut peers = cluster.ranges.clone();
        if named.is_empty() && self.settings.overlay.is_none() {
            // Without `--pod-cidr` or an overlay, a node has routes only for the subnets of its own
            // pods. So keep only the subnets of this node's pods, because pods in other subnets may
            // have no route back.
            let own = self.requests().flat_map(|request| &request.addresses);
            let own = BTreeSet::from_iter(own.map(|assigned| assigned.address.trunc()));
            peers.exclusive.retain(|subnet| own.contains(subnet));
            peers
                .pods
                .retain(|pod| own.iter().any(|subnet| subnet.contains(pod)));
        }
        // Leave out subnets that were added later and are behind a router. We do not know whether
        // their pods have a route back to ours.
        peers
            .exclusive
            .retain(|subnet| !cluster.off_link.contains(subnet));
        peers.exclusive.extend(
            named
                .iter()
                .filter(|cidr| !cluster.ranges.shared.contains(*cidr)),
        );
        let own = self.requests().flat_map(Request::ips);
        peers
            .pods
            .extend(own.filter(|pod| cluster.ranges.is_shared(*pod)));
        peers
    }

    /// Makes running datagram flows follow a change in what is masqueraded, by deleting their
    /// conntrack entries. Call this after the nftables table has been written.
    ///
    /// Masquerading changes if the subnets' settings change, or if a pod gets an address in a
    /// subnet that also contains other hosts.
    fn apply_masquerade_changes(&mut self, peers: PodRanges) {
        let current = &self.cluster.outside;
        let Some((earlier, known_pods)) = self
            .applied_outside
            .replace((current.clone(), peers.pods.clone()))
        else {
            return;
        };
        let mut earlier_peers = peers.clone();
        earlier_peers.pods.retain(|pod| {
            known_pods.contains(pod) || !current.keys().any(|subnet| subnet.contains(pod))
        });
        let has_new_pods = earlier_peers != peers;
        let requests = Vec::from_iter(self.requests());
        let old = Masquerading::new(&requests, &earlier, earlier_peers);
        let new = Masquerading::new(&requests, current, peers);
        if old.subnets != new.subnets || has_new_pods && !new.subnets.is_empty() {
            let pods = BTreeSet::from_iter(self.requests().flat_map(Request::ips));
            // Use a background thread, because reading a large conntrack table takes too long to do
            // during a CNI ADD.
            std::thread::spawn(move || delete_outdated_nat_entries(&pods, &old, &new));
        }
    }

    /// Returns true if the pod's network cannot work without the nftables table `inet berth`.
    pub(super) fn needs_table(&self, request: &Request) -> bool {
        netfilter::is_needed_by(request) || self.masquerades(request) || self.is_selected(request)
    }

    fn masquerades(&self, request: &Request) -> bool {
        let mut addresses = request.addresses.iter();
        addresses.any(|own| masquerade::applies(request, own, &self.cluster.outside))
    }

    /// Returns the subnets of the local pods whose outgoing traffic is masqueraded.
    pub fn masqueraded_subnets(&self) -> BTreeSet<IpNet> {
        let mut masqueraded = BTreeSet::new();
        for request in self.requests() {
            let addresses = request.addresses.iter();
            let hidden =
                addresses.filter(|own| masquerade::applies(request, own, &self.cluster.outside));
            masqueraded.extend(hidden.map(|own| own.address.trunc()));
        }
        masqueraded
    }

    /// Writes the nftables tables, and restores them if another program has flushed them.
    pub(super) fn restore_table(&mut self) -> Result<(), Error> {
        self.table.verify();
        self.source_table.verify();
        self.write_table()
    }

    fn service_source(&self, mut peers: PodRanges) -> Vec<Chain> {
        let shared = Vec::from_iter(
            self.requests()
                .filter(|request| matches!(request.mode, Mode::Shared(_))),
        );
        // A node that has pods on shared ENIs never has routed or overlay pods as well, so only the
        // shared pods matter here.
        if !shared.is_empty() {
            return service_source::to_anywhere(&shared, &self.cluster.services);
        }
        let callers = Vec::from_iter(self.requests().filter(|request| self.keeps_source(request)));
        // A routed pod that is not masqueraded also keeps its source address when it connects to
        // other subnets of its CNI network. This includes subnets that `--pod-cidr` does not list.
        let routed = callers
            .iter()
            .filter(|request| request.mode == Mode::Routed && !self.masquerades(request));
        let own = BTreeSet::from_iter(routed.map(|request| &request.network));
        for (subnet, networks) in &self.cluster.networks {
            if networks.iter().any(|network| own.contains(network))
                && !peers.is_shared(subnet.addr())
            {
                peers.exclusive.insert(*subnet);
            }
        }
        service_source::to_pods(&callers, peers, &self.cluster.services)
    }

    /// Adds the chains that keep traffic between pods from being masqueraded.
    ///
    /// If Berth runs beside another CNI plugin, these chains are needed even on a node without
    /// Berth pods, because the other plugin may have pods here.
    fn add_peer_sources(&self, table: &mut Table, peers: &PodRanges) {
        let beside = &self.settings.beside_cidrs;
        if beside.is_empty() && !self.requests().any(|request| self.keeps_source(request)) {
            return;
        }
        let is_forwarded =
            |request: &&Request| matches!(request.mode, Mode::Routed | Mode::Overlay);
        let sources = PeerSources {
            pods: peers.clone(),
            beside,
            local_pods: &Vec::from_iter(self.requests().filter(is_forwarded)),
            has_unrecorded: self.has_unrecorded,
            node_addresses: self.own_addresses().collect(),
        };
        sources.add_to(table);
    }

    /// Returns true if the pod needs NAT rules that preserve its source address.
    ///
    /// A pod in routed mode does not get them unless it uses masquerading, subnet settings or
    /// NetworkPolicies. The rules would enable connection tracking, which such a pod does not
    /// otherwise need.
    fn keeps_source(&self, request: &Request) -> bool {
        // Keep the rules for any subnet that has settings, even if masquerading is off. Connections
        // that were opened while it was on still need a NAT chain.
        let has_settings = request
            .addresses
            .iter()
            .any(|own| self.cluster.outside.contains_key(&own.address.trunc()));
        request.mode == Mode::Overlay
            || request.mode == Mode::Routed
                && (request.masquerade || has_settings || self.settings.policy.is_some())
    }

    /// Returns the addresses on which host ports are open, or `None` for all local addresses.
    ///
    /// If kube-proxy uses IPVS, the addresses must be listed explicitly, because IPVS makes every
    /// Service address local. A host port 443 would otherwise capture every Service on port 443.
    fn port_addresses(&self) -> Option<BTreeSet<IpAddr>> {
        self.ipvs_link.map(|_| self.own_addresses().collect())
    }

    /// Returns the node's addresses, without the Service addresses that kube-proxy adds in IPVS
    /// mode.
    pub(super) fn own_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.addresses.iter();
        all.filter(|(link, _)| Some(*link) != self.ipvs_link)
            .map(|(_, own)| own.addr())
    }

    fn add_eni_marks(&self, table: &mut Table) {
        let mut marked = BTreeMap::new();
        let mut enis = BTreeSet::new();
        for request in self
            .requests()
            .filter(|request| matches!(request.mode, Mode::Shared(_)))
        {
            let Some(links) = self.links.get(&request.owner) else {
                continue;
            };
            let Some(eni) = &links.eni else { continue };
            enis.insert(eni.index);
            if links
                .uplink
                .as_ref()
                .is_none_or(|uplink| uplink.index != eni.index)
            {
                marked.insert(eni.name.as_str(), eni);
            }
            let veth = links.veth.as_ref().filter(|_| self.is_routed(request));
            marked.extend(veth.map(|veth| (veth.name.as_str(), eni)));
        }
        eni_marks::add_to(table, &marked, &Vec::from_iter(enis), &self.foreign_marks);
    }
}
