//! Keeps the pods' nftables table as the attachments need it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::Node;
use crate::kernel::nftables::{Chain, Nftables, Table};
use crate::{Error, Mode, Request, eni_marks, netfilter, service_source};

#[derive(Debug)]
pub enum WrittenTable {
    /// An earlier run or release may have written it.
    Unknown,
    Known(Table),
}

impl WrittenTable {
    pub fn is_intact(&self) -> bool {
        let Self::Known(table) = self else {
            return false;
        };
        Nftables::open()
            .is_ok_and(|mut nftables| nftables.rule_count(&table.id) == table.rule_count())
    }
}

impl Node {
    /// Most pods change nothing, or one element of a map.
    pub(super) fn write_table(&mut self) -> Result<(), Error> {
        let requests: Vec<&Request> = self.requests().collect();
        let pod_cidrs = [&self.settings.pod_cidrs[..], &self.cluster.overlay].concat();
        let mut wanted = netfilter::table(
            &requests,
            &pod_cidrs,
            &self.on_link,
            self.port_addresses().as_ref(),
        );
        self.add_eni_marks(&mut wanted);
        wanted.chains.extend(self.service_source(pod_cidrs));
        if self.has_fast_path() && !requests.is_empty() {
            wanted.chains.push(netfilter::fast_flows());
            crate::fast_path::ports::add_to(&mut wanted.chains);
        }
        let is_written = matches!(&self.table, WrittenTable::Known(table) if *table == wanted);
        // A pod without a record may need any of the rules.
        let must_stay =
            self.has_unrecorded && !requests.iter().any(|one| netfilter::is_needed_by(one));
        if !is_written && !must_stay {
            let known = match &self.table {
                WrittenTable::Known(table) if table.chains == wanted.chains => Some(table),
                _ => None,
            };
            let nftables = match &mut self.nftables {
                Some(open) => open,
                closed => closed.insert(Nftables::open()?),
            };
            nftables.write(known, &wanted)?;
            self.table = WrittenTable::Known(wanted);
        }
        Ok(())
    }

    /// The subnets of this node's pods that it masquerades.
    pub fn masqueraded(&self) -> BTreeSet<IpNet> {
        let mut masqueraded = BTreeSet::new();
        for request in self.requests() {
            let subnets = request.addresses.iter().map(|one| one.address.trunc());
            masqueraded.extend(subnets.filter(|subnet| {
                let outside = self.cluster.outside.get(subnet);
                outside.map_or(request.masquerade, |it| it.masquerades(request.masquerade))
            }));
        }
        masqueraded
    }

    /// The same, also if another program has flushed it.
    pub(super) fn restore_table(&mut self) -> Result<(), Error> {
        if !self.table.is_intact() {
            self.table = WrittenTable::Unknown;
        }
        self.write_table()
    }

    fn service_source(&self, mut subnets: Vec<IpNet>) -> Vec<Chain> {
        let callers = Vec::from_iter(self.requests().filter(|one| self.keeps_source(one)));
        // These also call a subnet under their own address that was added without `--pod-cidr`.
        let routed = callers
            .iter()
            .filter(|one| one.mode == Mode::Routed && !one.masquerade);
        let own = BTreeSet::from_iter(routed.map(|one| &one.network));
        for (subnet, networks) in &self.cluster.networks {
            if networks.iter().any(|network| own.contains(network)) {
                subnets.push(*subnet);
            }
        }
        service_source::to_pods(&callers, &subnets, &self.cluster.services)
    }

    /// The rules turn connection tracking on, which plain routed pods can do without.
    fn keeps_source(&self, request: &Request) -> bool {
        request.mode == Mode::Overlay
            || request.mode == Mode::Routed
                && (request.masquerade || self.settings.policy.is_some())
    }

    /// IPVS makes the Services' addresses local, and a host port 443 must not take the calls to all Services with that port.
    fn port_addresses(&self) -> Option<BTreeSet<IpAddr>> {
        let ipvs_link = self.ipvs_link?;
        let own = self.addresses.iter().filter(|(link, _)| *link != ipvs_link);
        Some(own.map(|(_, own)| own.addr()).collect())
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
