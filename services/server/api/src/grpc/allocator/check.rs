//! Handles the CNI commands CHECK and STATUS, which only read the leader's ledger. Also checks that
//! the caller of a DEL is allowed to release the attachment.

use super::encode::allocation_addresses;
use super::require_own_node;
use crate::grpc::authorisation::Role;
use crate::grpc::decode::{self, name, optional_name};
use crate::grpc::encode::real_addresses;
use crate::grpc::principal::Caller;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, NodeName, VSwitchName, Zone};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, VSwitch};
use berth_proto::v1::*;
use berthd_diagnostics::preflight;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::request::Release;
use std::net::IpAddr;
use std::sync::Arc;

/// Handles a CNI CHECK. Succeeds if the request lists all addresses allocated to the attachment.
/// Additional addresses are assumed to come from other plugins, unless Berth has assigned them to
/// another pod.
pub(super) async fn check(
    backend: &Backend,
    caller: &Caller,
    request: CheckRequest,
) -> Result<CheckResponse, Failure> {
    let key = decode::attachment_or_default(request.attachment)?;
    let expected = listed(&request.addresses)?;
    let query = backend.reads.read(move |ledger| {
        let row = ledger
            .allocation(&key)
            .ok_or_else(|| missing("attachment", &key))?;
        let node = ledger.node(row.node).map(|node| node.name.clone());
        Ok::<_, Refusal>((compare(ledger, row, &expected), node))
    });
    // Check the caller before returning the result, so that another node cannot even learn whether
    // the addresses match.
    let (response, node) = query.await??;
    match node {
        Some(node) => require_own_node(caller, &node)?,
        None => deny_if_node(caller)?,
    }
    Ok(response?)
}

/// Parses the addresses of a CHECK. There may be several per IP family, because a later plugin in
/// the chain can add its own.
fn listed(texts: &[String]) -> Result<Vec<IpAddr>, Failure> {
    let listed = texts.iter().map(|text| decode::address("addresses", text));
    Ok(listed.collect::<Result<_, _>>()?)
}

fn missing(what: &'static str, key: &AttachmentKey) -> Refusal {
    let name = key.to_string();
    Refusal::NotFound { what, name }
}

fn compare(
    ledger: &Ledger,
    row: &Allocation,
    expected: &[IpAddr],
) -> Result<CheckResponse, Refusal> {
    if expected.is_empty() {
        let reason = "is missing; send the interface's addresses from prevResult";
        return Err(decode::invalid("addresses", reason));
    }
    let vswitch = ledger
        .vswitch(row.vswitch)
        .ok_or_else(|| missing("vSwitch", &row.key))?;
    let has_all = real_addresses(&row.addresses).all(|held| expected.contains(held));
    let is_anothers = |address: &IpAddr| {
        let holder = ledger.holder(*address);
        holder.is_some_and(|holder| holder.key != row.key)
    };
    if !has_all || expected.iter().any(is_anothers) {
        let key = Arc::clone(&row.key);
        return Err(Refusal::ParametersChanged { key });
    }
    Ok(CheckResponse {
        revision: ledger.revision().0,
        addresses: allocation_addresses(row, vswitch),
    })
}

/// Checks that the caller may send this DEL. A node may only release its own attachments, even if
/// it knows the key of another node's attachment.
pub(super) async fn require_own_attachment(
    backend: &Backend,
    caller: &Caller,
    request: &Release,
) -> Result<(), Failure> {
    if caller.role == Role::Admin && !is_of_load_test(request) {
        return Err(Failure::Denied {
            principal: caller.principal.to_string(),
            what: "send a DEL for a real pod; use the node's certificate, or `berthctl allocation release`".into(),
        });
    }
    if caller.role != Role::Node {
        return Ok(());
    }
    if let Some(node) = &request.node {
        require_own_node(caller, node)?;
    }
    let Some(key) = request.named.key() else {
        // The DEL has an incomplete key, so its attachment is only searched for on the caller's own
        // node. No further check is needed.
        return Ok(());
    };
    let node = backend.reads.read_stale(move |ledger, _| {
        let row = ledger.allocation(&key)?;
        Some(ledger.node(row.node).map(|node| node.name.clone()))
    });
    match node.await? {
        None => Ok(()),
        Some(Some(node)) => require_own_node(caller, &node),
        Some(None) => deny_if_node(caller),
    }
}

fn is_of_load_test(request: &Release) -> bool {
    let names = request.node.as_ref().zip(request.named.cluster.as_ref());
    names.is_some_and(|(node, cluster)| node.is_load_test() && cluster.is_load_test())
}

/// Refuses a call about an attachment whose node has been removed, if the caller is a node. Only
/// other roles, such as administrators, may act for a removed node.
fn deny_if_node(caller: &Caller) -> Result<(), Failure> {
    if caller.role != Role::Node {
        return Ok(());
    }
    Err(Failure::Denied {
        principal: caller.principal.to_string(),
        what: "act for a node that was removed; ask an administrator".into(),
    })
}

