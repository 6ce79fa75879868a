//! The commands that change what an administrator declares.

use super::Draw;
use super::rows::{ANNEX, Rows, groups, text};
use crate::{cloud, make};
use berth_domain::address::NetworkKind;
use berth_domain::choose::free_sets;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use std::sync::Arc;

pub const SETTINGS: &[Draw] = &[
    |rows| Some(Command::CreateVSwitch(annex(rows))),
    |rows| {
        Some(Command::DeleteVSwitch(DeleteVSwitch {
            name: rows.vswitch()?.name.clone(),
        }))
    },
    |rows| {
        let row = rows.vswitch()?;
        Some(Command::SetVSwitch(SetVSwitch {
            name: row.name.clone(),
            ipv4: row.ipv4,
            ipv6: row.ipv6,
            exclusions: vec![rows.range(row)?],
            cooling_ms: row.cooling_ms,
            lease: row.lease.is_on,
            outside: None,
            overlay_fencing: row.overlay_fencing,
        }))
    },
    |rows| Some(Command::NoteVSwitch(reservation(rows)?)),
    |rows| {
        Some(Command::Import(Import {
            steps: vec![
                ImportStep::Note(reservation(rows)?),
                ImportStep::CreateClaim(claim(rows)?),
            ],
        }))
    },
    |rows| Some(Command::CreateClaim(claim(rows)?)),
    |rows| Some(Command::CreateClaimForAdd(claim(rows)?)),
    |rows| {
        Some(Command::DeleteClaim(DeleteClaim {
            claim: rows.claim()?.id,
            override_holder: rows.flag(),
            policy_fired: false,
        }))
    },
    |rows| {
        Some(Command::DescribeClaim(DescribeClaim {
            name: rows.claim()?.name.clone(),
            description: Description::new(&rows.word()).ok(),
        }))
    },
    |rows| {
        Some(Command::ExtendClaim(ExtendClaim {
            claim: rows.claim()?.id,
            policy: Some(Policy::Never),
            for_ms: None,
        }))
    },
    |rows| {
        Some(Command::TransferClaim(TransferClaim {
            claim: rows.claim()?.id,
            to: rows.claim_name(),
            override_holder: rows.flag(),
        }))
    },
    |rows| {
        let to = claim(rows)?;
        Some(Command::MoveClaim(MoveClaim {
            claim: rows.claim()?.id,
            vswitch: to.vswitch,
            addresses: to.addresses,
        }))
    },
    |rows| {
        let vswitch = rows.vswitch()?;
        let template = ClaimTemplate {
            name: template_name(),
            workload: text(make::WORKLOAD, WorkloadName::new),
            vswitch: vswitch.id,
            slots: 1,
            overflow: Overflow::Dynamic,
            policy: Policy::Never,
            security_groups: Vec::new(),
            selector: None,
            ranges: Vec::new(),
        };
        let addresses = free_sets(rows.ledger, vswitch, &[], 1).ok()?;
        Some(Command::SetClaimTemplate(SetClaimTemplate {
            template,
            addresses,
            adopted: Vec::new(),
        }))
    },
    |_| {
        Some(Command::DeleteClaimTemplate(DeleteClaimTemplate {
            name: template_name(),
        }))
    },
    |rows| {
        Some(Command::SetNodePool(SetNodePool {
            name: pool_name(rows),
            ..super::pool_of(vec![rows.vswitch()?.id], groups())
        }))
    },
    |rows| {
        Some(Command::DeleteNodePool(DeleteNodePool {
            name: pool_name(rows),
        }))
    },
    |rows| {
        let spec = PodNetworkingSpec {
            vswitches: vec![rows.vswitch()?.id],
            ..Default::default()
        };
        Some(Command::SetPodNetworking(SetPodNetworking {
            name: text(ANNEX, PodNetworkingName::new),
            spec,
        }))
    },
    |_| {
        Some(Command::DeletePodNetworking(DeletePodNetworking {
            name: text(ANNEX, PodNetworkingName::new),
        }))
    },
    |rows| {
        Some(Command::SetQuota(Quota {
            cluster: make::cluster(),
            namespace: text(ANNEX, Namespace::new),
            addresses: None,
            static_addresses: rows.flag().then_some(2),
        }))
    },
    |rows| {
        Some(Command::SetRevoked(SetRevoked {
            identity: make::principal("admin/annex"),
            serial: text("01", SerialNumber::new),
            revoked: rows.flag(),
        }))
    },
    |rows| {
        let row = Acknowledgement {
            finding: text(ANNEX, FindingId::new),
            principal: make::principal("admin"),
            reason: text(ANNEX, Reason::new),
            until_wall_ms: rows.ledger.wall_time_ms() + 60_000,
        };
        Some(Command::Acknowledge(Acknowledge { row: Arc::new(row) }))
    },
    |_| {
        Some(Command::Unacknowledge(Unacknowledge {
            finding: text(ANNEX, FindingId::new),
        }))
    },
    |_| {
        let peer = BgpPeer::new(
            text(ANNEX, BgpPeerName::new),
            64_512,
            64_513,
            [192, 0, 2, 254].into(),
        );
        Some(Command::SetBgpPeer(SetBgpPeer {
            peer: Arc::new(peer),
            keep_password: false,
        }))
    },
    |_| {
        Some(Command::DeleteBgpPeer(DeleteBgpPeer {
            name: text(ANNEX, BgpPeerName::new),
        }))
    },
    |_| Some(Command::Expire(Expire { limit: 100 })),
    |rows| {
        Some(Command::SetClusterVersion(SetClusterVersion {
            to: rows.ledger.version(),
        }))
    },
    |_| Some(Command::Rehearse(Rehearse)),
    |rows| {
        let address = claim(rows)?.addresses[0];
        let eni = rows.eni().map(|row| Repair::MendEni { eni: row.number });
        let repairs = [
            Repair::FreeAddress { address },
            Repair::RebuildAddress { address },
        ];
        rows.pick(repairs.into_iter().chain(eni))
            .map(Command::Repair)
    },
];

