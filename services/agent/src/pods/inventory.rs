//! The addresses in the node's network namespaces, beside the agent's records of them. A refresh reads only the namespaces that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use berth_datapath::Namespace;
use berth_proto::v1::{SeenAddress, SeenAddressKind as Kind};

use super::attachments::Attachments;
use super::namespaces::{self, Contents};
use super::record::{Allocation, Key};
use super::sandbox::Sandbox;

/// Every namespace is read so often, and the machine searched for those that no runtime has mounted.
const READ_EVERY_MS: u64 = 15_000;
/// Plugins are still at work in a namespace that is new, or whose records have changed, so each refresh reads it.
const SETTLES_MS: u64 = 4_000;
/// Each refresh also reads so many of the namespaces that are not Berth's, in turn.
const FOREIGN_PER_REFRESH: usize = 4;
/// Of one namespace. A pod with NET_ADMIN can give itself any number.
const FOREIGN_ADDRESSES_MAX: usize = 32;
/// A node may have many virtual addresses.
const HOST_ADDRESSES_MAX: usize = 256;
/// These lead nowhere: KubeVirt's and Docker's bridges, and kube-proxy's list of Services.
const INTERNAL_PREFIXES: [&str; 3] = ["k6t-", "docker0", "kube-ipvs"];

/// The attachments of each sandbox, by its inode; none = the allocation has ended.
pub type Records = BTreeMap<u64, Vec<(Key, Sandbox, Option<Allocation>)>>;

#[derive(Debug, Default)]
pub struct Inventory {
    /// By inode.
    entries: BTreeMap<u64, Entry>,
    own_inode: u64,
    /// The result of the last search.
    others: Vec<Sandbox>,
    search_at_ms: u64,
}

#[derive(Debug, Default)]
struct Entry {
    sandbox: Sandbox,
    /// A runtime has mounted it.
    is_container: bool,
    attachments: Vec<(Key, Option<Allocation>)>,
    contents: Contents,
    changed_ms: u64,
    read_ms: u64,
}

pub fn records(attachments: &Attachments) -> Records {
    let mut records = Records::new();
    for (key, record) in attachments.records() {
        if let Some(sandbox) = record.sandbox() {
            records.entry(sandbox.inode).or_default().push((
                key.clone(),
                sandbox.clone(),
                record.allocation.clone(),
            ));
        }
    }
    records
}

impl Inventory {
    /// An error means that something could not be seen; the rest is current all the same. Blocks.
    pub fn refresh(&mut self, records: Records, reads_all: bool, now_ms: u64) -> io::Result<()> {
        let node = Namespace::current()?;
        self.own_inode = node.inode;
        if reads_all {
            self.search_at_ms = 0;
        }
        let mut outcome = self.list(records, now_ms);
        let foreign = self
            .entries
            .values()
            .filter(|one| one.is_container && one.attachments.is_empty());
        let foreign: BTreeSet<(u64, u64)> = foreign
            .map(|one| (one.read_ms, one.sandbox.inode))
            .collect();
        let in_turn: Vec<u64> = foreign
            .into_iter()
            .take(FOREIGN_PER_REFRESH)
            .map(|(_, inode)| inode)
            .collect();
        for (inode, entry) in &mut self.entries {
            let is_due = reads_all && !entry.is_nested()
                || entry.is_due(now_ms)
                || in_turn.contains(inode) && !entry.is_nested();
            if is_due && let Err(reason) = entry.read(&node, now_ms) {
                outcome = Err(io::Error::other(format!(
                    "{}: {reason}",
                    entry.sandbox.path
                )));
            }
        }
        outcome
    }

    fn list(&mut self, mut records: Records, now_ms: u64) -> io::Result<()> {
        // A namespace outlives the process by which it was found, if it has others.
        let is_lost = |one: &Entry| !one.is_container && !one.sandbox.is_at_its_path();
        if now_ms >= self.search_at_ms || self.entries.values().any(is_lost) {
            (self.others, self.search_at_ms) = (namespaces::all()?, now_ms + READ_EVERY_MS);
        }
        let (mounted, hidden): (Vec<_>, Vec<_>) =
            namespaces::of_runtimes().partition(Result::is_ok);
        // A runtime that crashes leaves a plain file too, so only nothing but plain files is a sign.
        let outcome = hidden
            .into_iter()
            .next()
            .filter(|_| mounted.is_empty())
            .transpose();
        // The kernel reuses inode numbers, so a record counts only while its path leads there.
        records
            .values_mut()
            .for_each(|all| all.retain(|(_, sandbox, _)| sandbox.is_at_its_path()));
        let recorded: Vec<Sandbox> = records
            .values()
            .flatten()
            .map(|(_, sandbox, _)| sandbox.clone())
            .collect();
        let containers = recorded
            .into_iter()
            .chain(mounted.into_iter().flatten())
            .map(|one| (one, true));
        let mut before = std::mem::take(&mut self.entries);
        for (sandbox, is_container) in
            containers.chain(self.others.iter().map(|one| (one.clone(), false)))
        {
            if self.entries.contains_key(&sandbox.inode)
                || !is_container && !sandbox.is_at_its_path()
            {
                continue;
            }
            let attachments = records.remove(&sandbox.inode).into_iter().flatten();
            let attachments: Vec<_> = attachments
                .map(|(key, _, allocation)| (key, allocation))
                .collect();
            let known = before
                .remove(&sandbox.inode)
                .filter(|one| one.sandbox == sandbox && one.attachments == attachments);
            let entry = known.unwrap_or(Entry {
                sandbox,
                is_container,
                attachments,
                changed_ms: now_ms,
                ..Entry::default()
            });
            self.entries.insert(entry.sandbox.inode, entry);
        }
        outcome.map(drop)
    }

