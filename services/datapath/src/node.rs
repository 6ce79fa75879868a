//! Manages all pod interfaces (attachments) on a node, and implements CNI ADD, CHECK and DEL for
//! them. All methods block.

mod alias;
mod connections;
mod detours;
mod dhcp;
mod egress_claim;
mod enis;
mod fast_path;
mod filters;
mod foreign_rules;
mod lookup;
mod pod_sources;
mod routes;
mod shaping;
mod steering;
mod subnets;
mod support;
mod table;
mod terway;
mod upkeep;

pub use alias::{PodLink, pod_links};
pub use shaping::Shaping;
pub use terway::{remove_terways_rules, terway_veths};
pub use upkeep::{ClusterSubnets, HeldAttachments};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use rustix::time::{ClockId, clock_gettime};
use tracing::warn;

use crate::features::fast_path::limits::Limits;
use crate::host::bridged::Bridges;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::{Item, Kernel, Mark, Namespace, read_sysctl};
use crate::model::attachment::{Attachment, MAIN_PREFIX, Mac, Mode, Owner, Request, SIDE_PREFIX};
use crate::model::error::During;
use crate::model::records::Records;
use crate::pods::plan::{self, Items, NodeLinks};
use crate::pods::{links, netfilter, survey};
use crate::{Error, Host, Outside, OwnSources, Settings, Uplink};
use connections::{delete_conntrack_entries, delete_host_port_udp_entries, delete_transit_entries};
use filters::Filters;
use pod_sources::SandboxSources;

/// How long to wait for an exclusive ENI to return to the node after its pod has ended. An ENI that
/// takes longer is assumed to have been detached in the cloud.
const RETURNS_WITHIN_MS: u64 = 3_600_000;

/// The data path of one node: its pod attachments, and the kernel state that they need. It operates
/// on the calling thread's network namespace.
#[derive(Debug)]
pub struct Node {
    host: &'static Host,
    settings: Settings,
    records: Box<dyn Records>,
    has_made_links: bool,
    attachments: BTreeMap<Owner, Attachment>,
    /// The routes, rules and other kernel objects that each attachment needs on the node, as last
    /// computed. They are stored because they cannot be computed again once the pod's ENI is gone.
    planned: BTreeMap<Owner, Items>,
    /// The node-side interfaces of each attachment, as they were when `planned` was last computed.
    /// `addresses` holds the node's addresses at that time.
    links: BTreeMap<Owner, NodeLinks>,
    addresses: Vec<(u32, IpNet)>,
    /// The index of the interface `kube-ipvs0`, if kube-proxy runs in IPVS mode.
    ipvs_link: Option<u32>,
    /// The conditions on the packet mark in other programs' routing rules.
    foreign_marks: Vec<Mark>,
    /// The routes to the subnets in `pod_cidrs`.
    subnets: Items,
    /// The subnets that have a route on an uplink, either for a pod or because they are in
    /// `pod_cidrs`.
    on_link: netfilter::OnLink,
    /// The subnets of routed pods that lie inside one of the node's own networks.
    in_lan: netfilter::OnLink,
    /// The bridges among the interfaces in `on_link` and `in_lan`.
    bridges: Bridges,
    own_sources: Arc<OwnSources>,
    cluster: ClusterSubnets,
    egress_claims: egress_claim::State,
    /// The settings for traffic with outside hosts that were last applied to existing connections.
    /// They consist of each subnet's settings, and the pod addresses in subnets that also contain
    /// other hosts.
    applied_outside: Option<(BTreeMap<IpNet, Outside>, BTreeSet<IpAddr>)>,
    /// The attachments whose routes are withdrawn, because their static addresses may be on another
    /// node.
    withdrawn: BTreeSet<Owner>,
    /// Caches the interface index of each ENI, because listing all interfaces takes milliseconds on
    /// a full node.
    enis: BTreeMap<Mac, u32>,
    /// True if a pod is running whose attachment record was lost. We cannot tell which shared
    /// routes and rules that pod needs, so none of them may be removed.
    has_unrecorded: bool,
    table: ManagedTable,
    source_table: ManagedTable,
    /// The source address checks that are installed inside pods, keyed by container ID. A pod needs
    /// them if its packets bypass the node.
    pod_sources: BTreeMap<String, SandboxSources>,
    steering: steering::State,
    foreign_rules: foreign_rules::State,
    limits: Limits,
    filters: Filters,
    fast_path: fast_path::State,
    unsupported_add: Option<support::UnsupportedAdd>,
}

