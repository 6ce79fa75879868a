//! Handles the admin calls that register, remove, show and list nodes.

use super::mask::fill_up;
use super::{AdminService, pool, view};
use berth_domain::Ledger;
use berth_domain::capacity::Stack;
use berth_domain::command::{Command, RegisterNode, RemoveNode};
use berth_domain::id::{
    InstanceType, NodeId, NodeIdentity, NodeName, NodePoolId, NodePoolName, Zone,
};
use berth_domain::outcome::Refusal;
use berth_domain::row::NodePool;
use berth_proto::v1;
use berthd_allocator::capacity::{Capacity, stack};
use berthd_api::grpc::decode::{self, Decoded, name, number, optional_name};
use berthd_api::grpc::limits;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::sync::Arc;

pub(super) async fn register(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::RegisterNodeRequest,
) -> Result<v1::Node, Failure> {
    let change = decode::change(request.change.clone())?;
    let _alone = service.lock_for_update(&request.name).await;
    if request.update_mask.is_some() {
        let known = name("name", &request.name, NodeName::new)?;
        let query = move |ledger: &Ledger| view::node_named(ledger, &known);
        let there = service.backend.reads.read(query).await?;
        fill_up!(
            request,
            there,
            [zone, identity, instance_type, warm_target, pool]
        );
    }
    let pool = pool(service, &request.pool).await?;
    let instance_type = name("instance_type", &request.instance_type, InstanceType::new)?;
    let identity = identity(service, &request).await?;
    let wanted = NodeSettings {
        identity,
        instance_type,
        pool: pool.as_ref().map(|(row, _)| row.id),
    };
    let again = wanted.clone();
    let there = service
        .backend
        .reads
        .read(move |ledger| registered_capacity(ledger, &again));
    let room = match there.await? {
        Some(room) => room,
        None => {
            let pool = pool.as_ref().map(|(row, stack)| (row.mode, *stack));
            let room = service.backend.cloud.node_capacity(
                &wanted.instance_type,
                pool,
                request.allow_few_pods,
            );
            room.await?
        }
    };
    let command = command(&request, wanted, room)?;
    if command.pool.is_some() {
        service.backend.cloud.check_instance(&command).await?;
    }
    let name = command.name.clone();
    let command = Command::RegisterNode(command);
    service.propose(caller, change, command).await?;
    let made = find(service, name, false).await;
    made.map_err(Failure::into_unknown_outcome)
}

/// Returns the identity to register the node with. This is normally the one in the request.
///
/// The request may give no identity, or just repeat the node's name. An existing node then keeps
/// its identity, and a new node uses its name as its identity.
async fn identity(
    service: &AdminService,
    request: &v1::RegisterNodeRequest,
) -> Result<NodeIdentity, Failure> {
    let node = name("name", &request.name, NodeName::parse_lenient)?;
    // A node in a pool cannot omit its identity, because that is the ID of the instance to which
    // the cloud attaches ENIs.
    let is_left_out = request.identity.is_empty() && request.pool.is_empty();
    if !is_left_out && !node.matches_lenient(&request.identity) {
        return Ok(name("identity", &request.identity, NodeIdentity::new)?);
    }
    let by_name = name("identity", node.as_str(), NodeIdentity::new)?;
    let known = service.backend.reads.read(move |ledger| {
        let row = ledger.node_named(&node)?;
        Some(row.identity.clone())
    });
    Ok(known.await?.unwrap_or(by_name))
}

pub(super) async fn remove(
    service: &AdminService,
    caller: &Caller,
    request: v1::RemoveNodeRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let name = name("name", &request.name, NodeName::parse_lenient)?;
    let missing = missing(&name);
    let node = service
        .backend
        .reads
        .read(move |ledger| view::node_id(ledger, &name))
        .await?;
    let Some(node) = node else {
        return service
            .succeed_if_already_deleted(caller, &change, missing)
            .await;
    };
    if !request.confirmed_dead {
        service.backend.admission.recall_from_node(node).await?;
    }
    if caller.certificate.is_some() {
        service
            .backend
            .registration
            .record_all_certificates(&caller.principal, node)
            .await?;
    }
    let command = Command::RemoveNode(RemoveNode {
        node,
        confirmed_dead: request.confirmed_dead,
    });
    service.propose_for_revision(caller, change, command).await
}

/// Adds the addresses that Kubernetes reports for the node. The ledger may lack them, because it
/// only stores a node's addresses if other nodes route pod traffic to that node.
fn add_reported_addresses(service: &AdminService, node: &mut v1::Node) {
    let name = NodeName::parse_lenient(&node.name);
    for address in name
        .iter()
        .flat_map(|name| service.backend.reads.facts().node_addresses(name))
    {
        let address = address.to_string();
        if !node.addresses.contains(&address) {
            node.addresses.push(address);
        }
    }
}

