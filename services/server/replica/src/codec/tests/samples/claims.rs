//! Claims and claim templates, and commands about claims beside making and ending one.

use super::jobs::{groups, one_of, owner};
use super::notes::description;
use super::{addresses, cluster_name, namespace, pod_name};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use proptest::option;
use proptest::prelude::*;
use std::sync::Arc;

pub fn claim_name() -> impl Strategy<Value = ClaimName> {
    let interface = "net[0-9]".prop_map(|text: String| InterfaceName::new(&text).expect("allowed"));
    let identity = prop_oneof![
        pod_name().prop_map(ClaimIdentity::Pod),
        "egress=[a-z]{1,9}".prop_map(|text| ClaimIdentity::parse(&text).expect("allowed")),
        (pod_name(), interface)
            .prop_map(|(pod, interface)| ClaimIdentity::of_interface(pod, interface)),
        shared_identity()
    ];
    (cluster_name(), namespace(), identity).prop_map(|(cluster, namespace, identity)| ClaimName {
        cluster,
        namespace,
        identity,
    })
}

pub fn policy() -> impl Strategy<Value = Policy> {
    prop_oneof![
        Just(Policy::Delete),
        any::<u64>().prop_map(|ttl_ms| Policy::Ttl { ttl_ms }),
        Just(Policy::Never),
        Just(Policy::OnScaleDown)
    ]
}

fn template_name() -> impl Strategy<Value = ClaimTemplateName> {
    let name = "[a-z]{1,8}".prop_map(|text: String| TemplateName::new(&text).expect("allowed"));
    (cluster_name(), namespace(), name).prop_map(|(cluster, namespace, name)| ClaimTemplateName {
        cluster,
        namespace,
        name,
    })
}

fn workload() -> impl Strategy<Value = WorkloadName> {
    "Deployment/[a-z]{1,8}".prop_map(|text: String| WorkloadName::new(&text).expect("allowed"))
}

pub fn key() -> impl Strategy<Value = ClaimKey> {
    "[a-z]{1,8}".prop_map(|text: String| ClaimKey::new(&text).expect("allowed"))
}

fn owned_identity() -> impl Strategy<Value = ClaimIdentity> {
    "(vm=[a-z]{1,8}(@net1)?|ipamclaim=[a-z.]{1,8})"
        .prop_map(|text: String| ClaimIdentity::parse(&text).expect("allowed"))
}

pub fn migration() -> impl Strategy<Value = Arc<Migration>> {
    (super::pod(), option::of(super::key()), any::<u64>()).prop_map(
        |(of, standby, settled_at_ms)| {
            Arc::new(Migration {
                vm: of.name,
                instance: of.uid,
                standby: standby.map(Arc::new),
                settled_at_ms,
            })
        },
    )
}

/// Any but a pod's.
pub fn shared_identity() -> impl Strategy<Value = ClaimIdentity> {
    prop_oneof![
        key().prop_map(ClaimIdentity::Key),
        owned_identity(),
        (template_name(), any::<u32>()).prop_map(|(name, number)| name.slot(number).identity),
    ]
}

pub fn row() -> impl Strategy<Value = ClaimTemplate> {
    let names = (
        template_name(),
        workload(),
        groups(),
        proptest::collection::vec(super::range(), 0..3),
    );
    (names, any::<(u64, u32)>(), one_of(&Overflow::ALL), policy()).prop_map(
        |((name, workload, security_groups, ranges), (vswitch, slots), overflow, policy)| {
            ClaimTemplate {
                name,
                workload,
                vswitch: VSwitchId(vswitch),
                slots,
                overflow,
                policy,
                security_groups,
                selector: LabelSelector::parse("app=web")
                    .ok()
                    .filter(|_| slots % 2 == 1),
                ranges,
            }
        },
    )
}

pub fn change() -> impl Strategy<Value = Change> {
    (row(), any::<(bool, bool)>()).prop_map(|(row, (before, after))| {
        let row = Arc::new(row);
        Change::ClaimTemplate {
            name: row.name.clone(),
            before: before.then(|| Arc::clone(&row)),
            after: after.then_some(row),
        }
    })
}

/// How a bind names a claim that several pods may have.
pub fn shared_claim() -> impl Strategy<Value = BindClaim> {
    prop_oneof![
        (key(), policy()).prop_map(|(key, policy)| BindClaim::Key { key, policy }),
        (1..u64::MAX).prop_map(|id| BindClaim::Elsewhere(ClaimId(id))),
        (claim_name(), policy()).prop_map(|(name, policy)| BindClaim::Owned { name, policy }),
        (1..u64::MAX, super::pod(), super::pod()).prop_map(|(id, of, source)| BindClaim::Standby {
            claim: ClaimId(id),
            vm: of.name,
            instance: of.uid,
            source: source.uid,
        }),
        (template_name(), any::<u32>(), workload()).prop_map(|(template, number, workload)| {
            BindClaim::Slot {
                template: template.name,
                number,
                workload,
            }
        }),
    ]
}

