//! Stores the certificates and revocations of callers, by identity name.

use super::Ledger;
use crate::id::Principal;
use crate::row::Identity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All identities by name. The map is cheap to clone.
pub type Identities = Arc<BTreeMap<Principal, Arc<Identity>>>;

impl Ledger {
    /// Returns the identities that have a revocation, and those of nodes whose certificate is
    /// recorded.
    pub fn identities(&self) -> &Identities {
        &self.identities
    }

    pub(crate) fn set_identity(&mut self, name: &Principal, after: Option<Arc<Identity>>) {
        let identities = Arc::make_mut(&mut self.identities);
        match after {
            Some(row) => identities.insert(name.clone(), row),
            None => identities.remove(name),
        };
    }
}