    /// None = the sandbox is gone or cannot be read, or is the node's own namespace.
    pub fn contents(&self, sandbox: &Sandbox) -> Option<&Contents> {
        let entry = self
            .entries
            .get(&sandbox.inode)
            .filter(|one| one.contents.id != 0 && one.sandbox == *sandbox)?;
        (sandbox.inode != self.own_inode).then_some(&entry.contents)
    }

    /// For the servers; those that the agent did not assign come first.
    pub fn addresses(&self) -> Vec<SeenAddress> {
        let mut all = Vec::new();
        for (inode, entry) in &self.entries {
            if *inode == self.own_inode {
                let own = entry.unassigned(|_| true).take(HOST_ADDRESSES_MAX);
                all.extend(own.map(|(interface, address)| {
                    entry.seen(*address, Kind::Host, format!("interface {interface}"))
                }));
            } else if !entry.attachments.is_empty()
                || entry.contents.wiring.leads_to_node
                || entry.is_container && !entry.is_nested()
            {
                all.extend(entry.addresses());
            }
        }
        all.sort_by_key(|one| one.kind() != Kind::Unspecified);
        all
    }
}

impl Entry {
    /// It belongs to another node or runtime in the same kernel.
    fn is_nested(&self) -> bool {
        let wiring = &self.contents.wiring;
        self.attachments.is_empty() && wiring.leads_elsewhere && !wiring.leads_to_node
    }

    fn is_due(&self, now_ms: u64) -> bool {
        let is_settling =
            self.is_container && !self.is_nested() && self.read_ms < self.changed_ms + SETTLES_MS;
        self.read_ms == 0 || is_settling || now_ms >= self.read_ms + READ_EVERY_MS
    }

    fn read(&mut self, node: &Namespace, now_ms: u64) -> io::Result<()> {
        let ended: Vec<&String> = self.ended_interfaces().collect();
        self.contents = namespaces::read(&self.sandbox, node, &ended)?.unwrap_or_default();
        self.read_ms = now_ms;
        Ok(())
    }

    fn ended_interfaces(&self) -> impl Iterator<Item = &String> {
        self.attachments
            .iter()
            .filter(|(_, allocation)| allocation.is_none())
            .map(|(key, _)| &key.interface)
    }

    fn allocations(&self) -> impl Iterator<Item = &Allocation> {
        self.attachments
            .iter()
            .filter_map(|(_, allocation)| allocation.as_ref())
    }

    /// Whether an address on this interface of a container, or on an alias of it, stays inside the container.
    fn is_inner(&self, interface: &str) -> bool {
        let link = interface
            .split_once(':')
            .map_or(interface, |(link, _)| link);
        let bridges = &self.contents.wiring.inner_bridges;
        link == "lo" || bridges.iter().any(|bridge| bridge == link)
    }

    /// On the interfaces that `counts` accepts.
    fn unassigned(&self, counts: impl Fn(&str) -> bool) -> impl Iterator<Item = &(String, IpAddr)> {
        let mut known: BTreeSet<IpAddr> = self
            .allocations()
            .flat_map(|one| one.addresses.clone())
            .collect();
        let all = self.contents.standing.iter();
        all.filter(move |(interface, address)| {
            counts(interface) && is_reachable(interface, *address) && known.insert(*address)
        })
    }

    fn addresses(&self) -> Vec<SeenAddress> {
        let user = match self
            .allocations()
            .filter_map(|one| one.pod.as_ref())
            .find(|pod| !pod.name.is_empty())
        {
            Some(pod) => format!("pod {}/{}", pod.namespace, pod.name),
            None => format!("the container in {}", self.sandbox.path),
        };
        let mut all = Vec::new();
        for allocation in self.allocations() {
            for address in &allocation.addresses {
                let is_there = self
                    .contents
                    .standing
                    .iter()
                    .any(|(_, found)| found == address);
                let kind = if is_there && !allocation.is_fenced() {
                    Kind::Assigned
                } else {
                    Kind::Silent
                };
                all.push(self.seen(*address, kind, user.clone()));
            }
        }
        let foreign = self.unassigned(|interface| !self.is_inner(interface));
        for (interface, address) in foreign.take(FOREIGN_ADDRESSES_MAX) {
            let is_reused = self
                .attachments
                .iter()
                .any(|(key, allocation)| key.interface == *interface && allocation.is_some());
            let kind = match !is_reused && self.ended_interfaces().any(|ended| ended == interface) {
                true if self.contents.fenced.contains(interface) => Kind::Silent,
                true => Kind::Released,
                false => Kind::Unspecified,
            };
            all.push(self.seen(*address, kind, user.clone()));
        }
        all
    }

    fn seen(&self, address: IpAddr, kind: Kind, user: String) -> SeenAddress {
        SeenAddress {
            address: address.to_string(),
            sandbox: self.contents.id,
            kind: kind.into(),
            user,
        }
    }
}

/// Whether other hosts could confuse it with a pod's.
fn is_reachable(interface: &str, address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !is_link_local
        && !address.is_loopback()
        && !INTERNAL_PREFIXES
            .iter()
            .any(|prefix| interface.starts_with(prefix))
}
