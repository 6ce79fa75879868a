//! Describes each kind of ledger row in a short sentence, for the history.

use berth_domain::id::{ClaimName, NodeId};
use berth_domain::row::{
    Acknowledgement, BgpPeer, BlockState, ClaimTemplate, Egress, Identity, Job, Member, Node,
    NodePool, PodNetworking, PortBlock, Quota, Recovery, Reporter, ReporterKind, Revocation,
    Session, VSwitch,
};
use berthd_allocator::request::policy_annotation_value;

pub(super) fn node(row: &Node) -> String {
    let Node {
        identity,
        zone,
        instance_type,
        warm_target,
        joined,
        ..
    } = row;
    let of_type = match instance_type.as_str() {
        "" => String::new(),
        name => format!(", type {name}"),
    };
    let automatically = if *joined {
        ", registered automatically"
    } else {
        ""
    };
    let at = row
        .endpoint
        .as_ref()
        .map(|endpoint| format!(", at {endpoint}"))
        .unwrap_or_default();
    let groups = row
        .security_groups
        .iter()
        .fold(String::new(), |text, group| text + ", " + group.as_str());
    format!("{identity}, zone {zone}{of_type}, {warm_target} warm{automatically}{at}{groups}")
}

pub(super) fn vswitch(row: &VSwitch) -> String {
    let cidrs: Vec<String> = [row.ipv4, row.ipv6]
        .into_iter()
        .flatten()
        .map(|subnet| subnet.cidr.to_string())
        .collect();
    format!("{}, zone {}", cidrs.join(" "), row.zone)
}

/// Describes a BGP peer, such as "192.168.50.1 in AS 65000, nodes in AS 65001".
pub(super) fn bgp_peer(row: &BgpPeer) -> String {
    format!(
        "{} in AS {}, nodes in AS {}",
        row.peer_address, row.peer_asn, row.my_asn
    )
}

pub(super) fn recovery(row: &Recovery) -> String {
    if row.is_open() {
        format!(
            "open, waiting for {} nodes to report the addresses they use",
            row.waiting.len()
        )
    } else {
        "closed".into()
    }
}

/// Describes a node pool, such as "shared, 2 vSwitches (1 draining), 0 to 4 idle addresses, 2 ENIs
/// blocked".
pub(super) fn pool(row: &NodePool) -> String {
    let draining = match row.draining.len() {
        0 => String::new(),
        count => format!(" ({count} draining)"),
    };
    let blocked = match row.blocked.len() {
        0 => String::new(),
        count => format!(", {count} ENIs blocked"),
    };
    format!(
        "{}, {} vSwitches{draining}, {} to {} idle addresses{blocked}",
        row.mode.as_str(),
        row.vswitches.len(),
        row.idle.min,
        row.idle.max
    )
}

/// Describes a PodNetworking rule, such as "priority 10, pods with app=db, 2 vSwitches, fixed
/// addresses".
pub(super) fn pod_networking(row: &PodNetworking) -> String {
    let spec = &row.spec;
    let selector = &spec.selector;
    let mut parts = vec![format!("priority {}", spec.priority)];
    let by = [
        ("pods", &selector.pods),
        ("namespaces", &selector.namespaces),
    ];
    for (what, selector) in by {
        let some = selector
            .iter()
            .filter(|labels| !labels.requirements.is_empty());
        parts.extend(some.map(|labels| format!("{what} with {labels}")));
    }
    if selector.match_all {
        parts.push("every pod".into());
    }
    if !spec.vswitches.is_empty() {
        parts.push(format!("{} vSwitches", spec.vswitches.len()));
    }
    parts.push(format!("{} addresses", spec.allocation.name()));
    parts.join(", ")
}

/// Returns a claim's name as users type it. The cluster `default` is left out, because it looks
/// like a namespace.
pub(super) fn claim_name(name: &ClaimName) -> String {
    let name = name.to_string();
    name.strip_prefix("default/").unwrap_or(&name).to_owned()
}

/// Describes a claim template, such as "3 static address slots for Deployment/web, overflow policy
/// wait, release policy keep".
pub(super) fn claim_template(row: &ClaimTemplate) -> String {
    let list: Vec<_> = row.ranges.iter().map(ToString::to_string).collect();
    let within = if list.is_empty() { "" } else { ", within " };
    let list = list.join(" ");
    format!(
        "{} static address slots for {}, overflow policy {}, release policy {}{within}{list}",
        row.slots,
        row.selection(),
        row.overflow.name(),
        policy_annotation_value(row.policy)
    )
}

/// Describes an egress claim, such as "for pods app=billing, ports 1024-3039 on n1, announced by n1
/// n2".
pub(super) fn egress(row: &Egress, name: impl Fn(NodeId) -> String) -> String {
    let mut parts = vec![match row.spec.selector.to_string().as_str() {
        _ if row.is_ending => "ending".to_owned(),
        _ if row.is_suspended => "suspended".to_owned(),
        "" => "for all pods".to_owned(),
        selector => format!("for pods {selector}"),
    }];
    parts.extend(row.spec.destinations.iter().map(|to| format!("to {to}")));
    parts.extend(row.spec.except.iter().map(|to| format!("not to {to}")));
    let held = row.blocks.iter().filter(|block| block.is_held());
    parts.extend(held.map(|block| port_block(block, &name)));
    let announcers = Vec::from_iter(row.announcers.iter().map(|announcer| name(announcer.node)));
    if !announcers.is_empty() {
        parts.push(format!("announced by {}", announcers.join(" ")));
    }
    parts.join(", ")
}

