//! Keeps a list of the addresses in each of the node's network namespaces, together with the
//! agent's records for that namespace. A refresh rereads only the namespaces that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use berth_datapath::Namespace;
use berth_proto::v1::{SeenAddress, SeenAddressKind as Kind};

use super::attachments::Attachments;
use super::namespaces::{self, Contents};
use super::record::{Allocation, Key};
use super::sandbox::Sandbox;

/// How often every namespace is reread, and how often the machine is searched for namespaces that
/// no runtime has mounted.
const READ_EVERY_MS: u64 = 15_000;
/// How long a new namespace, or one whose records have changed, is reread on every refresh. Plugins
/// may still be configuring it during this time.
const SETTLES_MS: u64 = 4_000;
/// Each refresh rereads this many namespaces of containers that do not use Berth, taking them in
/// rotation.
const FOREIGN_PER_REFRESH: usize = 4;
/// The maximum number of addresses to report for one namespace, among those that Berth did not
/// allocate. A pod with NET_ADMIN can add any number of such addresses.
const FOREIGN_ADDRESSES_MAX: usize = 32;
/// The maximum number of the host's own addresses to report. It is high because a node may have
/// many virtual IPs.
const HOST_ADDRESSES_MAX: usize = 256;
/// The name prefixes of interfaces whose addresses are not visible to other hosts: the bridges of
/// KubeVirt and Docker, and kube-proxy's IPVS interface.
const INTERNAL_PREFIXES: [&str; 3] = ["k6t-", "docker0", "kube-ipvs"];

/// Maps the inode number of each network namespace to the attachments in it. An attachment's
/// allocation is `None` if that allocation has ended.
pub type Records = BTreeMap<u64, Vec<(Key, Sandbox, Option<Allocation>)>>;

#[derive(Debug, Default)]
pub struct Inventory {
    /// The known network namespaces, by inode number.
    entries: BTreeMap<u64, Entry>,
    own_inode: u64,
    /// The namespaces that the last search of all mounts and processes found.
    others: Vec<Sandbox>,
    search_at_ms: u64,
}

#[derive(Debug, Default)]
struct Entry {
    sandbox: Sandbox,
    /// True if a runtime has mounted this namespace, or the agent has a record of it.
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
    /// Updates the list of namespaces, and rereads those that are due. An error means that some
    /// could not be read, but the others are still updated. Blocks the thread.
    pub fn refresh(&mut self, records: Records, reads_all: bool, now_ms: u64) -> io::Result<()> {
        let node = Namespace::current()?;
        self.own_inode = node.inode;
        if reads_all {
            self.search_at_ms = 0;
        }
        let mut outcome = self.list(records, now_ms);
        let foreign: BTreeSet<(u64, u64)> = self
            .entries
            .values()
            .filter(|entry| entry.is_container && entry.attachments.is_empty())
            .map(|entry| (entry.read_ms, entry.sandbox.inode))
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
        // Search again if a namespace's path has disappeared. The process through which we found it
        // may have exited while others still use the namespace.
        let is_lost = |entry: &Entry| !entry.is_container && !entry.sandbox.is_at_its_path();
        if now_ms >= self.search_at_ms || self.entries.values().any(is_lost) {
            self.others = namespaces::all()?;
            self.search_at_ms = now_ms + READ_EVERY_MS;
        }
        let (mounted, hidden): (Vec<_>, Vec<_>) =
            namespaces::of_runtimes().partition(Result::is_ok);
        // A plain file in place of a mounted namespace suggests that the agent cannot see the
        // host's mounts. Report that only if no namespace is mounted at all, because a single such
        // file may be left over from a crashed runtime.
        let outcome = hidden
            .into_iter()
            .next()
            .filter(|_| mounted.is_empty())
            .transpose();
        // Use a record only while its path still leads to the same namespace, because the kernel
        // reuses inode numbers.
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
            .map(|sandbox| (sandbox, true));
        let mut before = std::mem::take(&mut self.entries);
        for (sandbox, is_container) in
            containers.chain(self.others.iter().map(|other| (other.clone(), false)))
        {
            if self.entries.contains_key(&sandbox.inode)
                || !is_container && !sandbox.is_at_its_path()
            {
                continue;
            }
            let attachments: Vec<_> = records
                .remove(&sandbox.inode)
                .into_iter()
                .flatten()
                .map(|(key, _, allocation)| (key, allocation))
                .collect();
            let known = before
                .remove(&sandbox.inode)
                .filter(|entry| entry.sandbox == sandbox && entry.attachments == attachments);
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

    /// Returns what was last read from the sandbox's namespace. Returns `None` if the sandbox is
    /// gone or unreadable, or is the host's own namespace.
    pub fn contents(&self, sandbox: &Sandbox) -> Option<&Contents> {
        let entry = self
            .entries
            .get(&sandbox.inode)
            .filter(|entry| entry.contents.id != 0 && entry.sandbox == *sandbox)?;
        (sandbox.inode != self.own_inode).then_some(&entry.contents)
    }

    /// Returns the addresses found on the node, for the report to the servers. Addresses that Berth
    /// did not allocate come first.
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
        all.sort_by_key(|seen| seen.kind() != Kind::Unspecified);
        all
    }
}

impl Entry {
    /// Returns true if the namespace belongs to another node or runtime that shares this kernel. We
    /// recognize such a namespace by its links, which lead to some other namespace instead of this
    /// node's.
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

    /// Returns true if addresses on this interface, or on this interface alias, cannot be seen
    /// outside the container.
    fn is_inner(&self, interface: &str) -> bool {
        let link = interface
            .split_once(':')
            .map_or(interface, |(link, _)| link);
        let bridges = &self.contents.wiring.inner_bridges;
        link == "lo" || bridges.iter().any(|bridge| bridge == link)
    }

    /// Returns the addresses in this namespace that Berth did not allocate, on the interfaces that
    /// `counts` accepts.
    fn unassigned(&self, counts: impl Fn(&str) -> bool) -> impl Iterator<Item = &(String, IpAddr)> {
        let mut known: BTreeSet<IpAddr> = self
            .allocations()
            .flat_map(|allocation| allocation.addresses.clone())
            .collect();
        let all = self.contents.standing.iter();
        all.filter(move |(interface, address)| {
            counts(interface) && is_reachable(interface, *address) && known.insert(*address)
        })
    }

    fn addresses(&self) -> Vec<SeenAddress> {
        let user = match self
            .allocations()
            .filter_map(|allocation| allocation.pod.as_ref())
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
            let has_ended = !is_reused && self.ended_interfaces().any(|ended| ended == interface);
            let kind = if !has_ended {
                Kind::Unspecified
            } else if self.contents.fenced.contains(interface) {
                Kind::Silent
            } else {
                Kind::Released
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

/// Returns true if other hosts can see this address, so that it could conflict with a pod's.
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
