//! Keeps the pods' nftables table as the attachments need it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::Node;
use super::connections::{forget_foreign_sources, forget_old_sources};
use crate::features::fast_path::reused;
use crate::features::nat_bypass::Scope;
use crate::host::bridged::Bridges;
use crate::kernel::Link;
use crate::kernel::nftables::{Chain, Table};
use crate::model::attachment::SIDE_PREFIX;
use crate::pods::masquerade::{self, Masquerading};
use crate::pods::peer_source::PeerSources;
use crate::pods::sources::{self, SourceCheck};
use crate::pods::{detour, eni_marks, netfilter, service_source};
use crate::{Announce, Error, Mode, OwnSources, PodRanges, Request};

impl Node {
    /// Most pods change nothing, or one element of a map.
    pub(super) fn write_table(&mut self) -> Result<(), Error> {
        let sources = self.write_source_check();
        self.write_pod_table().and(sources)
    }

    pub(super) fn write_source_check(&mut self) -> Result<(), Error> {
        // Only the kernel's table knows the subnets of pods without a record.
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
        let has_side_links = self.requests().any(|one| one.mode.direct().is_some())
            || self.has_unrecorded && self.host.links()?.iter().any(is_side_link);
        let policies = &self.filters.policies;
        let may_have_policies = policies.exist() || self.has_unrecorded && !policies.is_known();
        let requests = Vec::from_iter(self.requests());
        let mut ranges = self.cluster.ranges.clone();
        let named = self.settings.pod_cidrs.iter();
        ranges
            .exclusive
            .extend(named.filter(|cidr| !self.cluster.ranges.shared.contains(*cidr)));
        let check = SourceCheck {
            has_overlay: self.settings.overlay.is_some()
                || requests.iter().any(|one| one.mode == Mode::Overlay),
            requests: &requests,
            ranges,
            has_side_links,
            has_announced: self
                .cluster
                .outside
                .values()
                .any(|one| one.announce != Announce::None),
            has_unrecorded: self.has_unrecorded,
            has_policies: self.settings.enforces_policies() && may_have_policies,
            has_other_network: !self.settings.beside_cidrs.is_empty(),
        };
        let wanted = check.table();
        self.source_table.write(wanted)
    }