/// Describes the port blocks that an event removes or adds, such as "ports 1024-3039 on n1".
pub(super) fn changed_blocks(blocks: &[PortBlock], name: impl Fn(NodeId) -> String) -> String {
    if blocks.is_empty() {
        return "free ports".into();
    }
    Vec::from_iter(blocks.iter().map(|block| port_block(block, &name))).join(", ")
}

fn port_block(block: &PortBlock, name: impl Fn(NodeId) -> String) -> String {
    let state = match block.state {
        BlockState::Granted => "",
        BlockState::Draining { .. } => " (draining)",
        BlockState::Drained => " (drained)",
        BlockState::Revoked => " (revoked)",
        BlockState::Cooling(_) => " (cooling)",
    };
    format!("ports {} on {}{state}", block.ports, name(block.node))
}

/// Describes a cloud job, such as "cloud job create-eni is at step attach, for 10 addresses".
pub(super) fn job(row: &Job) -> String {
    let work = row.work.name();
    let step = row.step.name();
    let trouble = row
        .trouble
        .map(|cause| format!("; {cause}"))
        .unwrap_or_default();
    format!(
        "cloud job {work} is at step {step}, for {} addresses{trouble}",
        row.addresses.len()
    )
}

/// Describes an agent's session, such as "session 7, boot ID 3f2a, open".
pub(super) fn session(row: &Session) -> String {
    let state = if row.expired.is_none() {
        "open"
    } else {
        "expired"
    };
    let mut text = format!("session {}, boot ID {}, {state}", row.epoch, row.boot);
    if row.long_lease.is_some() {
        text += ", with a long lease";
    }
    for boot in &row.refused_boots {
        text += &format!(", refuses boot ID {boot}");
    }
    text
}

/// Describes a namespace's quota, such as "100 addresses, 10 static addresses".
pub(super) fn quota(row: &Quota) -> String {
    let all = row.addresses.map(|limit| format!("{limit} addresses"));
    let claims = row
        .static_addresses
        .map(|limit| format!("{limit} static addresses"));
    all.into_iter().chain(claims).collect::<Vec<_>>().join(", ")
}

pub(super) fn member(row: &Member) -> String {
    format!("{} at {}", row.name, row.peer_endpoint)
}

pub(super) fn identity(row: &Identity) -> String {
    let in_use = row
        .certificate
        .iter()
        .map(|certificate| match certificate.serial.as_str() {
            "" => "no specific client certificate is recorded for this node".to_owned(),
            serial => format!("the node uses client certificate {serial}"),
        });
    let revoked = row.revocations.iter().map(|revocation| {
        match (revocation.valid_before_ms, revocation.serial.as_str()) {
            (Revocation::ALL, _) => "revoked".to_owned(),
            (0, serial) => format!("certificate {serial} revoked"),
            (_, "") => "all certificates issued before the node was removed are revoked".to_owned(),
            (_, serial) => {
                format!("certificate {serial} and all older ones of this identity are revoked")
            }
        }
    });
    in_use.chain(revoked).collect::<Vec<_>>().join(", ")
}

pub(super) fn cloud(row: &berth_domain::row::Cluster) -> String {
    let state = if row.is_released {
        "released"
    } else {
        "in use"
    };
    let taken_over = row
        .took_over_in
        .map(|began| format!(", taken over after the recovery at revision {began}"));
    format!(
        "{state}, uid {:016x}{}",
        row.uid,
        taken_over.unwrap_or_default()
    )
}

pub(super) fn reporter(row: &Reporter) -> String {
    let kind = match row.kind {
        ReporterKind::Manual => "reports are expected",
        ReporterKind::Operator => "berth-operator is expected",
        ReporterKind::Dismissed => "dismissed",
    };
    let needed = Vec::from_iter(row.needed_namespaces.iter().map(|name| name.as_str()));
    if needed.is_empty() {
        kind.to_owned()
    } else {
        format!("{kind}, and needs the webhooks in {}", needed.join(", "))
    }
}

pub(super) fn acknowledgement(row: &Acknowledgement) -> String {
    let until = berthd_leader::wall_clock::date(row.until_wall_ms);
    format!("acknowledged until {until}: {}", row.reason)
}

/// Describes a claim's next addresses, and whether it ends with its pod. Each item begins with a
/// comma, so that the text can be appended to the claim's description.
pub(super) fn pending_claim_changes(row: &berth_domain::row::Claim) -> String {
    let addresses = row.next.iter().flat_map(|next| &next.addresses);
    let next = addresses.map(|address| format!(", next {address}"));
    let ending = row.is_ending().then(|| ", ends with its pod".to_owned());
    next.chain(ending).collect()
}

pub(super) fn earmark(row: &berth_domain::row::Earmark) -> String {
    let awaited = row
        .awaited_by
        .iter()
        .map(|name| format!("awaited by claim {}", claim_name(name)));
    let former = row
        .former
        .iter()
        .map(|former| format!("remembered for claim {}", claim_name(&former.name)));
    Vec::from_iter(awaited.chain(former)).join(", ")
}
