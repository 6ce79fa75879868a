//! What the words of a history row mean.

use super::{Allocation, Claim};
use std::time::Duration;

/// "10.0.3.7 of shop/web-0 on worker-1, generation 12"
pub(super) fn allocation(text: &str) -> Option<Allocation> {
    let (rest, generation) = text.rsplit_once(", generation ")?;
    let (rest, node) = rest.rsplit_once(" on ")?;
    let (addresses, pod) = rest.split_once(" of ").unwrap_or((rest, ""));
    Some(Allocation {
        addresses: addresses.split(' ').map(str::to_owned).collect(),
        pod: pod.to_owned(),
        node: node.to_owned(),
        generation: generation.parse().ok()?,
    })
}

/// "10.0.3.7, keep, held", "10.0.3.7, keep, bound on worker-1"
pub(super) fn claim(text: &str) -> Option<Claim> {
    let mut parts = text.split(", ");
    let addresses = parts.next()?.split(' ').map(str::to_owned).collect();
    let policy = parts.next()?.to_owned();
    let bound = match parts.next()? {
        "held" => false,
        state if state.starts_with("bound") => true,
        _ => return None,
    };
    Some(Claim {
        addresses,
        policy,
        bound,
    })
}

/// The state's name: "bound shop/web-0 on worker-1" is "bound".
pub(super) fn state(text: &str) -> &str {
    match text {
        "never used" => text,
        _ => text.split(' ').next().unwrap_or_default(),
    }
}

/// Returns a row's text without a node's boots. An event lists only the boots that it changed, so
/// two events' lists cannot be compared.
pub(super) fn without_boots(text: &str) -> String {
    let is_boots = |part: &&str| *part == "no boots" || part.starts_with("boots ");
    let parts: Vec<&str> = text.split(", ").filter(|part| !is_boots(part)).collect();
    parts.join(", ")
}

/// What a row is for so long only: "cooling for 30s", "kept for 5m".
const PASSING: [&str; 2] = ["cooling for ", "kept for "];

/// "cooling for 30s" is "cooling for 20s" when ten more seconds have passed, and "cooling (period
/// over)" after thirty.
pub(crate) fn later(text: &str, passed_ms: u64) -> String {
    let passing = |what: &&'static str| Some((*what, left(text.strip_prefix(*what)?)?));
    match PASSING.iter().find_map(passing) {
        Some((what, left_ms)) if left_ms <= passed_ms => what.replace("for ", "(period over)"),
        Some((what, left_ms)) => {
            let left = Duration::from_millis(left_ms - passed_ms);
            format!("{what}{}", humantime::format_duration(left))
        }
        None => text.to_owned(),
    }
}

/// "cooling for 5s" is 5000.
pub(super) fn cooling_ms(text: &str) -> Option<u64> {
    left(text.strip_prefix(PASSING[0])?)
}

fn left(text: &str) -> Option<u64> {
    let left = humantime::parse_duration(text).ok()?;
    u64::try_from(left.as_millis()).ok()
}