/// The annex is so small that each of its claims gets an ENI of its own. No node is in its zone.
fn annex(rows: &Rows) -> CreateVSwitch {
    let (id, cidr) = cloud::ANNEX_VSWITCH;
    let first = rows.ledger.vswitches().next();
    let kind = first.map_or(NetworkKind::Routed, |row| row.kind);
    CreateVSwitch {
        name: text(ANNEX, VSwitchName::new),
        zone: text(cloud::ANNEX_ZONE, Zone::new),
        ipv4: Some(make::subnet(cidr)),
        ipv6: None,
        exclusions: Vec::new(),
        cooling_ms: first.map_or(5_000, |row| row.cooling_ms),
        kind,
        cloud: (kind == NetworkKind::Vpc).then(|| text(id, CloudVSwitchId::new)),
        lease: false,
        overlay_fencing: false,
        outside: Outside::default(),
    }
}

fn pool_name(rows: &mut Rows) -> NodePoolName {
    if rows.is_annex || rows.flag() {
        text(ANNEX, NodePoolName::new)
    } else {
        super::pool_name()
    }
}

fn template_name() -> ClaimTemplateName {
    ClaimTemplateName {
        cluster: make::cluster(),
        namespace: text(ANNEX, Namespace::new),
        name: text(ANNEX, TemplateName::new),
    }
}

fn reservation(rows: &mut Rows) -> Option<NoteVSwitch> {
    let row = rows.vswitch()?;
    let owner = text(ANNEX, Reason::new);
    let note = match row
        .notes
        .iter()
        .flat_map(|notes| &notes.reservations)
        .next()
    {
        Some(known) => Note::Unreserve(known.range),
        None => Note::Reserve(Reservation {
            range: rows.range(row)?,
            comment: owner.clone(),
            owner,
            until_wall_ms: None,
        }),
    };
    Some(NoteVSwitch {
        name: row.name.clone(),
        note,
    })
}

pub fn claim(rows: &mut Rows) -> Option<CreateClaim> {
    let vswitch = rows.vswitch()?;
    Some(CreateClaim {
        name: rows.claim_name(),
        vswitch: vswitch.id,
        addresses: rows.addresses(vswitch)?,
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}
