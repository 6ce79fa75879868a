//! Filters out vSwitches that are restricted to other namespaces, so that an ADD tries the next
//! candidate instead. The ledger enforces the restriction again.

use berth_domain::id::Namespace;
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use std::sync::Arc;

/// Returns the candidates that the namespace may use. If it may use none, returns the error for the
/// first candidate.
pub(super) fn allowed(
    mut candidates: Vec<Arc<VSwitch>>,
    namespace: &Namespace,
) -> Result<Vec<Arc<VSwitch>>, Refusal> {
    let refused = candidates
        .first()
        .and_then(|row| row.check_namespace(namespace).err());
    candidates.retain(|row| row.check_namespace(namespace).is_ok());
    match refused {
        Some(refusal) if candidates.is_empty() => Err(refusal),
        _ => Ok(candidates),
    }
}
