//! The invariant for PodNetworking rules (E4).

use super::{Violation, violation};
use crate::ledger::Ledger;
use std::collections::BTreeSet;

/// Checks that each PodNetworking rule has a unique name, and selects every pod only through
/// `match_all` (invariant E4).
pub(super) fn rules_are_valid(ledger: &Ledger) -> Result<(), Violation> {
    let mut names = BTreeSet::new();
    for rule in ledger.pod_networkings() {
        let name = &rule.name;
        if !names.insert(name) {
            return violation("E4", format!("two PodNetworkings are named {name}"));
        }
        let selector = &rule.spec.selector;
        let mut given = [&selector.pods, &selector.namespaces]
            .into_iter()
            .flatten()
            .peekable();
        let is_given = given.peek().is_some();
        let leaves_some_out = given.any(|label_selector| !label_selector.requirements.is_empty());
        if is_given && (selector.match_all || !leaves_some_out) {
            let what = format!(
                "PodNetworking {name} has an empty selector, or a selector together with matchAll"
            );
            return violation("E4", what);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::apply::testing::*;
    use crate::id::*;
    use crate::row::{Change, LabelSelector, PodNetworking, PodNetworkingSpec};
    use std::sync::Arc;

    fn change(id: u64, spec: PodNetworkingSpec) -> Change {
        let after = PodNetworking {
            id: PodNetworkingId(id),
            name: name("web", PodNetworkingName::new),
            spec,
        };
        Change::PodNetworking {
            id: after.id,
            before: None,
            after: Some(Arc::new(after)),
        }
    }

    /// Promise (E4, A20): a name given twice, a vSwitch that is not there and a rule for everybody by accident are found.
    #[test]
    fn e4() {
        let ledger = World::new().ledger;
        let nobody = || change(90, PodNetworkingSpec::default());
        let mut nowhere = PodNetworkingSpec::default();
        nowhere.vswitches.push(VSwitchId(999));
        let mut everybody = PodNetworkingSpec::default();
        everybody.selector.pods = Some(LabelSelector::default());
        let broken = |changes: &[Change]| {
            let mut ledger = ledger.clone();
            ledger.install(changes);
            !crate::invariant::check_all(&ledger).is_empty()
        };
        assert!(!broken(&[nobody()]));
        assert!(broken(&[
            nobody(),
            change(91, PodNetworkingSpec::default())
        ]));
        assert!(broken(&[change(90, nowhere)]));
        assert!(broken(&[change(90, everybody)]));
    }
}
