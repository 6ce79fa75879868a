//! Reads Berth's current state for an import, and applies an import plan: first the vSwitch, and
//! then the pods' addresses.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use berth_address::{Family, NetworkKind, parse, without};
use berth_client::Error as CallError;
use berth_proto::{FieldMask, v1};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::JoinSet;

use super::Options;
use super::plan::{Attachment, BerthState, Holder, Plan, exclusions_of};
use crate::listings;
use crate::report::takeover::Kind;
use berthctl_common::error::Error;
use berthctl_common::session::{PAGE_SIZE, Session};

/// The maximum number of concurrent requests that adopt addresses. The leader batches them into a
/// few Raft log entries.
const CALLS_MAX: usize = 128;
/// How long to wait for the pods' nodes to join Berth. Nodes can only join once a vSwitch exists,
/// and their agents retry every five seconds.
const JOIN_WITHIN: Duration = Duration::from_secs(30);
/// The interval between checks of whether the nodes have joined.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The connection to Berth's ledger that one import uses, with the import's options.
pub(super) struct Ledger<'a> {
    pub session: &'a Session,
    pub options: &'a Options,
    /// The reason that is recorded in the history for the import's changes.
    pub reason: &'static str,
}

impl Ledger<'_> {
    /// Reads Berth's current state for a dry run. Returns `None` if no server is reachable.
    pub(super) async fn read_if_reachable(&self) -> Result<Option<BerthState>, Error> {
        match self.read().await {
            Err(Error::Call(CallError::Unreachable { .. })) => Ok(None),
            known => known.map(Some),
        }
    }

    pub(super) async fn read(&self) -> Result<BerthState, Error> {
        let vswitches = listings::vswitches(self.session).await?;
        let mut known = BerthState {
            vswitches,
            ..BerthState::default()
        };
        let mut hold = |addresses: &[String], holder: Holder| {
            let addresses = addresses
                .iter()
                .filter_map(|text| parse::address(text).ok());
            known
                .holders
                .extend(addresses.map(|at| (at, holder.clone())));
        };
        let request = v1::ListClaimsRequest {
            page_size: PAGE_SIZE,
            ..Default::default()
        };
        for claim in self.session.client().list_all(request).await?.items {
            let name = format!("claim {}", claim.name);
            let uid = String::new();
            hold(&claim.addresses, Holder { name, uid });
        }
        let request = v1::ListAllocationsRequest {
            page_size: PAGE_SIZE,
            ..Default::default()
        };
        for allocation in self.session.client().list_all(request).await?.items {
            let pod = allocation.pod.unwrap_or_default();
            let name = format!("pod {}/{}", pod.namespace, pod.name);
            let uid = pod.uid;
            hold(&allocation.addresses, Holder { name, uid });
        }
        Ok(known)
    }

    /// Creates the plan's vSwitch, or adds the missing exclusions to an existing one, and then
    /// waits for the pods' nodes to join. If the server refuses, that is recorded in the plan as a
    /// conflict.
    pub(super) async fn prepare(&self, plan: &mut Plan, known: &BerthState) -> Result<(), Error> {
        match self.prepare_vswitch(plan, known).await {
            Err(error @ CallError::Refused(_)) => {
                plan.refuse(format!(
                    "vSwitch {}: {}",
                    plan.vswitch,
                    Error::from(error).to_full_message()
                ));
                return Ok(());
            }
            done => done?,
        }
        for node in self.missing_nodes(plan).await? {
            let message = format!(
                "node {node} has not joined Berth: check that its berth-agent is running, or run `berthctl node register {node}`"
            );
            plan.add_finding(Kind::Conflict, None, message);
        }
        Ok(())
    }

    async fn prepare_vswitch(&self, plan: &Plan, known: &BerthState) -> Result<(), CallError> {
        match known.vswitches.iter().find(|row| row.name == plan.vswitch) {
            Some(row) => self.exclude(plan, row).await?,
            None => self.create(plan).await?,
        }
        if plan.withheld().is_empty() {
            return Ok(());
        }
        // Tell the servers each network's address ranges now. Otherwise they would only learn them
        // at the network's first CNI ADD. Until then, a claim could take an address outside these
        // ranges, which another host may be using.
        for (network, ranges) in &plan.network_ranges {
            let request = v1::SetNetworkRangesRequest {
                change: self.change(),
                vswitch: plan.vswitch.clone(),
                cluster: self.options.cluster.clone(),
                network: network.clone(),
                ranges: ranges.iter().map(ToString::to_string).collect(),
            };
            self.session.client().set_network_ranges(request).await?;
        }
        Ok(())
    }

    async fn create(&self, plan: &Plan) -> Result<(), CallError> {
        let cidr_and_gateway = |family| {
            let subnet = plan
                .subnets
                .iter()
                .find(|subnet| subnet.family() == family)?;
            let gateway = subnet
                .gateway
                .map_or("none".to_owned(), |at| at.to_string());
            Some((subnet.cidr.to_string(), gateway))
        };
        let [(ipv4_cidr, ipv4_gateway), (ipv6_cidr, ipv6_gateway)] =
            Family::ALL.map(|family| cidr_and_gateway(family).unwrap_or_default());
        let request = v1::CreateVSwitchRequest {
            change: self.change(),
            name: plan.vswitch.clone(),
            zone: self.options.zone.clone(),
            ipv4_cidr,
            ipv4_gateway,
            ipv6_cidr,
            ipv6_gateway,
            exclusions: plan.exclusions.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        self.session.client().create_vswitch(request).await?;
        if !plan.follows_definitions {
            return Ok(());
        }
        // This tag makes the servers enlarge the vSwitch when the range in a
        // NetworkAttachmentDefinition grows.
        let request = v1::SetTagsRequest {
            change: self.change(),
            vswitch: plan.vswitch.clone(),
            set: [("managed-by".into(), "definition".into())].into(),
            ..Default::default()
        };
        self.session.client().set_tags(request).await.map(drop)
    }

    async fn exclude(&self, plan: &Plan, row: &v1::VSwitch) -> Result<(), CallError> {
        let mut excluded = exclusions_of(row);
        excluded.extend(
            plan.subnets
                .iter()
                .flat_map(|subnet| subnet.excluded_by_rule(NetworkKind::Routed)),
        );
        let missing = without(plan.exclusions.clone(), &excluded);
        if missing.is_empty() {
            return Ok(());
        }
        let request = v1::SetVSwitchRequest {
            change: self.change(),
            name: row.name.clone(),
            add_exclusions: missing.iter().map(ToString::to_string).collect(),
            update_mask: Some(FieldMask::default()),
            ..Default::default()
        };
        self.session
            .client_with_long_timeout()
            .set_vswitch(request)
            .await
            .map(drop)
    }

    async fn missing_nodes(&self, plan: &Plan) -> Result<BTreeSet<String>, Error> {
        let mut missing: BTreeSet<String> = plan
            .attachments
            .iter()
            .map(|attachment| attachment.node.clone())
            .collect();
        let end = Instant::now() + JOIN_WITHIN;
        let mut request = v1::ListNodesRequest {
            page_size: PAGE_SIZE,
            ..Default::default()
        };
        loop {
            let page = self.session.client().list_nodes(request.clone()).await?;
            for node in page.nodes {
                missing.remove(&node.name.to_lowercase());
            }
            request.page_token = page.next_page_token;
            if missing.is_empty() || request.page_token.is_empty() && Instant::now() >= end {
                return Ok(missing);
            }
            if request.page_token.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Allocates the addresses in the plan to the pods that have them. If the server refuses a
    /// pod's interface, that interface stays in the plan, and a conflict is recorded for it.
    pub(super) async fn adopt(&self, plan: &mut Plan) -> Result<(), Error> {
        let bar = bar(plan);
        let mut waiting = std::mem::take(&mut plan.attachments).into_iter();
        let mut calls = JoinSet::new();
        loop {
            for attachment in waiting.by_ref().take(CALLS_MAX - calls.len()) {
                let client = self.session.client_with_long_timeout();
                let request = self.request(&attachment);
                calls.spawn(async move { (client.adopt_allocation(request).await, attachment) });
            }
            let Some(call) = calls.join_next().await else {
                bar.finish_and_clear();
                return Ok(());
            };
            let (answer, attachment) = call.map_err(Error::Stopped)?;
            bar.inc(attachment.addresses.len() as u64);
            match answer {
                Ok(_) => plan.adopted += attachment.addresses.len(),
                Err(error @ CallError::Refused(_)) => {
                    let message = format!(
                        "{}: {}",
                        attachment.name(),
                        Error::from(error).to_full_message()
                    );
                    plan.add_finding(Kind::Conflict, Some(attachment.addresses[0]), message);
                    plan.attachments.push(attachment);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn request(&self, attachment: &Attachment) -> v1::AdoptAllocationRequest {
        v1::AdoptAllocationRequest {
            change: self.change(),
            attachment: Some(v1::AttachmentKey {
                cluster: self.options.cluster.clone(),
                network: attachment.network.clone(),
                container_id: attachment.container_id.clone(),
                interface: attachment.interface.clone(),
            }),
            pod: Some(attachment.pod.clone()),
            node: attachment.node.clone(),
            addresses: attachment
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }

    fn change(&self) -> Option<v1::Change> {
        let reason = self.reason.to_owned();
        Some(v1::Change {
            reason,
            ..Default::default()
        })
    }
}

fn bar(plan: &Plan) -> ProgressBar {
    let count: usize = plan
        .attachments
        .iter()
        .map(|attachment| attachment.addresses.len())
        .sum();
    let style = ProgressStyle::with_template("{msg} {bar:40} {pos} of {len} addresses, {eta} left");
    let bar = ProgressBar::new(count as u64).with_message(plan.vswitch.clone());
    // The fallback style is never needed, because the template is a valid constant.
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
