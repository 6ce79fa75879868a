use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::*;

fn pod(name: &str, version: &str, node: &str) -> Pod {
    let pod = json!({
        "metadata": {"name": name, "resourceVersion": version},
        "spec": {"nodeName": node, "containers": []},
        "status": {"message": version},
    });
    serde_json::from_value(pod).expect("a pod")
}

/// Promise: a change is announced, also if a list of a restored etcd shows it. A trimmed field's is
/// not (the control).
#[test]
fn only_changes_of_kept_fields_are_announced() {
    let (sender, mut queue) = mpsc::unbounded_channel();
    let mut reflector = Reflector::new(vec![sender]);
    let mut trigger = reflector.listed.subscribe();
    for (event, expected) in [
        (Event::Apply(pod("a", "1", "one")), "a"),
        (Event::Apply(pod("b", "2", "one")), "b"),
        (Event::Apply(pod("c", "3", "one")), "c"),
        (Event::Apply(pod("a", "4", "one")), ""),
        (Event::Apply(pod("b", "5", "two")), "b"),
        (Event::Init, ""),
        (Event::InitApply(pod("a", "1", "one")), ""),
        (Event::InitApply(pod("b", "2", "one")), ""),
        (Event::InitDone, "bc"),
        (Event::Delete(pod("a", "3", "one")), "a"),
    ] {
        reflector.apply(event, |pod| Pod {
            status: None,
            ..pod
        });
        let names = std::iter::from_fn(|| Some(queue.try_recv().ok()?.name().to_owned()));
        assert_eq!(String::from_iter(names), expected);
        assert_eq!(
            trigger.borrow_and_update().has_changed(),
            !expected.is_empty()
        );
    }
}

/// Promise: a new list stores no second copy of an unchanged object, and readers see nothing of the
/// list until it is complete. A changed object is replaced (the control).
#[test]
fn a_list_shares_unchanged_objects() {
    let mut reflector = Reflector::new(Vec::new());
    let store = Arc::clone(&reflector.store);
    let stored = |name| store.get(&Key::new("", name)).expect("a cached pod");
    let mut apply = |event| reflector.apply(event, |pod: Pod| pod);
    apply(Event::Apply(pod("same", "1", "one")));
    apply(Event::Apply(pod("moved", "2", "one")));
    let same = stored("same");
    let moved = stored("moved");
    apply(Event::Init);
    apply(Event::InitApply(pod("same", "1", "one")));
    apply(Event::InitApply(pod("moved", "3", "two")));
    assert_eq!(stored("moved"), moved);
    apply(Event::InitDone);
    assert!(Arc::ptr_eq(&stored("same"), &same));
    assert_eq!(*stored("moved"), pod("moved", "3", "two"));
}
