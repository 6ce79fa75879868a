//! Sets and deletes the record of who reports a Kubernetes cluster's state.

use super::{Context, Decision};
use crate::id::ClusterName;
use crate::outcome::Outcome;
use crate::row::{Change, Reporter};
use std::sync::Arc;

/// Replaces the cluster's record with `after`, or deletes the record if `after` is `None`.
pub(super) fn replace(
    context: &Context,
    cluster: &ClusterName,
    after: Option<&Arc<Reporter>>,
) -> Decision {
    let before = context.ledger.reporters().get(cluster);
    if before == after {
        return Decision::nothing(Outcome::Done);
    }
    Decision {
        changes: vec![Change::Reporter {
            cluster: cluster.clone(),
            before: before.cloned(),
            after: after.cloned(),
        }],
        outcome: Outcome::Done,
    }
}

#[cfg(test)]
mod tests {
    use crate::Ledger;
    use crate::apply::testing::{World, name};
    use crate::command::Command;
    use crate::id::{ClusterName, Namespace};
    use crate::row::{Reporter, ReporterKind};
    use crate::version::V13;
    use std::sync::Arc;

    /// Promise: the record of an operator needs version 13, and is in snapshots and in the
    /// operator's copy. A deleted record is in neither (the control).
    #[test]
    fn the_record_of_an_operator_is_kept() {
        let cluster = name("main", ClusterName::new);
        let row = Arc::new(Reporter {
            cluster: cluster.clone(),
            kind: ReporterKind::Operator,
            needed_namespaces: vec![name("engine", Namespace::new)],
        });
        let mut world = World::new();
        world.raise(V13);
        for (command, expected) in [
            (Command::SetReporter(Arc::clone(&row)), Some(&row)),
            (Command::DeleteReporter(cluster.clone()), None),
        ] {
            assert_eq!(command.min_version(), V13);
            world.done(command);
            let restored = Ledger::from_records(world.ledger.records()).expect("a snapshot");
            let copied = Ledger::from_copy(world.ledger.copy()).expect("a copy");
            assert_eq!(restored.reporters().get(&cluster), expected);
            assert_eq!(copied.reporters().get(&cluster), expected);
        }
    }
}
