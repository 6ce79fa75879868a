//! Handles the admin calls for egress claims, which give selected pods a shared source address.
//! This module sets a claim's spec, and adds the claim's status to replies. Only the leader knows
//! that status.

use super::super::vswitch::outside::destination;
use super::super::{AdminService, view};
use super::{create, find, missing};
use berth_domain::Ledger;
use berth_domain::apply::check_egress_spec;
use berth_domain::command::{Command, EgressChange, SetEgress};
use berth_domain::id::{ClaimName, RequestId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{EgressSpec, LabelSelector, PORTS_PER_NODE};
use berth_domain::version::V13;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_facts::NamespaceLookup;
use berthd_leader::egress::ClaimStatus;
use berthd_replica::failure::Failure;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The maximum number of selected pods listed in an egress claim's status. It is documented in
/// egress.proto.
const PODS_MAX: usize = 1_000;
/// How long a deletion waits for the egress claim to be removed. The leader needs a planning round
/// for that.
const ENDS_WITHIN: Duration = Duration::from_secs(5);
/// How often to check whether a deleted egress claim has been removed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn set(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetEgressClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change.clone())?;
    let name = decode::claim_name("name", &request.name)?;
    if !name.is_egress() {
        return Err(invalid(
            "name",
            "must be that of an egress claim, such as default/shop/egress=partner",
        )
        .into());
    }
    let spec = spec(&request.spec.clone().unwrap_or_default())?;
    let id_of = || {
        let name = name.clone();
        service
            .backend
            .reads
            .read(move |ledger| view::claim_id(ledger, &name))
    };
    if id_of().await?.is_none() {
        service.backend.reads.read(check_overlay).await??;
        create(service, caller, creation(&name, request)).await?;
    }
    let command = Command::SetEgress(SetEgress {
        claim: id_of().await?.ok_or_else(|| missing(&name))?,
        change: EgressChange::Configure(spec),
    });
    service.propose(caller, change.clone(), command).await?;
    let declared = declare_in_namespace(service, caller, change, &name).await;
    declared.map_err(Failure::into_unknown_outcome)?;
    let changed = find(service, caller, name, false).await;
    changed.map_err(Failure::into_unknown_outcome)
}

/// Stores the current UID of the claim's namespace in the claim. If the claim was suspended because
/// an earlier namespace of that name was deleted, this lets it select pods again.
async fn declare_in_namespace(
    service: &AdminService,
    caller: &Caller,
    change: decode::Change,
    name: &ClaimName,
) -> Result<(), Failure> {
    let reads = &service.backend.reads;
    let current = reads.facts().namespace_uid(&name.cluster, &name.namespace);
    let name = name.clone();
    let command = reads.read(move |ledger| {
        let claim = ledger
            .claim_named(&name)
            .filter(|_| ledger.version() >= V13)?;
        let egress = claim.egress.as_ref()?;
        let is_dismissed = ledger.is_operator_dismissed(&name.cluster);
        let uid = match current {
            NamespaceLookup::Present(uid) => Some(uid),
            NamespaceLookup::Unknown if !egress.is_suspended && !is_dismissed => return None,
            NamespaceLookup::Unknown | NamespaceLookup::Gone => None,
        };
        (egress.is_suspended || egress.namespace_uid != uid).then_some(SetEgress {
            claim: claim.id,
            change: EgressChange::SetNamespace(uid),
        })
    });
    if let Some(command) = command.await? {
        // The caller's request ID belongs to the command that has set the spec. An empty ID is
        // always valid.
        let change = decode::Change {
            request_id: RequestId::new("").expect("allowed"),
            ..change
        };
        service
            .propose(caller, change, Command::SetEgress(command))
            .await?;
    }
    Ok(())
}

fn spec(message: &v1::EgressSpec) -> Decoded<EgressSpec> {
    let selector = LabelSelector::parse(&message.pod_selector);
    let spec = EgressSpec {
        selector: selector.map_err(|why| invalid("pod_selector", why))?,
        destinations: networks("destinations", &message.destinations)?,
        ports_per_node: match message.ports_per_node {
            0 => PORTS_PER_NODE,
            ports => ports,
        },
        except: networks("except", &message.except)?,
    };
    check_egress_spec(&spec)?;
    Ok(spec)
}

