//! The commands that state a fact about machines, servers or the cloud. Made-up facts go only to a copy of the ledger.

use super::Draw;
use super::rows::{ANNEX, Rows, groups, text};
use super::settings::claim;
use crate::make;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use std::sync::Arc;

pub const STATEMENTS: &[Draw] = &[
    |rows| {
        let like = rows.node()?;
        let word = rows.word();
        Some(Command::RegisterNode(RegisterNode {
            name: text(&word, NodeName::new),
            identity: text(&word, NodeIdentity::new),
            zone: like.zone.clone(),
            instance_type: like.instance_type.clone(),
            eni_slots: like.eni_slots,
            addresses_per_eni: like.addresses_per_eni,
            warm_target: like.warm_target,
            pool: like.pool,
            joined: false,
        }))
    },
    remove_node,
    |rows| {
        Some(Command::SetNodeGroups(SetNodeGroups {
            node: rows.node()?.id,
            security_groups: groups(),
        }))
    },
    |rows| {
        Some(Command::SetNodeUid(SetNodeUid {
            node: rows.node()?.id,
            uid: text(&rows.word(), NodeUid::new),
        }))
    },
    |rows| {
        Some(Command::SetNodeIdentity(SetNodeIdentity {
            node: rows.node()?.id,
            identity: text(&rows.word(), NodeIdentity::new),
        }))
    },
    |rows| {
        Some(Command::SetNodeCertificate(SetNodeCertificate {
            node: rows.node()?.id,
            certificate: None,
        }))
    },
    |rows| {
        let endpoint = NodeEndpoint {
            addresses: vec![[192, 0, 2, 9].into()],
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        };
        Some(Command::SetNodeEndpoint(SetNodeEndpoint {
            node: rows.node()?.id,
            endpoint,
        }))
    },
    |rows| {
        let Bind { node, boot, .. } = bind(rows)?;
        let after = rows.ledger.last_session(node).map(|row| row.epoch);
        Some(Command::OpenSession(OpenSession {
            node,
            boot,
            after,
            fences: rows.flag(),
            fenced: rows.ledger.revision(),
            long_lease: rows.flag(),
        }))
    },
    |rows| {
        Some(Command::NoteBoot(NoteBoot {
            node: rows.node()?.id,
            boot: text(&rows.word(), BootId::new),
            address: [192, 0, 2, u8::from(rows.flag())].into(),
        }))
    },
    |rows| {
        Some(Command::RefuseBoot(RefuseBoot {
            node: rows.node()?.id,
            boot: text(&rows.word(), BootId::new),
        }))
    },
    |rows| {
        let node = rows.node()?.id;
        Some(Command::ExpireSession(ExpireSession {
            node,
            epoch: rows
                .ledger
                .last_session(node)
                .map_or(SessionEpoch(1), |row| row.epoch),
        }))
    },
    |rows| {
        let Bind {
            node,
            addresses,
            session,
            ..
        } = bind(rows)?;
        Some(Command::Lend(Lend {
            node,
            addresses,
            session: session.unwrap_or(SessionEpoch(1)),
            returned: rows.flag().then(|| rows.ledger.revision()),
        }))
    },
    |rows| {
        let Bind {
            vswitch,
            node,
            eni,
            addresses,
            ..
        } = bind(rows)?;
        Some(Command::Stock(Stock {
            vswitch,
            node,
            eni,
            addresses,
        }))
    },
    |rows| {
        let Bind {
            vswitch,
            node,
            addresses,
            ..
        } = bind(rows)?;
        Some(Command::Reclaim(Reclaim {
            vswitch,
            node,
            addresses,
        }))
    },
    |rows| Some(Command::Bind(bind(rows)?)),
    |rows| {
        Some(Command::BindAll(BindAll {
            binds: vec![bind(rows)?],
        }))
    },
    |rows| {
        Some(Command::BindLent(BindLent {
            bind: bind(rows)?,
            given_wall_ms: rows.flag().then_some(1),
        }))
    },
    |rows| {
        let Bind {
            key,
            node,
            pod,
            addresses,
            boot,
            ..
        } = bind(rows)?;
        Some(Command::Adopt(Adopt {
            key,
            node: rows.ledger.node(node)?.name.clone(),
            pod,
            addresses,
            boot: rows.flag().then_some(boot),
        }))
    },
    |rows| {
        let row = rows.allocation()?;
        Some(Command::Release(Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: 0,
            generation: Some(row.generation),
            proof: Proof::Admin,
            pod_gone: rows.flag(),
        }))
    },
    |rows| {
        let row = rows.allocation()?;
        let change = FenceChange::Add {
            key: (*row.key).clone(),
            generation: row.generation,
            by_overlay: rows.flag(),
        };
        Some(Command::SetFence(SetFence {
            node: row.node,
            change,
        }))
    },
    |rows| {
        let row = rows.allocation()?;
        Some(Command::NoteOwners(NoteOwners {
            key: row.key.clone(),
            generation: row.generation,
            owners: text(make::WORKLOAD, Owners::new),
        }))
    },
    |rows| {
        let row = rows.claim()?;
        let note = rows.pick([
            ClaimNote::HadHolder(true),
            ClaimNote::GivesWay(row.generation),
        ])?;
        Some(Command::NoteClaim(NoteClaim {
            claim: row.id,
            name: row.name.clone(),
            note,
        }))
    },
    |rows| {
        Some(Command::SwitchSandbox(SwitchSandbox {
            claim: rows.claim()?.id,
            to: rows.claim()?.generation,
        }))
    },
    |rows| {
        let endpoint = text("http://annex:7400", Endpoint::new);
        Some(Command::RegisterMember(RegisterMember {
            cluster: rows.ledger.cluster().clone(),
            id: MemberId(99),
            name: text(ANNEX, NodeName::new),
            client_endpoint: endpoint.clone(),
            peer_endpoint: endpoint,
            store: [9; 16],
            vote: Vote::AsKnown,
        }))
    },
    |_| Some(Command::RemoveMember(RemoveMember { id: MemberId(99) })),
    |rows| {
        Some(Command::Recover(Recover {
            cluster: text(&rows.word(), ClusterId::new),
            kind: RecoveryKind::Restored,
            revision_jump: JUMP_MIN,
            unknown_nodes: false,
        }))
    },
    report,
    |rows| {
        Some(Command::Withhold(Withhold {
            addresses: claim(rows)?.addresses,
            returned_by: NO_NODE,
            returned_at: Revision(0),
        }))
    },
    |rows| {
        let vswitch = rows.vswitch()?;
        Some(Command::NoteForeign(NoteForeign {
            vswitch: vswitch.id,
            come: rows.addresses(vswitch)?,
            gone: rows.addresses(vswitch)?,
        }))
    },
    |rows| {
        rows.pick([
            NoteCloud::Identify,
            NoteCloud::Release,
            NoteCloud::Resume,
            NoteCloud::TakeOver,
        ])
        .map(Command::NoteCloud)
    },
    |rows| {
        let vswitch = rows.vswitch()?;
        Some(Command::Forget(Forget {
            vswitch: vswitch.id,
            addresses: rows.addresses(vswitch)?,
        }))
    },
    |rows| {
        Some(Command::NoteClockStep(berth_domain::row::ClockStep {
            since: rows.flag().then_some(rows.ledger.revision()),
            ..Default::default()
        }))
    },
    |rows| {
        let mut create = claim(rows)?;
        create.name.identity = ClaimIdentity::Egress(text(&rows.word(), PodName::new));
        Some(Command::CreateClaim(create))
    },
    |rows| {
        let egress = rows.pick(rows.ledger.claims().filter(|row| row.name.is_egress()));
        let node = rows.node()?.id;
        let spec = EgressSpec {
            ports_per_node: PORTS_PER_NODE,
            ..EgressSpec::default()
        };
        let change = rows.pick([
            EgressChange::Configure(spec),
            EgressChange::Grant(node),
            EgressChange::Announce(vec![node]),
            EgressChange::NodeDead(node),
        ])?;
        let claim = egress.or_else(|| rows.claim())?.id;
        Some(Command::SetEgress(SetEgress { claim, change }))
    },
    |rows| Some(Command::AdoptEni(eni(rows)?)),
    |rows| Some(Command::RecoverEni(eni(rows)?)),
    |rows| {
        let row = rows.eni()?;
        let eni = row.number;
        let plans = [
            Plan::KeepEni { eni },
            Plan::DeleteEni {
                eni,
                trunk_too: true,
            },
            Plan::Unassign {
                eni,
                addresses: vec![rows.pick(rows.ledger.addresses_on(row))?],
            },
            Plan::Assign {
                eni,
                addresses: claim(rows)?.addresses,
            },
        ];
        Some(Command::BeginJob(BeginJob {
            node: row.node,
            plan: rows.pick(plans)?,
        }))
    },
    |rows| {
        let job = rows.pick(rows.ledger.jobs())?;
        let done = match job.step {
            Step::AssignIpv4 => Report::Assigned {
                addresses: job.addresses.clone(),
            },
            Step::AwaitAttached => Report::Attached,
            Step::UnassignIpv4 | Step::AwaitUnassigned => Report::Unassigned,
            Step::Detach | Step::AwaitDetached => Report::Detached,
            _ => Report::Accepted,
        };
        let report = rows.pick([done, Report::Unknown, Report::Deleted])?;
        Some(Command::AdvanceJob(AdvanceJob {
            job: job.id,
            step: job.step,
            attempt: job.attempt,
            report,
        }))
    },
    |rows| {
        let (row, shared) = (Record::Claim(rows.claim()?.clone()), rows.ledger.revision());
        let finish = MergeCopy::Finish {
            cluster: text(ANNEX, ClusterName::new),
            copied: Some(shared),
        };
        let put = MergeCopy::Put {
            row: row.clone(),
            shared,
        };
        rows.pick([put, MergeCopy::Remove { row, shared }, finish])
            .map(Command::MergeCopy)
    },
    |rows| {
        let CreateClaim {
            vswitch, addresses, ..
        } = claim(rows)?;
        Some(Command::SetNextAddress(SetNextAddress {
            claim: rows.claim()?.id,
            next: rows.flag().then_some(NextAddress {
                vswitch,
                addresses,
                source: MoveSource::Command,
            }),
        }))
    },
    |rows| {
        Some(Command::AwaitAddress(AwaitAddress {
            address: claim(rows)?.addresses[0],
            claim: rows.claim_name(),
            is_awaited: rows.flag(),
        }))
    },
    |rows| {
        Some(Command::SetReporter(Arc::new(Reporter {
            cluster: text(&rows.word(), ClusterName::new),
            kind: ReporterKind::Operator,
            needed_namespaces: Vec::new(),
        })))
    },
    |rows| {
        Some(Command::DeleteReporter(text(
            &rows.word(),
            ClusterName::new,
        )))
    },
];