pub fn life_cycle(seed: u64) -> Option<Arc<LifeCycle>> {
    match seed % 3 {
        0 => None,
        1 => Some(Arc::default()),
        _ => Some(Arc::new(LifeCycle {
            had_holder: true,
            bound_at_ms: seed,
            renaming_workload: WorkloadName::new("Job/report").ok(),
            is_policy_assumed: seed.is_multiple_of(2),
            had_former_owner: seed.is_multiple_of(3),
            owners: Owners::new("Job/report").ok().filter(|_| seed % 2 == 1),
            last_pod: PodName::new("db-0").ok().filter(|_| seed % 5 < 2),
            last_uid: PodUid::new("uid-1").ok().filter(|_| seed % 7 < 3),
            is_ending: seed % 11 < 5,
        })),
    }
}

fn claim_note() -> impl Strategy<Value = ClaimNote> {
    let workload = WorkloadName::new("Job/report").expect("allowed");
    prop_oneof![
        any::<bool>().prop_map(ClaimNote::HadHolder),
        any::<bool>().prop_map(ClaimNote::IsNamed),
        Just(ClaimNote::RenamingWorkload(workload)),
        policy().prop_map(ClaimNote::Policy),
        Just(ClaimNote::Ending),
        any::<u64>().prop_map(|number| ClaimNote::GivesWay(Generation(number))),
    ]
}

/// Any of these commands.
pub fn command() -> impl Strategy<Value = Command> {
    let claim = || any::<u64>().prop_map(ClaimId);
    prop_oneof![
        (row(), addresses(), any::<Option<u64>>()).prop_map(|(template, addresses, bind)| {
            Command::SetClaimTemplate(SetClaimTemplate {
                template,
                addresses,
                adopted: Vec::from_iter(bind.map(Generation)),
            })
        }),
        (claim(), any::<u64>().prop_map(Generation))
            .prop_map(|(claim, to)| Command::SwitchSandbox(SwitchSandbox { claim, to })),
        (claim(), claim_name(), claim_note())
            .prop_map(|(claim, name, note)| Command::NoteClaim(NoteClaim { claim, name, note })),
        super::allocation().prop_map(|row| Command::NoteOwners(NoteOwners {
            key: row.key,
            generation: row.generation,
            owners: Owners::new("CronJob/report,Job/now").expect("allowed"),
        })),
        prop_oneof![
            template_name()
                .prop_map(|name| Command::DeleteClaimTemplate(DeleteClaimTemplate { name })),
            (claim(), any::<u64>()).prop_map(|(claim, number)| set_egress(claim, number)),
        ],
        (claim(), option::of(policy()), option::of(any::<u64>())).prop_map(
            |(claim, policy, for_ms)| {
                Command::ExtendClaim(ExtendClaim {
                    claim,
                    policy,
                    for_ms,
                })
            }
        ),
        (claim(), claim_name(), any::<bool>()).prop_map(|(claim, to, override_holder)| {
            Command::TransferClaim(TransferClaim {
                claim,
                to,
                override_holder,
            })
        }),
        (claim(), any::<u64>(), addresses()).prop_map(|(claim, vswitch, addresses)| {
            Command::MoveClaim(MoveClaim {
                claim,
                vswitch: VSwitchId(vswitch),
                addresses,
            })
        }),
    ]
}

fn last_use(number: u64) -> Option<Arc<LastUse>> {
    let network = NetworkName::new("storage").expect("a name");
    let is_legacy = number % 3 == 1;
    (number % 3 < 2).then(|| Arc::new(LastUse { network, is_legacy }))
}

