//! Acknowledged findings.

use super::*;

fn row() -> impl Strategy<Value = Arc<Acknowledgement>> {
    ("[a-z/]{1,60}", "[a-z ]{0,60}", any::<u64>()).prop_map(|(finding, reason, until_wall_ms)| {
        Arc::new(Acknowledgement {
            finding: FindingId::new(&finding).expect("an id"),
            principal: Principal::new("admin/ada").expect("a name"),
            reason: Reason::new(&reason).expect("a reason"),
            until_wall_ms,
        })
    })
}

pub(super) fn change() -> BoxedStrategy<Change> {
    row()
        .prop_map(|row| Change::Acknowledgement {
            finding: row.finding.clone(),
            before: None,
            after: Some(row),
        })
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let set = row().prop_map(|row| Command::Acknowledge(Acknowledge { row }));
    let delete = row().prop_map(|row| {
        Command::Unacknowledge(Unacknowledge {
            finding: row.finding.clone(),
        })
    });
    prop_oneof![set, delete].boxed()
}
