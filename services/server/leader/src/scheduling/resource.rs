//! Derives the name of the extended resource that a pod requests from its network requirements.
//! Pods that request the same resource can take each other's place on a node. This module does no
//! I/O.

use super::needs::Needs;
use berth_conventions::resources::{
    NEW_ADDRESS, POD_NETWORKING_PREFIX, VSWITCH_PREFIX, is_label_value,
};
use berth_domain::Ledger;
use berthd_allocator::eni_model::{AddressKind, Settings};

/// The maximum length of the vSwitch name within a resource name. It leaves room for the kind and
/// hash suffixes within Kubernetes' limit of 63 characters.
const STEM_MAX: usize = 40;

/// Returns the name of the extended resource for a pod with these needs. If `by_home` is true, the
/// name is shared only by pods whose static addresses are on the same ENI.
pub(super) fn name(needs: &Needs, ledger: &Ledger, by_home: bool) -> String {
    if let Some(name) = plain_name(needs, ledger) {
        return name;
    }
    let claim = needs.requirements().claim;
    let vswitch = claim
        .and_then(|claim| claim.vswitch)
        .or(needs.vswitch)
        .and_then(|id| ledger.vswitch(id));
    let mut stem = vswitch.map_or("any", |row| row.name.as_str());
    let mut details = Vec::from_iter(needs.rule.iter().map(|rule| format!("rule {}", rule.name)));
    // If the vSwitch's name is too long or not valid in a resource name, put it into the hash
    // instead. Kubernetes would reject the whole pod for an invalid resource name.
    if stem.len() > STEM_MAX || !is_label_value(stem) {
        details.push(format!("vswitch {stem}"));
        stem = "any";
    }
    if let Some(claim) = claim {
        details.extend(claim.groups.iter().map(ToString::to_string));
    }
    // If an administrator chose the vSwitch of a pod's claim, the pod may use that vSwitch even
    // outside its node's pool. Other pods may not, so they need a different resource name.
    if vswitch.is_some_and(|row| ledger.is_in_a_rule(row.id) || !ledger.is_in_a_pool(row.id))
        && !claim.is_some_and(|claim| claim.is_explicit)
    {
        details.push("unvouched".into());
    }
    if needs.preferred_zone.is_some() {
        details.push(format!("elsewhere {}", needs.vswitch.map_or(0, |id| id.0)));
    }
    details.extend(
        needs
            .forbidden_vswitches
            .iter()
            .map(|id| format!("barred {}", id.0)),
    );
    // Add a marker to the name if the pod's static address is on a trunk member ENI. A pod with its
    // own security groups needs no marker, because it always uses a member ENI on nodes with a
    // trunk.
    if needs.requirements().check_without_enis("").is_ok() && needs.own_member(ledger).is_some() {
        details.push("member".into());
    }
    if by_home {
        details.extend(
            needs
                .static_address_eni(ledger)
                .map(|eni| format!("eni {}", eni.number.0)),
        );
    }
    let kind = match needs.address {
        AddressKind::Static => "static",
        AddressKind::NewStatic => "new-static",
        AddressKind::Dynamic => "dynamic",
    };
    if details.is_empty() {
        format!("{VSWITCH_PREFIX}{stem}.{kind}")
    } else {
        format!(
            "{VSWITCH_PREFIX}{stem}.{kind}-{:08x}",
            fnv1a(&details.join(","))
        )
    }
}

/// Returns a readable resource name, without a hash, for a pod with simple needs. That is an
/// ordinary pod, or one whose needs come only from a PodNetworking rule or only from a vSwitch
/// annotation.
fn plain_name(needs: &Needs, ledger: &Ledger) -> Option<String> {
    if needs.requirements().claim.is_some() || !needs.forbidden_vswitches.is_empty() {
        return None;
    }
    let is_dynamic = needs.address == AddressKind::Dynamic;
    let (prefix, name) = match (&needs.rule, needs.vswitch) {
        (None, None) if is_dynamic => return Some(NEW_ADDRESS.to_owned()),
        (None, Some(id)) if is_dynamic => (VSWITCH_PREFIX, ledger.vswitch(id)?.name.as_str()),
        (Some(rule), None) if Needs::of_rule(rule).address == needs.address => {
            (POD_NETWORKING_PREFIX, rule.name.as_str())
        }
        _ => return None,
    };
    is_label_value(name).then(|| format!("{prefix}{name}"))
}

/// Derives a pod's needs from a resource name. This is the reverse of [`plain_name`]. Returns
/// `None` if the name is not enough, so that the caller must look at the pods that request the
/// resource.
pub(super) fn needs(name: &str, ledger: &Ledger) -> Option<Needs> {
    if let Some(name) = name.strip_prefix(POD_NETWORKING_PREFIX) {
        return ledger
            .pod_networkings()
            .find(|row| row.name.as_str() == name)
            .map(Needs::of_rule);
    }
    let vswitch = match name.strip_prefix(VSWITCH_PREFIX) {
        Some(name) => Some(ledger.vswitches().find(|row| row.name.as_str() == name)?.id),
        None => None,
    };
    Some(Needs {
        vswitch,
        ..Needs::default()
    })
}

/// Returns true if this resource is requested by pods whose static address already exists.
pub(super) fn is_static(name: &str) -> bool {
    name.rsplit('.')
        .next()
        .is_some_and(|kind| kind.starts_with("static"))
}

/// Computes the 32-bit FNV-1a hash that is used in resource names. It must stay the same in every
/// release, because a pod's requests never change.
fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}
