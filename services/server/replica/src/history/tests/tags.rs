//! The index of namespaces, workloads and vSwitches.

use super::*;
use crate::history::holdings::Pattern;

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
