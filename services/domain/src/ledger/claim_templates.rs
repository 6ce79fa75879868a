//! Stores the claim templates by name. A template provides static addresses for a workload whose
//! pods get a new name each time.

use super::Ledger;
use super::rows_read::count_row;
use crate::id::ClaimTemplateName;
use crate::row::ClaimTemplate;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type ClaimTemplates = Arc<BTreeMap<ClaimTemplateName, Arc<ClaimTemplate>>>;

// === impl Ledger ===

impl Ledger {
    pub fn claim_template(&self, name: &ClaimTemplateName) -> Option<&Arc<ClaimTemplate>> {
        self.claim_templates.get(name)
    }

    /// Returns all claim templates, sorted by name.
    pub fn claim_templates(&self) -> impl ExactSizeIterator<Item = &Arc<ClaimTemplate>> {
        self.claim_templates.values().inspect(|_| count_row())
    }

    pub(crate) fn set_claim_template(
        &mut self,
        name: &ClaimTemplateName,
        after: Option<Arc<ClaimTemplate>>,
    ) {
        let templates = Arc::make_mut(&mut self.claim_templates);
        match after {
            Some(template) => templates.insert(name.clone(), template),
            None => templates.remove(name),
        };
    }
}