/// Handles a CNI STATUS, which reports whether an ADD would currently succeed.
pub(super) async fn status(
    backend: &Backend,
    caller: &Caller,
    request: StatusRequest,
) -> Result<StatusResponse, Failure> {
    let node = name("node", &request.node, NodeName::parse_lenient)?;
    let vswitch = optional_name("vswitch", &request.vswitch, VSwitchName::new)?;
    require_own_node(caller, &node)?;
    let zone = zone_of(backend, &node).await?;
    let sessions = backend.sessions.sessions.clone();
    let displaces = request.displacement.is_some();
    let ready = request
        .displacement
        .and_then(|_| preflight::ready_nodes(backend.reads.facts(), &node));
    backend
        .reads
        .read(move |ledger| {
            let preflight = zone.as_ref().ok().filter(|_| displaces).and_then(|zone| {
                let vswitches = usable(ledger, zone, vswitch.as_ref());
                preflight::checks(ledger, &node, &vswitches, ready.as_ref())
            });
            let obstacle = match zone {
                Ok(zone) => {
                    let vswitches = usable(ledger, &zone, vswitch.as_ref());
                    preflight::overlap_elsewhere(ledger, &sessions, &node, &vswitches)
                        .map(Obstacle::Missing)
                        .or_else(|| obstacle(ledger, &node, &zone, vswitch.as_ref()))
                }
                Err(obstacle) => Some(obstacle),
            };
            let exhausted = matches!(obstacle, Some(Obstacle::Exhausted(_)));
            let reason = match obstacle {
                None => String::new(),
                Some(Obstacle::Missing(reason) | Obstacle::Exhausted(reason)) => reason,
            };
            StatusResponse {
                revision: ledger.revision().0,
                ready: reason.is_empty(),
                reason,
                exhausted,
                preflight,
            }
        })
        .await
}

/// Returns the node's zone. For an unregistered node, returns the zone in which its first ADD would
/// register it. STATUS must succeed for such a node, because the container runtime sends no ADD
/// until it does.
async fn zone_of(backend: &Backend, node: &NodeName) -> Result<Result<Zone, Obstacle>, Failure> {
    let name = node.clone();
    let registered = backend
        .reads
        .read(move |ledger| Some(ledger.node_named(&name)?.zone.clone()));
    if let Some(zone) = registered.await? {
        return Ok(Ok(zone));
    }
    if backend
        .reads
        .facts()
        .node_registration_details(node)
        .is_none()
    {
        return Ok(Err(Obstacle::Missing(format!(
            "node {node} is not registered; run `berthctl node register {node} --zone ZONE`"
        ))));
    }
    match backend.registration.zone_at_first_add(node).await {
        Err(why @ Failure::Unregistered { .. }) => Ok(Err(Obstacle::Missing(why.to_string()))),
        zone => zone.map(Ok),
    }
}

/// The reason why an ADD would fail. A container runtime may treat the two cases differently,
/// because a node whose vSwitch is exhausted can still run its existing pods.
enum Obstacle {
    Missing(String),
    Exhausted(String),
}

/// Returns the vSwitches that an ADD in this zone can choose from: only the named one, if `vswitch`
/// is given.
fn usable<'a>(
    ledger: &'a Ledger,
    zone: &Zone,
    vswitch: Option<&VSwitchName>,
) -> Vec<&'a Arc<VSwitch>> {
    match vswitch {
        Some(name) => ledger.vswitch_named(name).into_iter().collect(),
        None => ledger
            .vswitches()
            .filter(|vswitch| {
                vswitch.zone == *zone || zone.as_str().is_empty() && !vswitch.zone.is_load_test()
            })
            .collect(),
    }
}

/// Returns the reason why an ADD on this node would fail, or `None` if it would succeed.
fn obstacle(
    ledger: &Ledger,
    node: &NodeName,
    zone: &Zone,
    vswitch: Option<&VSwitchName>,
) -> Option<Obstacle> {
    let missing = |reason| Some(Obstacle::Missing(reason));
    let usable = usable(ledger, zone, vswitch);
    match (usable.is_empty(), vswitch) {
        (true, Some(name)) => return missing(format!("vSwitch {name} does not exist")),
        (true, None) => {
            return missing(format!(
                "there is no vSwitch in zone {:?} of node {node}; create one with `berthctl vswitch create`",
                zone.as_str()
            ));
        }
        _ => {}
    }
    let has_room = |vswitch: &&Arc<VSwitch>| has_room(ledger, vswitch, node);
    if usable.iter().any(has_room) {
        return None;
    }
    let names: Vec<&str> = usable.iter().map(|vswitch| vswitch.name.as_str()).collect();
    Some(Obstacle::Exhausted(format!(
        "no address is left in vSwitch {}; release some, or add a vSwitch",
        names.join(", ")
    )))
}

/// Returns true if the node could get an address of every IP family of the vSwitch. An address
/// counts if it is free, in its cooling period, or already pre-allocated to this node.
fn has_room(ledger: &Ledger, vswitch: &VSwitch, node: &NodeName) -> bool {
    let Some(counts) = ledger.counts(vswitch.id) else {
        return false;
    };
    counts.families().all(|(family, counts)| {
        let warm = ledger
            .node_named(node)
            .and_then(|row| ledger.usage(row.id))
            .map_or(0, |usage| usage.family(family).idle);
        counts.free > 0 || counts.cooling > 0 || warm > 0
    })
}
