//! Compares the rows of the naive model with the ledger's.

use super::naive::{Model, Place};
use berth_domain::Ledger;
use berth_domain::row::{AddressState, ClaimState};
use std::collections::{BTreeMap, BTreeSet};

impl Model {
    /// Asserts that the ledger and the model have the same rows.
    pub fn compare(&self, ledger: &Ledger) {
        let mut places = BTreeMap::new();
        for vswitch in ledger.vswitches() {
            for (address, state) in ledger.addresses(vswitch.id) {
                places.insert(address, reduced(state));
            }
        }
        assert_eq!(places, self.places, "addresses");
        assert_eq!(
            ledger.allocations_len(),
            self.sandboxes.len(),
            "allocations"
        );
        for (key, sandbox) in &self.sandboxes {
            let row = ledger.allocation(key).expect("allocation");
            let found = (
                row.generation.0,
                row.claim.map(|id| id.0),
                &row.addresses,
                row.node,
                row.invoked_at_ms,
            );
            let bind = &sandbox.bind;
            let expected = (
                sandbox.generation,
                sandbox.claim,
                &bind.addresses,
                bind.node,
                bind.invoked_at_ms,
            );
            assert_eq!(found, expected, "{key}");
        }
        let claims: Vec<_> = ledger.claims().map(|claim| claim.id.0).collect();
        assert_eq!(
            claims,
            self.claims.keys().copied().collect::<Vec<_>>(),
            "claims"
        );
        for claim in ledger.claims() {
            let kept = &self.claims[&claim.id.0];
            let state = match &claim.state {
                ClaimState::Bound { key, .. } => (Some((**key).clone()), kept.settled, None),
                ClaimState::Held {
                    settled_at_ms,
                    release_at_ms,
                    ..
                } => (None, *settled_at_ms, *release_at_ms),
            };
            assert_eq!(
                state,
                (kept.holder.clone(), kept.settled, kept.release),
                "{}",
                claim.name
            );
            let found = (&claim.name, &claim.addresses, claim.policy);
            assert_eq!(found, (&kept.name, &kept.addresses, kept.policy));
            assert_eq!(
                (
                    claim.generation.0,
                    !claim.is_unused(),
                    claim.first_add_wall_ms > 0,
                    claim.is_policy_assumed()
                ),
                (
                    kept.generation,
                    kept.is_used,
                    kept.is_by_add,
                    kept.is_policy_assumed
                ),
                "the life cycle of {}",
                claim.name
            );
        }
        let templates: BTreeSet<String> = { ledger.claim_templates() }
            .map(|row| format!("{row:?}"))
            .collect();
        let expected = self.templates.iter().map(|row| format!("{row:?}"));
        assert_eq!(templates, expected.collect(), "claim templates");
        let nodes: Vec<_> = ledger.nodes().map(|node| node.id.0).collect();
        assert_eq!(
            nodes,
            self.nodes.keys().copied().collect::<Vec<_>>(),
            "nodes"
        );
        for key in self.tombstones.keys() {
            let row = ledger.tombstone(key).expect("tombstone");
            let found = (row.boot.clone(), row.invoked_at_ms, row.expires_at_ms);
            assert_eq!(found, self.tombstones[key], "{key}");
        }
        assert_eq!(ledger.sizes().tombstones, self.tombstones.len());
        assert_eq!(ledger.sizes().requests, self.requests.len());
        self.compare_recovery(ledger);
        self.compare_sessions(ledger);
    }
}

fn reduced(state: AddressState) -> Place {
    match state {
        AddressState::Free { since } => Place::Free(since.0),
        AddressState::Idle { node, .. } => Place::Idle(node.0),
        AddressState::Lent { node, since, .. } => Place::Lent(node.0, since.0),
        AddressState::Bound { key, .. } => Place::Bound((*key).clone()),
        AddressState::Cooling { until_ms, .. } => Place::Cooling(until_ms),
        AddressState::Answered { until_ms, .. } => Place::Foreign(until_ms),
        AddressState::Held { claim, .. } => Place::Held(claim.0),
        AddressState::Disputed { claim } => Place::Disputed(claim.0),
        AddressState::Quarantined { .. } => Place::Quarantined,
        other => panic!("no command makes {other:?}"),
    }
}