pub(super) async fn get(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetNodeRequest,
) -> Result<v1::Node, Failure> {
    let name = name("name", &request.name, NodeName::parse_lenient)?;
    let mut node = find(service, name, request.stale).await?;
    add_reported_addresses(service, &mut node);
    if !node.pool.is_empty() {
        let trouble = service.backend.cloud.node_error(NodeId(node.id)).await;
        let missing = service
            .backend
            .sessions
            .missing_enis(&node.name)
            .into_values();
        node.trouble = missing.chain(trouble).collect::<Vec<_>>().join("; ");
    }
    Ok(node)
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListNodesRequest,
) -> Result<v1::ListNodesResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let page = service.read_ledger(request.stale, move |ledger| {
        view::nodes(ledger, after, size)
    });
    let (mut nodes, next_page_token, revision) = page.await?;
    nodes
        .iter_mut()
        .for_each(|node| add_reported_addresses(service, node));
    Ok(v1::ListNodesResponse {
        nodes,
        next_page_token,
        revision,
    })
}

async fn find(service: &AdminService, name: NodeName, stale: bool) -> Result<v1::Node, Failure> {
    let missing = missing(&name);
    let found = service.read_ledger(stale, move |ledger| view::node_named(ledger, &name));
    found.await?.ok_or(Failure::Refused(missing))
}

fn missing(name: &NodeName) -> Refusal {
    let name = name.to_string();
    Refusal::NotFound { what: "node", name }
}

/// Resolves an optional node filter to the node's ID. Fails if a name is given but no such node
/// exists.
pub(super) fn resolve_filter(
    ledger: &Ledger,
    name: Option<NodeName>,
) -> Result<Option<NodeId>, Failure> {
    let Some(name) = name else { return Ok(None) };
    let id = view::node_id(ledger, &name);
    id.map(Some).ok_or_else(|| Failure::Refused(missing(&name)))
}

/// Looks up the named pool, and the IP families that its pods get. Returns `None` if the name is
/// empty.
async fn pool(
    service: &AdminService,
    text: &str,
) -> Result<Option<(Arc<NodePool>, Stack)>, Failure> {
    let Some(name) = optional_name("pool", text, NodePoolName::new)? else {
        return Ok(None);
    };
    let missing = pool::missing(&name);
    let found = service.backend.reads.read(move |ledger| {
        let row = ledger.node_pool_named(&name)?;
        Some((row.clone(), stack(ledger, &row.vswitches)))
    });
    found.await?.map(Some).ok_or(Failure::Refused(missing))
}

/// The identity, instance type and pool that a node is to be registered with.
#[derive(Clone)]
struct NodeSettings {
    identity: NodeIdentity,
    instance_type: InstanceType,
    pool: Option<NodePoolId>,
}

/// Returns the node's stored capacity if it is already registered with this instance type and pool.
/// Such a node was accepted under the limits that applied then, so registering it again must not
/// check it against the current ones.
fn registered_capacity(ledger: &Ledger, settings: &NodeSettings) -> Option<Capacity> {
    let known = ledger.node_identified(&settings.identity)?;
    let is_same = known.instance_type == settings.instance_type && known.pool == settings.pool;
    is_same.then_some(Capacity {
        eni_slots: known.eni_slots,
        addresses_per_eni: known.addresses_per_eni,
    })
}

fn command(
    request: &v1::RegisterNodeRequest,
    settings: NodeSettings,
    room: Capacity,
) -> Decoded<RegisterNode> {
    Ok(RegisterNode {
        name: name("name", &request.name, NodeName::parse_lenient)?,
        identity: settings.identity,
        zone: name("zone", &request.zone, Zone::new)?,
        instance_type: settings.instance_type,
        eni_slots: room.eni_slots,
        addresses_per_eni: room.addresses_per_eni,
        warm_target: number(
            "warm_target",
            request.warm_target,
            0..=limits::WARM_TARGET_MAX,
        )?,
        pool: settings.pool,
        joined: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::command::Header;
    use berth_domain::id::ClusterId;
    use berthd_replica::samples::register_node;

    /// Promise: a node that is there has joined, as long as its type stays; another machine has not.
    #[test]
    fn who_is_there_has_joined() {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: 0,
        };
        let applied = ledger.apply(&header, vec![register_node("one", 0)]);
        assert!(applied.answers[0].result.is_ok(), "{applied:?}");
        let again = |name: &str, instance_type: &str| {
            let Command::RegisterNode(command) = register_node(name, 0).command else {
                unreachable!("it is one")
            };
            let instance_type = InstanceType::new(instance_type).expect("a name");
            let settings = NodeSettings {
                identity: command.identity,
                instance_type,
                pool: command.pool,
            };
            registered_capacity(&ledger, &settings)
        };
        assert_eq!(again("one", ""), Some(Capacity::default()));
        assert_eq!(again("one", "ecs.g6.large"), None);
        assert_eq!(again("two", ""), None);
    }
}