impl Node {
    /// Creates the node's data path without changing anything in the kernel. `found` holds the
    /// attachments that an earlier agent process recorded since the last boot.
    pub fn open(
        host: &'static Host,
        records: Box<dyn Records>,
        found: Vec<Attachment>,
        has_made_links: bool,
        settings: Settings,
    ) -> io::Result<Self> {
        let mut node = Self {
            host,
            settings,
            records,
            has_made_links,
            attachments: found
                .into_iter()
                .map(|attachment| (attachment.request.owner.clone(), attachment))
                .collect(),
            planned: BTreeMap::new(),
            links: BTreeMap::new(),
            addresses: Vec::new(),
            ipvs_link: None,
            foreign_marks: Vec::new(),
            steering: steering::State::default(),
            foreign_rules: foreign_rules::State::default(),
            subnets: Items::new(),
            on_link: netfilter::OnLink::new(),
            in_lan: netfilter::OnLink::new(),
            bridges: Bridges::default(),
            own_sources: Arc::default(),
            applied_outside: None,
            cluster: ClusterSubnets::default(),
            egress_claims: egress_claim::State::default(),
            withdrawn: BTreeSet::new(),
            enis: BTreeMap::new(),
            has_unrecorded: false,
            table: ManagedTable::default(),
            source_table: ManagedTable::default(),
            pod_sources: BTreeMap::new(),
            limits: Limits::default(),
            filters: Filters::default(),
            fast_path: fast_path::State::default(),
            unsupported_add: None,
        };
        if node.is_used() || node.settings.policy.is_some() {
            Kernel::open().and_then(|mut kernel| node.plan_all(&mut kernel))?;
        }
        Ok(node)
    }

    /// Returns true if Berth manages pod interfaces or routes on this node.
    ///
    /// Returns false if Berth only assigns addresses here. In that case, nothing in the node's
    /// kernel belongs to this agent.
    pub fn is_used(&self) -> bool {
        self.has_made_links
            || !self.settings.pod_cidrs.is_empty()
            || self.settings.overlay.is_some()
    }

