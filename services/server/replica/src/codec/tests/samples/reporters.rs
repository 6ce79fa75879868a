//! Generates sample records of who reports a Kubernetes cluster's state.

use super::*;

fn row() -> impl Strategy<Value = Arc<Reporter>> {
    let kind = prop::sample::select(ReporterKind::ALL.to_vec());
    let namespace = "[a-z]{1,20}".prop_map(|name| Namespace::new(&name).expect("a name"));
    let namespaces = prop::collection::vec(namespace, 0..3);
    ("[a-z]{1,20}", kind, namespaces).prop_map(|(cluster, kind, needed_namespaces)| {
        Arc::new(Reporter {
            cluster: ClusterName::new(&cluster).expect("a name"),
            kind,
            needed_namespaces,
        })
    })
}

pub(super) fn change() -> BoxedStrategy<Change> {
    row()
        .prop_map(|row| Change::Reporter {
            cluster: row.cluster.clone(),
            before: None,
            after: Some(row),
        })
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let delete = row().prop_map(|row| Command::DeleteReporter(row.cluster.clone()));
    prop_oneof![row().prop_map(Command::SetReporter), delete].boxed()
}
