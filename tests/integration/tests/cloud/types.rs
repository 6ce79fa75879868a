//! Instance types that the catalogue does not know, or not whole: the cloud is asked.

use crate::pods::addresses;
use crate::world::{World, region};
use berth_cloud_sim::Chances;
use berth_cloud_sim::catalogue::InstanceType;
use berth_cloud_sim::setup::Setup;
use berth_proto::v1;

/// Newer than the catalogue.
const NEW: &str = "ecs.g99.4xlarge";
/// Of which the catalogue does not know whether it can have a trunk.
const HALF_KNOWN: &str = "ecs.g7.4xlarge";

/// One machine, whose type can have a trunk with twelve members.
fn machine(instance_type: &str) -> Setup {
    let mut setup = region(1, HALF_KNOWN);
    setup.instances[0].instance_type = instance_type.into();
    setup
        .instance_types
        .retain(|known| known.name != instance_type);
    setup.instance_types.push(InstanceType {
        name: instance_type.into(),
        enis: 8,
        addresses: 30,
        ipv6: 30,
        total: 20,
        trunk: true,
        rdma: 0,
    });
    setup
}

/// What keeps a node of the pool from its trunk, as the pool says it.
async fn warning(world: &World) -> Option<String> {
    let request = v1::GetNodePoolRequest {
        name: "web".into(),
        stale: false,
    };
    let pool = world.client.get_node_pool(request).await.expect("there");
    let mut warnings = pool.warnings.into_iter();
    warnings.find(|text| text.contains("trunk ENI support is unknown"))
}

/// Promise: a node joins by what the cloud says of its type, trunk included; `capacity` and `plan check` say the same; a type that the cloud does
/// not know either is refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_type_joins() {
    let world = World::start(machine(NEW)).await;
    world.furnish(0, NEW, "shared+trunk").await;
    let capacity = |instance_type: &str| {
        world.client.capacity(v1::CapacityRequest {
            instance_type: instance_type.into(),
            mode: "shared".into(),
            ..v1::CapacityRequest::default()
        })
    };
    let said = capacity(NEW).await.expect("the cloud knows it");
    assert_eq!(said.modes[0].pods, 210);
    let refused = capacity("ecs.g98.4xlarge").await.expect_err("nobody does");
    assert!(
        refused.to_string().contains("is not a known instance type"),
        "{refused}"
    );
    let plan = v1::ValidatePlanRequest {
        pools: vec![v1::PlannedNodePool {
            name: "web".into(),
            instance_types: vec![NEW.into(), "ecs.g98.4xlarge".into()],
            ..v1::PlannedNodePool::default()
        }],
        ..v1::ValidatePlanRequest::default()
    };
    let plan = world.client.validate_plan(plan).await.expect("looked at");
    let unknown = plan
        .findings
        .iter()
        .filter(|one| one.code == "type_unknown");
    let unknown: Vec<&str> = unknown.map(|one| one.message.as_str()).collect();
    assert!(
        unknown.len() == 1 && unknown[0].contains("ecs.g98.4xlarge"),
        "{plan:?}"
    );
    world.node(1, NEW).await;
    assert_eq!(warning(&world).await, None);
    addresses(world.come((0..3).map(|n| (1, format!("pod-{n}")))).await);
    world.agree().await;
    let kinds: Vec<String> = world.enis().await.into_iter().map(|eni| eni.kind).collect();
    assert_eq!(kinds, ["trunk"]);
}

/// Promise: a pool whose nodes are to have trunks names the types of which nobody has said whether they can, and no others; once the cloud has said
/// it, nothing is named and the node gets its trunk.
#[tokio::test(flavor = "multi_thread")]
async fn a_pool_says_who_has_no_trunk() {
    let world = World::start_with(machine(HALF_KNOWN), 1, "types_retry=5000").await;
    let broken = Chances {
        error_before: 1_000,
        ..Chances::default()
    };
    let fail = |chances: Option<Chances>| {
        world.cloud.with(|cloud| {
            let all = &mut cloud.setup().faults.chances;
            all.clear();
            all.extend(chances.map(|chances| ("DescribeInstanceTypes".to_owned(), chances)));
        });
    };
    fail(Some(broken));
    world.furnish(1, HALF_KNOWN, "shared+trunk").await;
    let said = warning(&world).await.expect("it is said");
    assert!(said.contains("instance type ecs.g7.4xlarge,"), "{said}");
    fail(None);
    world
        .until("the cloud has said it", async || {
            warning(&world).await.is_none()
        })
        .await;
    addresses(world.come([(1, "pod-0".to_owned())]).await);
    let kinds: Vec<String> = world.enis().await.into_iter().map(|eni| eni.kind).collect();
    assert_eq!(kinds, ["trunk"]);
}
