//! Random commands over so few names and addresses that they meet. Many are refused.

use crate::samples::*;
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{NodeEndpoint, Policy, RecoveryKind, Reservation};
use std::net::IpAddr;

pub const HOSTS: u8 = 8;

pub fn host(number: u8) -> IpAddr {
    [10, 0, 0, 2 + number % HOSTS].into()
}

pub fn node_address(number: u8) -> IpAddr {
    [192, 0, 2, 1 + number % 4].into()
}

fn pick<T>(all: impl Iterator<Item = T>, byte: u8) -> Option<T> {
    let all: Vec<T> = all.collect();
    let place = usize::from(byte).checked_rem(all.len())?;
    all.into_iter().nth(place)
}

fn claim_name(byte: u8) -> ClaimName {
    let identity = ["db-0", "db-1", "vm=one", "vm=two"][usize::from(byte % 4)];
    ClaimName {
        cluster: key("any").cluster,
        namespace: Namespace::new("web").expect("a name"),
        identity: ClaimIdentity::parse(identity).expect("a name"),
    }
}

pub fn command(ledger: &Ledger, step: u64, [kind, first, second]: [u8; 3]) -> Option<Command> {
    let vswitch = ledger.vswitches().next()?;
    let Some(node) = pick(ledger.nodes(), second).filter(|_| kind % 32 > 1) else {
        return Some(register_node(&format!("n{}", first % 3), 0).command);
    };
    let node = node.id;
    let claim = pick(ledger.claims(), first);
    let sandbox = pick(ledger.node_allocations(node), first);
    let request = add(&format!("app-{step}"), "any");
    let mut bind = Bind {
        parameters: [7; 16],
        key: request.key.clone().into(),
        node,
        boot: boot(),
        invoked_at_ms: step,
        pod: request.pod,
        vswitch: vswitch.id,
        eni: None,
        addresses: vec![host(first)],
        claim: BindClaim::None,
        session: None,
        owners: None,
        machine: None,
    };
    if let Some(recovery) = ledger.recovery().filter(|_| ledger.is_recovering()) {
        let live = Live {
            key: request.key,
            boot: bind.boot,
            invoked_at_ms: step,
            pod: bind.pod,
            eni: None,
            addresses: bind.addresses,
            bind: None,
        };
        return Some(Command::ConfirmNode(ConfirmNode {
            node: *recovery.waiting.first()?,
            word: Word::Report,
            live: vec![live],
        }));
    }
    let note = |note| {
        Command::NoteVSwitch(NoteVSwitch {
            name: vswitch.name.clone(),
            note,
        })
    };
    Some(match kind % 32 {
        2..=4 => Command::Bind(bind),
        // The name of this pod does not reveal its workload.
        5..=6 => Command::Bind(Bind {
            owners: Some(Owners::new("Job/train").ok()?),
            ..bind
        }),
        7..=11 | 29 => {
            // A migration takes three steps in a row.
            let running = ledger
                .claims()
                .find(|row| row.name.has_owner() && ledger.holder(row.addresses[0]).is_some());
            let claim = running.filter(|_| first < 128).or(claim)?;
            bind.addresses.clone_from(&claim.addresses);
            bind.claim = BindClaim::Owned {
                name: claim.name.clone(),
                policy: claim.policy,
            };
            if let Some(pod) = claim.name.pod() {
                bind.pod.name = pod.clone();
                bind.claim = BindClaim::Existing(claim.id);
            } else if let Some(standby) = claim.standby() {
                let to = ledger.allocation(standby)?.generation;
                return Some(Command::SwitchSandbox(SwitchSandbox {
                    claim: claim.id,
                    to,
                }));
            } else if let Some(source) = ledger.holder(claim.addresses[0]) {
                bind.node = ledger.nodes().find(|row| row.id != source.node)?.id;
                bind.claim = BindClaim::Standby {
                    claim: claim.id,
                    vm: PodName::new("one").ok()?,
                    instance: PodUid::new("instance").ok()?,
                    source: source.pod.uid.clone(),
                };
            }
            Command::Bind(bind)
        }
        12 => Command::Bind(Bind {
            key: sandbox?.key.clone(),
            pod: sandbox?.pod.clone(),
            addresses: sandbox?.addresses.clone(),
            ..bind
        }),
        13..=17 => Command::Release(Release {
            key: (*sandbox?.key).clone(),
            node,
            boot: boot(),
            invoked_at_ms: step,
            generation: None,
            proof: Proof::Del,
            pod_gone: true,
        }),
        18..=20 => Command::CreateClaim(CreateClaim {
            name: claim_name(second),
            vswitch: vswitch.id,
            addresses: bind.addresses,
            policy: Policy::Never,
            security_groups: Vec::new(),
        }),
        21 => Command::DeleteClaim(DeleteClaim {
            claim: claim?.id,
            override_holder: true,
            policy_fired: false,
        }),
        22 | 23 => Command::TransferClaim(TransferClaim {
            claim: claim?.id,
            to: claim_name(second),
            override_holder: true,
        }),
        24 => note(Note::Reserve(Reservation {
            range: AddressRange {
                first: host(first & 6),
                last: host(first & 6 | 1),
            },
            owner: Reason::new(&format!("team-{}", second % 2)).ok()?,
            comment: Reason::new(&step.to_string()).ok()?,
            until_wall_ms: None,
        })),
        25 => note(Note::Unreserve(
            pick(vswitch.reservations().iter(), first)?.range,
        )),
        26 if first < 128 => Command::RemoveNode(RemoveNode {
            node,
            confirmed_dead: true,
        }),
        27 if first < 128 => Command::Recover(Recover {
            cluster: ClusterId::new(&format!("restored-{step}")).ok()?,
            kind: RecoveryKind::Restored,
            revision_jump: 1 << 40,
            unknown_nodes: false,
        }),
        28 => Command::SetNodeEndpoint(SetNodeEndpoint {
            node,
            endpoint: NodeEndpoint {
                addresses: vec![node_address(first)],
                vxlan_port: 0,
                networks: Vec::new(),
                macs: Vec::new(),
                tunnel_epoch: None,
            },
        }),
        _ => Command::Expire(Expire { limit: 100 }),
    })
}