    fn write_pod_table(&mut self) -> Result<(), Error> {
        let requests: Vec<&Request> = self.requests().collect();
        let peers = self.peers();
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
            let veths = netfilter::veth_names(requests.iter().copied());
            let uplinks = self.links.values().flat_map(|links| &links.uplink);
            let bridges = Bridges::among(uplinks);
            wanted.chains.push(reused::chain(veths, &bridges));
        }
        // A pod without a record may need any of the rules.
        let must_stay = self.has_unrecorded && !requests.iter().any(|one| self.needs_table(one));
        let was_unknown = self.table.written().is_none();
        if !must_stay && !self.egress.is_unrecorded {
            // Other chains replace the whole table, which also empties the records of translated connections.
            if self.table.written().map(|known| &known.chains) != Some(&wanted.chains) {
                self.table.forget();
            }
            self.table.write(wanted)?;
        }
        self.follow_own_sources(own_sources, was_unknown);
        self.follow_settings(peers);
        Ok(())
    }

    /// Running flows follow new settings and a repaired table. A new pod has none, and reading conntrack would delay its announcement.
    fn follow_own_sources(&mut self, current: OwnSources, was_unknown: bool) {
        let mut earlier = std::mem::replace(&mut self.own_sources, Arc::new(current));
        let applied = self.applied_outside.as_ref().map(|(settings, _)| settings);
        if was_unknown {
            earlier = Arc::default();
        } else if applied == Some(&self.cluster.outside) {
            return;
        }
        if self.own_sources.enforces_more_than(&earlier) {
            let current = self.own_sources();
            std::thread::spawn(move || forget_foreign_sources(&current));
        }
    }

    /// As the table has them.
    pub fn own_sources(&self) -> Arc<OwnSources> {
        Arc::clone(&self.own_sources)
    }

    /// The connections that may skip other programs' NAT. The caller adds the nodes.
    pub fn nat_bypass_scope(&self) -> Scope {
        let routes = self.requests().flat_map(|request| &request.routes);
        let via_node = routes.filter(|route| route.via_node).map(|route| route.to);
        let services = self.cluster.services.iter().map(IpNet::trunc);
        // A single address is that of a node-local DNS cache.
        let services = services
            .chain(via_node)
            .filter(|cidr| cidr.prefix_len() < cidr.max_prefix_len());
        let mut scope = Scope {
            pods: self.peers(),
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

    /// The pods that see this node's pods under their own addresses.
    pub(super) fn peers(&self) -> PodRanges {
        let (cluster, named) = (&self.cluster, &self.settings.pod_cidrs);
        let mut peers = cluster.ranges.clone();
        if named.is_empty() && self.settings.overlay.is_none() {
            // Other nodes route only their own pods' subnets.
            let own = self.requests().flat_map(|one| &one.addresses);
            let own = BTreeSet::from_iter(own.map(|one| one.address.trunc()));
            peers.exclusive.retain(|subnet| own.contains(subnet));
            peers
                .pods
                .retain(|pod| own.iter().any(|subnet| subnet.contains(pod)));
        }
        // Nobody has said that a later subnet behind a router has a route back.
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

    /// After the table has changed, running flows follow: to other settings, and to a LAN's address that has become a pod's.
    fn follow_settings(&mut self, peers: PodRanges) {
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
            // Reading a large conntrack table takes longer than an ADD may wait.
            std::thread::spawn(move || forget_old_sources(&pods, &old, &new));
        }
    }

    /// Whether the pod cannot work without the table.
    pub(super) fn needs_table(&self, request: &Request) -> bool {
        netfilter::is_needed_by(request) || self.masquerades(request) || self.is_selected(request)
    }

    fn masquerades(&self, request: &Request) -> bool {
        let mut addresses = request.addresses.iter();
        addresses.any(|own| masquerade::applies(request, own, &self.cluster.outside))
    }

    /// The subnets of this node's pods that it masquerades.
    pub fn masqueraded(&self) -> BTreeSet<IpNet> {
        let mut masqueraded = BTreeSet::new();
        for request in self.requests() {
            let addresses = request.addresses.iter();
            let hidden =
                addresses.filter(|own| masquerade::applies(request, own, &self.cluster.outside));
            masqueraded.extend(hidden.map(|own| own.address.trunc()));
        }
        masqueraded
    }

    /// Writes the table, also if another program has flushed it.
    pub(super) fn restore_table(&mut self) -> Result<(), Error> {
        self.table.verify();
        self.source_table.verify();
        self.write_table()
    }

    fn service_source(&self, mut peers: PodRanges) -> Vec<Chain> {
        let shared = Vec::from_iter(
            self.requests()
                .filter(|one| matches!(one.mode, Mode::Shared(_))),
        );
        // A node in a pool has neither routed nor overlay pods.
        if !shared.is_empty() {
            return service_source::to_anywhere(&shared, &self.cluster.services);
        }
        let callers = Vec::from_iter(self.requests().filter(|one| self.keeps_source(one)));
        // These also call a subnet under their own address that was added without `--pod-cidr`.
        let routed = callers
            .iter()
            .filter(|one| one.mode == Mode::Routed && !self.masquerades(one));
        let own = BTreeSet::from_iter(routed.map(|one| &one.network));
        for (subnet, networks) in &self.cluster.networks {
            if networks.iter().any(|network| own.contains(network))
                && !peers.is_shared(subnet.addr())
            {
                peers.exclusive.insert(*subnet);
            }
        }
        service_source::to_pods(&callers, peers, &self.cluster.services)
    }

    /// A node without Berth's pods needs the rules too while it may have another plugin's.
    fn add_peer_sources(&self, table: &mut Table, peers: &PodRanges) {
        let beside = &self.settings.beside_cidrs;
        if beside.is_empty() && !self.requests().any(|one| self.keeps_source(one)) {
            return;
        }
        let is_forwarded = |one: &&Request| matches!(one.mode, Mode::Routed | Mode::Overlay);
        let sources = PeerSources {
            pods: peers.clone(),
            beside,
            local_pods: &Vec::from_iter(self.requests().filter(is_forwarded)),
            has_unrecorded: self.has_unrecorded,
            node_addresses: self.own_addresses().collect(),
        };
        sources.add_to(table);
    }

    /// The rules turn connection tracking on, which plain routed pods can do without.
    fn keeps_source(&self, request: &Request) -> bool {
        // Open connections need a NAT chain after masquerading is switched off, too.
        let has_settings = request
            .addresses
            .iter()
            .any(|own| self.cluster.outside.contains_key(&own.address.trunc()));
        request.mode == Mode::Overlay
            || request.mode == Mode::Routed
                && (request.masquerade || has_settings || self.settings.policy.is_some())
    }

    /// IPVS makes the Services' addresses local, and a host port 443 must not take the calls to all Services with that port.
    fn port_addresses(&self) -> Option<BTreeSet<IpAddr>> {
        self.ipvs_link.map(|_| self.own_addresses().collect())
    }

    /// The node's addresses, without the Services' that IPVS adds.
    pub(super) fn own_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.addresses.iter();
        all.filter(|(link, _)| Some(*link) != self.ipvs_link)
            .map(|(_, own)| own.addr())
    }

    fn add_eni_marks(&self, table: &mut Table) {
        let (mut marked, mut enis) = (BTreeMap::new(), BTreeSet::new());
        for request in self
            .requests()
            .filter(|one| matches!(one.mode, Mode::Shared(_)))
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