/// Parses a list of addresses and CIDRs. The result is sorted, and has no duplicates.
fn networks(field: &'static str, texts: &[String]) -> Decoded<Vec<IpNet>> {
    let parsed = decode::items(texts).map(|text| destination(field, text));
    Ok(Vec::from_iter(parsed.collect::<Decoded<BTreeSet<_>>>()?))
}

/// Refuses an egress claim if no node uses Berth's overlay network, because replies can only reach
/// a pod's node through the overlay.
fn check_overlay(ledger: &Ledger) -> Result<(), Refusal> {
    let mut endpoints = ledger
        .nodes()
        .filter_map(|node| node.endpoint.as_ref())
        .peekable();
    if endpoints.peek().is_some() && endpoints.all(|endpoint| endpoint.vxlan_port == 0) {
        let reason = "needs Berth's overlay (Helm value network.mode overlay or direct), which no node has. On a VPC, use an SNAT entry of \
            its NAT gateway; elsewhere, give each pod a static address";
        return Err(invalid("egress", reason));
    }
    Ok(())
}

/// Builds the request that creates the ordinary claim on which an egress claim is based. This
/// request gets no request ID. The caller's ID is kept for the last step, which sets the egress
/// spec.
fn creation(name: &ClaimName, request: v1::SetEgressClaimRequest) -> v1::CreateClaimRequest {
    let mut vswitches = request.vswitches.into_iter();
    v1::CreateClaimRequest {
        change: request.change.map(|change| v1::Change {
            request_id: String::new(),
            ..change
        }),
        cluster: name.cluster.to_string(),
        namespace: name.namespace.to_string(),
        pod: name.identity.to_string(),
        vswitch: vswitches.next().unwrap_or_default(),
        other_vswitches: vswitches.collect(),
        addresses: request.addresses,
        ..Default::default()
    }
}

/// Waits until a deleted egress claim is gone and its address is free. Returns an error if that
/// takes too long, and the caller then repeats the deletion.
pub(super) async fn wait_for_end(service: &AdminService, name: &ClaimName) -> Result<(), Failure> {
    let deadline = Instant::now() + ENDS_WITHIN;
    let nodes = loop {
        if let Some(nodes) = service.backend.egress.wait_for_deletion(name).await {
            break nodes;
        }
        // Check the ledger too. The claim may be missing from the leader's last plan only because
        // that plan is older than the claim.
        let sought = name.clone();
        let is_gone =
            service.read_ledger(true, move |ledger| ledger.claim_named(&sought).is_none());
        if is_gone.await? {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Failure::Unknown {
                reason: "the claim is deleted, but its address is not free yet",
            });
        }
        sleep(POLL_INTERVAL).await;
    };
    let nodes = Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ");
    Err(Failure::Refused(Refusal::InUse {
        what: "claim",
        name: name.to_string(),
        by: format!(
            "it is deleted, but keeps its address until these nodes confirm that they have stopped using it: {nodes}. If one is off for \
             good, run `berthctl node remove NODE --confirmed-dead`"
        ),
    }))
}

pub(super) async fn status(
    service: &AdminService,
    name: &ClaimName,
) -> Result<Option<ClaimStatus>, Failure> {
    if !name.is_egress() {
        return Ok(None);
    }
    let name = name.clone();
    let Some(row) = service
        .read_ledger(true, move |ledger| ledger.claim_named(&name).cloned())
        .await?
    else {
        return Ok(None);
    };
    Ok(service.backend.egress.wait_for_status(&row).await)
}

pub(super) fn add_status(shown: &mut v1::EgressStatus, status: Option<ClaimStatus>) {
    if shown.is_suspended {
        shown.unready = "its namespace was deleted, so it selects no pod until it is declared again; apply its IPClaim, or run \
            `berthctl claim set` with --pod-labels or --all-pods".into();
        return;
    }
    let Some(status) = status else {
        shown.unready =
            "only a leader that has compared the claim with its pods can tell; ask again".into();
        return;
    };
    shown.pods = status.pods.into_values().flatten().take(PODS_MAX).collect();
    shown.announcing = status.announcing.iter().map(ToString::to_string).collect();
    shown.unready = status.fault.or(status.pending).unwrap_or_default();
}
