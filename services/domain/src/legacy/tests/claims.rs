//! Old rules for claims, claim templates and virtual machines.

use super::*;

const ADDRESS: &str = "10.0.0.9";

/// Returns a world in which the ADD of pod-a has created the claim that `claim` describes.
fn created_by_add(version: ClusterVersion, claim: BindClaim) -> World {
    let mut world = World::at(version);
    world.bind(Bind {
        claim,
        ..world.add("a", ADDRESS)
    });
    world
}

fn own_claim(policy: Policy) -> BindClaim {
    let name = claim_name("pod-a");
    BindClaim::New { name, policy }
}

fn vm_claim(world: &World) -> Command {
    let mut create = create_claim("db", world.vswitch, ADDRESS);
    create.name.identity = ClaimIdentity::parse("vm=db").expect("a name");
    Command::CreateClaim(create)
}

/// The ADD of a live migration's target, on worker-2. The source is the address's holder.
fn migration_target(world: &World, container: &str) -> Bind {
    let source = world.ledger.holder(ip(ADDRESS)).expect("a source");
    Bind {
        node: world.nodes[1],
        claim: BindClaim::Standby {
            claim: only_claim(world).id,
            vm: name("db", PodName::new),
            instance: name("instance-1", PodUid::new),
            source: source.pod.uid.clone(),
        },
        ..world.add(container, ADDRESS)
    }
}

/// Promise: from version 8 on, a claim records that it waits for its first pod.
#[test]
fn a_new_claim_is_known_to_be_unused() {
    changed_in(V8, [false, true], |version| {
        let mut world = World::at(version);
        world.claim(ADDRESS, Policy::Never);
        only_claim(&world).is_unused()
    });
}

/// Promise: from version 8 on, a claim gets a life cycle when its holder ends.
#[test]
fn a_holders_end_is_recorded() {
    changed_in(V8, [false, true], |version| {
        let mut world = created_by_add(version, own_claim(Policy::Never));
        world.release(world.del("a"));
        only_claim(&world).life_cycle.is_some()
    });
}

/// Promise: from version 8 on, a policy's deletion is ignored unless the claim has such a policy.
#[test]
fn a_policy_deletes_only_its_own_claims() {
    changed_in(V8, [0, 1], |version| {
        let mut world = created_by_add(version, own_claim(Policy::Never));
        world.release(world.del("a"));
        world.done(Command::DeleteClaim(DeleteClaim {
            claim: only_claim(&world).id,
            override_holder: false,
            policy_fired: true,
        }));
        world.ledger.claims_len()
    });
}

/// Promise: from version 8 on, a transferred claim's TTL waits for the new owner's first pod.
#[test]
fn a_transfer_stops_the_ttl() {
    changed_in(V8, [0, 1], |version| {
        let mut world = created_by_add(version, own_claim(Policy::Ttl { ttl_ms: 500 }));
        world.release(world.del("a"));
        world.done(Command::TransferClaim(TransferClaim {
            claim: only_claim(&world).id,
            to: claim_name("db-1"),
            override_holder: false,
        }));
        world.now_ms += 500;
        world.expire();
        world.ledger.claims_len()
    });
}

/// Promise: from version 8 on, a claim is explicit if a command creates it in a cloud's vSwitch, or
/// moves it there.
#[test]
fn a_commands_claim_in_a_cloud_is_explicit() {
    changed_in(V8, [[false; 2], [true; 2]], |version| {
        let (mut cloud, _) = Cloudy::pooled_at(version);
        let (world, vswitch) = (&mut cloud.world, cloud.vswitch);
        world.done(Command::CreateClaim(create_claim(
            "db-0", vswitch, "10.2.0.8",
        )));
        let claim = world.claim(ADDRESS, Policy::Never);
        world.done(Command::MoveClaim(MoveClaim {
            claim,
            vswitch,
            addresses: vec![ip("10.2.0.9")],
        }));
        ["10.2.0.8", "10.2.0.9"].map(|address| {
            let row = world.ledger.claim_with(ip(address));
            row.expect("a claim").is_explicit
        })
    });
}

/// Promise: from version 8 on, a claim for a running pod's address on an ENI is explicit, and may
/// name that ENI's security groups.
#[test]
fn a_running_pod_on_an_eni_gets_a_claim() {
    let is_explicit = |version, security_groups| {
        let mut cloud = Cloudy::at(version);
        cloud.in_use(&["10.1.0.5", "10.1.0.6"]);
        cloud.bind("a", "10.1.0.6");
        let create = CreateClaim {
            security_groups,
            ..create_claim("pod-a", cloud.vswitch, "10.1.0.6")
        };
        accepts(&mut cloud.world, Command::CreateClaim(create))
            .then(|| only_claim(&cloud.world).is_explicit)
    };
    changed_in(V8, [Some(false), Some(true)], |version| {
        is_explicit(version, Vec::new())
    });
    changed_in(V8, [None, Some(true)], |version| {
        is_explicit(version, vec![name("sg-1", SecurityGroup::new)])
    });
}

