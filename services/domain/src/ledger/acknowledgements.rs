//! Stores the acknowledgements of problems that `berthctl check` reports, by problem ID.

use super::Ledger;
use crate::id::FindingId;
use crate::row::Acknowledgement;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Acknowledgements = Arc<BTreeMap<FindingId, Arc<Acknowledgement>>>;

impl Ledger {
    /// Returns all acknowledgements, including expired ones that have not been deleted yet.
    pub fn acknowledgements(&self) -> &BTreeMap<FindingId, Arc<Acknowledgement>> {
        &self.acknowledgements
    }

    pub(super) fn set_acknowledgement(
        &mut self,
        finding: &FindingId,
        after: Option<Arc<Acknowledgement>>,
    ) {
        let rows = Arc::make_mut(&mut self.acknowledgements);
        match after {
            Some(row) => rows.insert(finding.clone(), row),
            None => rows.remove(finding),
        };
    }
}