    /// Returns the attachments that have not ended.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> + Clone {
        let all = self.attachments.values();
        all.filter(|attachment| attachment.ended_at_ms.is_none())
    }

    /// Returns the requests of the attachments that have not ended.
    pub fn requests(&self) -> impl Iterator<Item = &Request> + Clone {
        self.attachments().map(|attachment| &attachment.request)
    }

    fn active_attachment(&self, owner: &Owner) -> Option<Attachment> {
        self.attachments
            .get(owner)
            .filter(|attachment| attachment.ended_at_ms.is_none())
            .cloned()
    }

    /// Runs the checks for an ADD that are possible before the pod has an address: the namespace
    /// must be usable, and the interface name must be free.
    pub fn check_before_add(&self, owner: &Owner, network: &str, netns: &str) -> Result<(), Error> {
        match self
            .active_attachment(owner)
            .filter(|known| known.request.network == network)
        {
            Some(_) => survey::open_sandbox(netns, &[]).map(drop),
            None => survey::open_sandbox(netns, &[&owner.interface]).map(drop),
        }
    }

    /// Handles CNI ADD by creating and configuring the pod's interface. If a new attachment fails,
    /// everything that was created for it is removed.
    pub fn attach(&mut self, request: Request) -> Result<Attachment, Error> {
        let mode = request.mode;
        let attached = self.try_attach(request);
        self.record_support(mode, attached.as_ref().err());
        attached
    }

    fn try_attach(&mut self, mut request: Request) -> Result<Attachment, Error> {
        let kernel = &mut Kernel::open()?;
        request.uplink = request.uplink.or_else(|| self.settings.uplink.clone());
        if request.mode == Mode::Overlay {
            survey::check_overlay(&request, &self.settings)?;
        }
        if let Some(known) = self.handle_repeated_add(kernel, &request)? {
            return Ok(known);
        }
        if !self.is_used() {
            self.plan_all(kernel)?;
        }
        let may_share = self.prepare_lan_request(&mut request)?;
        self.end_conflicting(kernel, &request)?;
        let find = |mac| self.eni(kernel, mac)?.ok_or(Error::EniMissing(mac));
        let eni = request.mode.eni().map(find).transpose()?;
        let side = request.veth().map(|veth| veth.pod_name).unwrap_or_default();
        let pod = survey::open_sandbox(&request.netns, &[&request.interface(), &side])?;
        // Remove any DHCP configuration from the ENI before choosing the uplink. A default route
        // from a DHCP lease would make the ENI look like the uplink.
        if let Some(eni) = eni
            .as_ref()
            .filter(|eni| request.uplink.as_ref() != Some(&eni.name))
        {
            self.clear_eni(kernel, eni)?;
        }
        let uplink = Uplink::choose(kernel, &self.settings, request.uplink.as_deref())?;
        survey::check_subnets(kernel, &request, &uplink.link, may_share)?;
        if may_share && request.is_static {
            delete_transit_entries(&request);
        }
        let mut attachment = survey::accept(request, uplink, eni.as_ref(), &pod)?;
        attachment.starts_closed = self.lacks_policy_state();
        // Save the record before creating anything, so that a DEL after a crash can find the partly
        // created interface.
        self.save_attachment(attachment.clone())?;
        let made = links::make(kernel, &attachment, eni.as_ref(), &pod)
            .and_then(|()| self.configure(kernel, &attachment, &pod));
        if made.is_err()
            && let Err(reason) = self.end_attachment(kernel, &attachment.request.owner)
        {
            warn!(%reason, pod = attachment.request.pod, "cannot clean up after a failed ADD; the container runtime's DEL will retry");
        }
        made.map(|()| attachment)
    }

    /// Handles a repeated ADD for an existing attachment. It adds whatever is missing, without
    /// interrupting traffic. Returns `None` if the attachment must be created from scratch.
    fn handle_repeated_add(
        &mut self,
        kernel: &mut Kernel,
        request: &Request,
    ) -> Result<Option<Attachment>, Error> {
        let is_same = |known: &Attachment| {
            let known = &known.request;
            (&known.netns, known.mode, &known.addresses)
                == (&request.netns, request.mode, &request.addresses)
        };
        let known = self.active_attachment(&request.owner).filter(is_same);
        let Some((pod, mut known)) = known.and_then(|known| Some((known.namespace()?, known)))
        else {
            return Ok(None);
        };
        match self.configure(kernel, &known, &pod) {
            Err(Error::Broken(_)) => return Ok(None),
            done => done?,
        }
        known.request.invoked_at_ms = known.request.invoked_at_ms.max(request.invoked_at_ms);
        self.save_attachment(known.clone())?;
        Ok(Some(known))
    }

    /// Removes earlier attachments that conflict with `request`. They have the same container ID
    /// and interface name, or share an address with it.
    ///
    /// The servers have given the address to the new sandbox. So the pod that had it before must
    /// have ended, even if its DEL never arrives.
    fn end_conflicting(&mut self, kernel: &mut Kernel, request: &Request) -> Result<(), Error> {
        let is_earlier = |known: &&Request| {
            known.owner == request.owner
                || known
                    .ips()
                    .any(|address| request.ips().any(|other| address == other))
        };
        let earlier: Vec<Owner> = self
            .attachments
            .values()
            .map(|known| &known.request)
            .filter(is_earlier)
            .map(|known| known.owner.clone())
            .collect();
        earlier
            .iter()
            .try_for_each(|owner| self.end_attachment(kernel, owner))
    }

    fn configure(
        &mut self,
        kernel: &mut Kernel,
        attachment: &Attachment,
        pod: &Namespace,
    ) -> Result<(), Error> {
        let request = &attachment.request;
        let links = self.links(kernel, attachment)?;
        let items = plan::on_node(attachment, &links);
        alias::write(kernel, request, &links);
        self.addresses = kernel.addresses()?;
        self.ipvs_link = self.host.ipvs_link()?;
        self.on_link
            .extend(upkeep::on_link(request, &links, &self.addresses));
        self.links.insert(request.owner.clone(), links);
        if request.is_standby {
            self.withdrawn.insert(request.owner.clone());
        }
        // Write the nftables table first. The sysctl `route_localnet`, which may be set below,
        // would let the pod reach the node's loopback addresses unless the table blocks that.
        match self.write_table() {
            Err(error) if self.needs_table(request) => return Err(error),
            Err(reason) => {
                warn!(%reason, "cannot write Berth's nftables table; the pod's network works, but a router cannot use this node as its next \
                    hop to other nodes' pods")
            }
            Ok(()) => {}
        }
        if request.mode.direct_mac().is_some() {
            // Give the pod's interface its final name first, because most kernels can attach a
            // `netdev` chain only to an interface that already exists.
            pod.run_with_kernel(|pod| links::name_interface(pod, attachment))?;
        }
        // Install the source checks and NetworkPolicy rules before the pod has an address or a
        // route.
        self.check_sources_of_new_pod(attachment);
        self.filter_new_pod(attachment)?;
        self.prepare_detours(attachment)?;
        // Ignore errors. After a failure, all packets use ordinary kernel routing, and the node
        // reports the cause.
        drop(self.write_fast_path());
        let added = { items.iter().filter(|item| !request.should_defer(item)) }
            .try_for_each(|item| kernel.add(item));
        self.planned.insert(request.owner.clone(), items);
        added?;
        self.update_guard();
        pod.run_with_kernel(|pod| links::configure(pod, attachment))?;
        kernel.wait_until_active(&self.planned[&request.owner]);
        delete_host_port_udp_entries(request);
        Ok(())
    }

    /// Handles CNI CHECK. The error lists everything that is missing from the pod's network setup.
    pub fn check(&mut self, owner: &Owner) -> Result<(), Error> {
        let broken = |what: &str| Error::Broken(vec![what.to_owned()]);
        let attachment = self
            .active_attachment(owner)
            .ok_or_else(|| broken("berth-agent has no record of an interface for this pod"))?;
        let pod = attachment
            .namespace()
            .ok_or_else(|| broken("the pod's network namespace is gone"))?;
        let kernel = &mut Kernel::open()?;
        let in_pod = pod.run_with_kernel(|pod| links::missing_items(pod, &attachment))?;
        let mut on_node = plan::on_node(&attachment, &self.links(kernel, &attachment)?);
        let present = kernel.items()?;
        on_node.retain(|item| !item.is_among(&present) && !attachment.request.should_defer(item));
        let lacks = |who: &'static str| move |item: Item| format!("the {who} lacks {item}");
        let in_pod = in_pod.into_iter().map(lacks("pod"));
        let mut found: Vec<String> = in_pod
            .chain(on_node.into_iter().map(lacks("node")))
            .collect();
        if self.needs_table(&attachment.request) && !self.table.verify() {
            found.push(format!(
                "the node lacks the nftables table {}",
                netfilter::id()
            ));
        }
        if found.is_empty() {
            Ok(())
        } else {
            Err(Error::Broken(found))
        }
    }

    /// Handles CNI DEL and GC by removing the attachments that match the given predicate. This
    /// works even if the pod's network namespace or its ENI is gone.
    pub fn detach(&mut self, should_detach: impl Fn(&Request) -> bool) -> Result<(), Error> {
        let meant: Vec<Owner> = self
            .requests()
            .filter(|request| should_detach(request))
            .map(|request| request.owner.clone())
            .collect();
        meant
            .iter()
            .try_for_each(|owner| self.end_attachment(&mut Kernel::open()?, owner))
    }

    /// Handles CNI DEL for a sandbox whose record was lost. It finds the pod's veth by name and
    /// deletes it. The next periodic repair removes everything else.
    pub fn detach_unrecorded(&self, owner: &Owner) -> Result<(), Error> {
        if self.attachments.contains_key(owner) || !self.is_used() {
            return Ok(());
        }
        let kernel = &mut Kernel::open()?;
        let mac = owner.node_mac();
        for prefix in [MAIN_PREFIX, SIDE_PREFIX] {
            if let Some(link) = kernel
                .link(&mac.name(prefix))?
                .filter(|link| link.mac == mac)
            {
                kernel.delete_link(&link)?;
            }
        }
        Ok(())
    }

    fn end_attachment(&mut self, kernel: &mut Kernel, owner: &Owner) -> Result<(), Error> {
        let Some(mut attachment) = self.attachments.get(owner).cloned() else {
            return Ok(());
        };
        let was_living = attachment.ended_at_ms.is_none();
        if was_living {
            self.links.remove(owner);
            let own = self.planned.remove(owner).unwrap_or_default();
            let is_shared = |item: &&Item| {
                self.planned
                    .values()
                    .chain([&self.subnets])
                    .any(|items| items.contains(item))
                    || self.has_unrecorded
                        && !attachment.request.ips().any(|address| item.is_for(address))
            };
            own.iter()
                .rev()
                .filter(|item| item.has_protocol() && !is_shared(item))
                .try_for_each(|item| kernel.remove(item))?;
            links::remove(kernel, &attachment)?;
        }
        let now_ms = boot_time_ms();
        let ended_at_ms = *attachment.ended_at_ms.get_or_insert(now_ms);
        if self.is_eni_back(kernel, &attachment)? || now_ms > ended_at_ms + RETURNS_WITHIN_MS {
            self.records
                .remove(owner)
                .during("remove the saved record of the pod's interface")?;
            self.attachments.remove(owner);
            self.note_detached(owner);
        } else {
            self.save_attachment(attachment.clone())?;
        }
        self.update_pod_sources();
        // Only log an error here. The runtime would repeat a failed DEL until it succeeds, and
        // leftover rules that match nothing are harmless.
        if let Err(reason) = self.write_table().and(self.write_filters()) {
            warn!(%reason, "cannot remove a deleted pod's nftables rules; they stay until the next update");
        }
        // Delete the conntrack entries last, once the rules that could create new ones are gone.
        // Skip this if the address has moved to another pod, because the entries then belong to
        // that pod.
        if was_living && !self.withdrawn.remove(owner) {
            delete_conntrack_entries(&attachment.request);
        }
        Ok(())
    }

    fn save_attachment(&mut self, attachment: Attachment) -> Result<(), Error> {
        let owner = attachment.request.owner.clone();
        if self.attachments.get(&owner) != Some(&attachment) {
            self.records
                .write(&attachment)
                .during("save the record of the pod's interface in --state-dir")?;
            self.has_made_links = true;
            self.attachments.insert(owner, attachment);
        }
        Ok(())
    }
}

fn has_ipv6() -> bool {
    read_sysctl("ipv6/conf/all/forwarding").is_some()
}

fn boot_time_ms() -> u64 {
    clock_gettime(ClockId::Boottime).tv_sec.unsigned_abs() * 1_000
}