/// Promise: from version 9 on, a claim records when an ADD created it.
#[test]
fn the_time_of_the_first_add_is_recorded() {
    changed_in(V9, [0, 1_000], |version| {
        only_claim(&created_by_add(version, own_claim(Policy::Never))).first_add_wall_ms
    });
}

/// Promise: from version 10 on, a claim with a key records the name of its last pod.
#[test]
fn a_keys_last_pod_is_recorded() {
    changed_in(V10, [None, Some(name("pod-a", PodName::new))], |version| {
        let (key, policy) = (name("vip", ClaimKey::new), Policy::Never);
        let mut world = created_by_add(version, BindClaim::Key { key, policy });
        world.release(world.del("a"));
        let claim = only_claim(&world);
        claim.life_cycle.as_ref().expect("stored").last_pod.clone()
    });
}

/// Promise: from version 13 on, a claim records the UID of its last pod.
#[test]
fn the_last_pods_uid_is_recorded() {
    changed_in(V13, [None, Some(name("uid-a", PodUid::new))], |version| {
        let mut world = created_by_add(version, own_claim(Policy::Never));
        world.release(world.del("a"));
        let claim = only_claim(&world);
        claim.life_cycle.as_ref().expect("stored").last_uid.clone()
    });
}

/// Promise: from version 13 on, a deleted claim leaves an earmark on its address.
#[test]
fn a_deleted_claim_leaves_an_earmark() {
    changed_in(V13, [false, true], |version| {
        let mut world = World::at(version);
        let claim = world.claim(ADDRESS, Policy::Never);
        world.done(Command::DeleteClaim(DeleteClaim {
            claim,
            override_holder: false,
            policy_fired: false,
        }));
        world.ledger.earmark(ip(ADDRESS)).is_some()
    });
}

/// Promise: from version 6 on, a workload may have a claim template for each vSwitch.
#[test]
fn a_workload_has_a_template_for_each_vswitch() {
    let set = |text: &str, vswitch, address: &str| {
        let template = ClaimTemplate {
            name: ClaimTemplateName {
                cluster: name("default", ClusterName::new),
                namespace: name("default", Namespace::new),
                name: name(text, TemplateName::new),
            },
            workload: name("Deployment/web", WorkloadName::new),
            vswitch,
            slots: 1,
            overflow: Overflow::Wait,
            policy: Policy::Never,
            security_groups: Vec::new(),
            selector: None,
            ranges: Vec::new(),
        };
        Command::SetClaimTemplate(SetClaimTemplate {
            template,
            addresses: vec![ip(address)],
            adopted: Vec::new(),
        })
    };
    changed_in(V6, [false, true], |version| {
        let mut world = World::at(version);
        let other = world.vswitch(create_vswitch("vsw-b", subnet("10.0.1.0/24", None), None));
        world.done(set("first", world.vswitch, ADDRESS));
        accepts(&mut world, set("second", other, "10.0.1.9"))
    });
}

/// Promise: from version 7 on, a virtual machine's new claim takes over an imported address.
#[test]
fn an_imported_address_becomes_a_virtual_machines() {
    changed_in(V7, [false, true], |version| {
        let mut world = World::at(version);
        let add = world.add("launcher", ADDRESS);
        world.done(Command::Adopt(Adopt {
            key: add.key,
            node: name("worker-1", NodeName::new),
            pod: add.pod,
            addresses: add.addresses,
            boot: None,
        }));
        let create = vm_claim(&world);
        accepts(&mut world, create)
    });
}

/// Promise: from version 7 on, a virtual machine migrates although its source was recorded without
/// an ADD, and under another network name.
#[test]
fn an_adopted_source_may_have_another_network_name() {
    changed_in(V7, [false, true], |version| {
        let mut world = World::at(version);
        world.done(vm_claim(&world));
        restore(&mut world);
        let (node, mut source) = (world.nodes[0], running(world.add("source", ADDRESS)));
        source.key.network = name("imported", NetworkName::new);
        report(&mut world, node, vec![source]);
        report_the_rest(&mut world);
        let target = migration_target(&world, "target");
        accepts(&mut world, Command::Bind(target))
    });
}

/// Promise: from version 7 on, a new boot ID does not prove that a standby sandbox is gone if that
/// sandbox has no boot ID.
#[test]
fn a_standby_without_a_boot_id_is_not_replaced() {
    changed_in(V7, [true, false], |version| {
        let mut vm = claim_name("db");
        vm.identity = ClaimIdentity::parse("vm=db").expect("a name");
        let policy = Policy::Never;
        let mut world = created_by_add(version, BindClaim::Owned { name: vm, policy });
        world.bind(Bind {
            boot: name("", BootId::new),
            ..migration_target(&world, "first")
        });
        let second = migration_target(&world, "second");
        accepts(&mut world, Command::Bind(second))
    });
}

/// Promise: from version 5 on, a new claim can take over a running pod's address.
#[test]
fn a_running_pod_gets_a_claim() {
    changed_in(V5, [false, true], |version| {
        let mut world = World::at(version);
        world.bind(world.add("a", "10.0.0.10"));
        let create = create_claim("pod-a", world.vswitch, "10.0.0.10");
        accepts(&mut world, Command::CreateClaim(create))
    });
}