pub fn claim() -> impl Strategy<Value = Claim> {
    let held = (any::<(u64, u64)>(), option::of(any::<u64>())).prop_map(
        |((since_ms, settled_at_ms), release_at_ms)| ClaimState::Held {
            since_ms,
            settled_at_ms,
            release_at_ms,
        },
    );
    let bound = (super::key(), any::<(u64, u64)>()).prop_map(|(key, (generation, node))| {
        ClaimState::Bound {
            key: Arc::new(key),
            generation: Generation(generation),
            node: NodeId(node),
        }
    });
    let lost = (owner(), any::<u64>());
    let lost = lost.prop_map(|(owner, since_ms)| Lost { owner, since_ms });
    (
        any::<[u64; 3]>(),
        claim_name(),
        addresses(),
        policy(),
        (
            prop_oneof![held, bound],
            option::of(lost),
            groups(),
            option::of(migration()),
        ),
    )
        .prop_map(
            |(numbers, name, addresses, policy, (state, lost, security_groups, migration))| Claim {
                id: ClaimId(numbers[0]),
                name,
                vswitch: VSwitchId(numbers[1]),
                addresses,
                policy,
                state,
                generation: Generation(numbers[2]),
                description: description(numbers[0]),
                lost,
                security_groups,
                migration,
                last_use: last_use(numbers[1]),
                handover: numbers[1] as u32 % 3,
                is_explicit: numbers[0] > numbers[1],
                first_add_wall_ms: numbers[2] % 3,
                life_cycle: life_cycle(numbers[2]),
                egress: egress(numbers[0]),
                next: super::earmarks::next(numbers[1]),
            },
        )
}

/// Every state of a block, for every other claim.
fn egress(number: u64) -> Option<Arc<Egress>> {
    let states = [
        BlockState::Granted,
        BlockState::Revoked,
        BlockState::Cooling(number / 2),
        BlockState::Draining {
            since: Revision(number / 5),
            since_ms: number / 9,
        },
        BlockState::Drained,
    ];
    let blocks = states.map(|state| PortBlock {
        ports: egress_ports(number),
        node: NodeId(number / 3),
        state,
    });
    number.is_multiple_of(2).then(|| {
        Arc::new(Egress {
            spec: egress_spec(number),
            blocks: blocks.into(),
            announcers: vec![Announcer {
                node: NodeId(number),
                handover: number as u32,
            }],
            former_announcers: vec![NodeId(number / 5)],
            revoked_at: Revision(number / 7),
            is_ending: number.is_multiple_of(3),
            namespace_uid: number.is_multiple_of(5).then(namespace_uid),
            is_suspended: number.is_multiple_of(7),
        })
    })
}

/// Generates changes of an egress claim's port blocks.
pub(super) fn blocks_change() -> impl Strategy<Value = Change> {
    (claim(), any::<u64>()).prop_map(|(row, number)| {
        let blocks = |number| egress(number).map_or_else(Vec::new, |row| row.blocks.clone());
        Change::PortBlocks(Arc::new(BlocksChange {
            claim: row.id,
            name: row.name.clone(),
            vswitch: row.vswitch,
            addresses: row.addresses.to_vec(),
            before: blocks(number),
            after: blocks(number / 2),
            revoked_at: Revision(number / 3),
        }))
    })
}

fn namespace_uid() -> berth_domain::id::NamespaceUid {
    berth_domain::id::NamespaceUid::new("uid-shop").expect("a name")
}

fn egress_spec(number: u64) -> EgressSpec {
    EgressSpec {
        selector: LabelSelector::parse("app=billing").expect("a selector"),
        destinations: vec!["203.0.113.0/24".parse().expect("a CIDR")],
        ports_per_node: number as u32,
        except: vec!["203.0.113.8/32".parse().expect("a CIDR"); (number % 2) as usize],
    }
}

fn egress_ports(number: u64) -> PortRange {
    PortRange {
        first: number as u16,
        last: (number >> 16) as u16,
    }
}

fn set_egress(claim: ClaimId, number: u64) -> Command {
    let node = NodeId(number / 7);
    let ports = egress_ports(number);
    let change = match number % 13 {
        0 => EgressChange::Configure(egress_spec(number)),
        1 => EgressChange::Grant(node),
        2 => EgressChange::Revoke(node),
        3 => EgressChange::Announce(vec![node; (number % 4) as usize]),
        4 => EgressChange::Confirm {
            node,
            session: SessionEpoch(number / 2),
            seen: Revision(number / 3),
        },
        5 => EgressChange::NodeDead(node),
        6 => EgressChange::Add { node, ports },
        7 => EgressChange::Drain { node, ports },
        8 => EgressChange::Return {
            node,
            ports,
            seen: Revision(number / 3),
        },
        9 => EgressChange::ReportedAll {
            node,
            blocks: vec![ports; (number % 3) as usize],
        },
        10 => EgressChange::SetNamespace(number.is_multiple_of(2).then(namespace_uid)),
        11 => EgressChange::Suspend(namespace_uid()),
        _ => EgressChange::Reported { node, ports },
    };
    Command::SetEgress(SetEgress { claim, change })
}
