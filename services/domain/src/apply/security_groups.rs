//! Validates the security groups of an ENI, a node pool or a claim.

use super::invalid;
use crate::address::NetworkKind;
use crate::id::SecurityGroup;
use crate::outcome::Refusal;
use crate::row::VSwitch;

/// The cloud's limit for the number of security groups of an ENI.
const SECURITY_GROUPS_MAX: usize = 10;

/// Checks that there are 1 to 10 distinct security groups, and returns them sorted.
pub(super) fn sorted(groups: &[SecurityGroup]) -> Result<Vec<SecurityGroup>, Refusal> {
    let count = groups.len();
    if count == 0 || count > SECURITY_GROUPS_MAX {
        let reason = format!("must have 1 to {SECURITY_GROUPS_MAX} entries, but has {count}");
        return Err(invalid("security_groups", reason));
    }
    let mut sorted = groups.to_vec();
    sorted.sort();
    match sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(invalid(
            "security_groups",
            format!("{} is listed twice", pair[0]),
        )),
        None => Ok(sorted),
    }
}

/// Validates a claim's security groups, and returns them sorted. An empty list is allowed, and
/// means that the claim does not require particular groups.
pub(super) fn validate_for_claim(
    vswitch: &VSwitch,
    groups: &[SecurityGroup],
) -> Result<Vec<SecurityGroup>, Refusal> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    if vswitch.kind == NetworkKind::Routed {
        let reason = format!(
            "security groups apply only to ENIs, and vSwitch {} is a routed network without ENIs",
            vswitch.name
        );
        return Err(invalid("security_groups", reason));
    }
    sorted(groups)
}