/// A bind of any address, on the node and the ENI that have it.
fn bind(rows: &mut Rows) -> Option<Bind> {
    let ledger = rows.ledger;
    let CreateClaim {
        vswitch, addresses, ..
    } = claim(rows)?;
    let state = ledger.address_state(addresses[0]);
    let place = state.as_ref().and_then(AddressState::on_eni);
    let node = place.map_or(rows.node()?.id, |(node, _)| node);
    let word = rows.word();
    Some(Bind {
        key: Arc::new(make::key(&format!("{ANNEX}-{}", ledger.revision()))),
        node,
        boot: ledger
            .last_session(node)
            .map_or_else(|| text(ANNEX, BootId::new), |row| row.boot.clone()),
        invoked_at_ms: ledger.ledger_time_ms(),
        pod: PodIdentity {
            namespace: text(ANNEX, Namespace::new),
            name: text(&word, PodName::new),
            uid: text(&word, PodUid::new),
        },
        vswitch,
        eni: place.map(|(_, eni)| eni.clone()),
        claim: ledger
            .claim_with(addresses[0])
            .map_or(BindClaim::None, |row| BindClaim::Existing(row.id)),
        addresses,
        parameters: [1; 16],
        session: ledger.open_session(node).map(|row| row.epoch),
        owners: None,
        machine: None,
    })
}

