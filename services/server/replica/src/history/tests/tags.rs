//! Tests the index keys for the filters of a history query.

use super::*;
use crate::history::holdings::Pattern;
use crate::history::tags;
use berth_domain::address::parse;

/// Promise: a namespace's search reads only its own events and those of an earlier release, which have no such keys. The control: it finds
/// both.
#[test]
fn a_namespace_is_found_through_the_index() {
    const EARLIER: usize = 6;
    let (_directory, path) = store();
    let (ledger, entries) = entries(5);
    let groups = Vec::from_iter(entries.iter().flat_map(|(_, groups)| groups.iter()));
    let mut records = Vec::from_iter(groups.iter().map(|group| record(0, group)));
    let later = records.split_off(EARLIER);
    for record in &mut records {
        record.keys.clear();
    }
    let open = || berth_store::history::open(&path, DatabaseOptions::default()).expect("opened");
    for part in [records, later] {
        let mut writer = open().0;
        writer.append(part).expect("stored");
        writer.commit().expect("stored");
    }
    let reader = Reader::new(open().1, Arc::new(Progress::new(ledger.revision())));
    let read = |namespace: &str| {
        let wanted = crate::history::holdings::Query {
            namespaces: vec![Pattern::new(namespace)],
            ..Default::default()
        };
        let tags = wanted.tags(std::iter::empty()).expect("a key");
        let query = about(Subject::Tagged(tags));
        let search = reader.search(query, Words::default(), |_| true, ledger.revision());
        revisions(&block(search).expect("read").0)
    };
    assert_eq!(read("other"), Vec::from_iter(1..=EARLIER as u64));
    assert_eq!(read("Web"), Vec::from_iter(1..=ledger.revision().0));
}

/// Promise: an event is found by its caller, command, cluster, pod name and every range around its
/// address, in any letter case. The control: other values do not find it.
#[test]
fn each_filter_has_a_tag() {
    let (_, entries) = entries(1);
    let group = EventGroup {
        principal: Principal::new("admin/Ada").expect("a name"),
        reason: Reason::new("berthctl by grace").expect("a text"),
        ..entries[1].1[0].clone()
    };
    let keys = record(0, &group).keys;
    let finds = |tags: Vec<Vec<u8>>| tags.iter().any(|tag| keys.contains(tag));
    let ranges = |text: &str| tags::for_ranges(&parse::ranges(text).expect("ranges"));
    for caller in ["admin/ada", "ADA", "admin", "Grace"] {
        assert!(finds(tags::for_caller(caller)), "{caller}");
    }
    assert!(!finds(tags::for_caller("adam")));
    assert!(finds(tags::for_causes(|name| name == "bind")));
    assert!(!finds(tags::for_causes(|name| name == "release")));
    assert!(finds(vec![tags::cluster("One")]) && !finds(vec![tags::cluster("two")]));
    assert!(finds(vec![tags::pod_name("C0")]) && !finds(vec![tags::pod_name("c1")]));
    for text in [
        "10.0.0.0/29",
        "10.0.0.0/20",
        "10.0.0.0/12",
        "fd00::/64,10.0.0.1",
    ] {
        assert!(finds(ranges(text).expect("indexed")), "{text}");
    }
    for text in ["10.0.1.0/24", "10.1.0.0/16", "fd00::/64"] {
        assert!(!finds(ranges(text).expect("indexed")), "{text}");
    }
    assert_eq!(ranges("10.0.0.0/8"), None, "needs too many lookups");
}