/// A node reports one pod with any address, on one of its ENIs.
pub fn report(rows: &mut Rows) -> Option<Command> {
    let Bind {
        key,
        boot,
        invoked_at_ms,
        pod,
        addresses,
        ..
    } = bind(rows)?;
    let node = rows.node()?.id;
    let vswitch = rows.ledger.vswitch_containing(addresses[0])?.id;
    let enis = rows
        .ledger
        .enis_of(node)
        .filter(|row| row.vswitch == vswitch);
    let eni = rows.pick(enis).and_then(|row| row.id.clone());
    let eni = eni.or(rows
        .ledger
        .node(node)?
        .pool
        .map(|_| text("eni-lost", EniId::new)));
    let live = vec![Live {
        key: (*key).clone(),
        boot,
        invoked_at_ms,
        pod,
        eni,
        addresses,
        bind: None,
    }];
    Some(Command::ConfirmNode(ConfirmNode {
        node,
        word: Word::Report,
        live,
    }))
}

fn eni(rows: &mut Rows) -> Option<AdoptEni> {
    let CreateClaim {
        vswitch, addresses, ..
    } = claim(rows)?;
    Some(AdoptEni {
        id: text(&format!("eni-{}", rows.ledger.revision()), EniId::new),
        mac: text("00:16:3e:00:00:01", MacAddress::new),
        node: rows
            .node()
            .filter(|_| rows.flag())
            .map(|row| row.name.clone()),
        vswitch,
        kind: EniKind::Secondary,
        security_groups: groups(),
        addresses,
        vlan: None,
        has_own_groups: false,
    })
}

pub fn remove_node(rows: &mut Rows) -> Option<Command> {
    Some(Command::RemoveNode(RemoveNode {
        node: rows.node()?.id,
        confirmed_dead: rows.random.chance(800),
    }))
}
