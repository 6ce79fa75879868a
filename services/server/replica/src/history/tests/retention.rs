//! A history whose beginning is not kept any more.

use super::*;
use crate::history::{CurrentState, Retention};
use berth_domain::row::VSwitch;

/// All groups in one store; its beginning goes as soon as it is looked at.
fn shortened(path: &Path, entries: &Entries) -> Running {
    let retention = Retention {
        age: Some(Duration::from_secs(10)),
        bytes: None,
    };
    let running = start_keeping(path, None, retention);
    for (index, groups) in entries {
        running.feeder.applied(*index, groups);
    }
    let reader = running.reader.clone();
    block(async {
        while reader.floor() <= Revision(2) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    running
}

fn now(ledger: &Ledger, address: &str) -> CurrentState {
    CurrentState {
        vswitch: ledger.vswitch_containing(ip(address)).cloned(),
        state: ledger.address_state(ip(address)),
        allocation: None,
    }
}

/// Promise: what was dropped is said, and nothing else is lost: who had an address at a moment that is kept is known though the change that gave it to
/// him is not; a moment before is refused with the time from which on there is an answer; a node is found by the name that it registered with.
#[test]
fn what_is_kept_has_its_answers() {
    let (_directory, path) = store();
    let (ledger, entries) = entries(250);
    let running = shortened(&path, &entries);
    let reader = &running.reader;
    let revision = ledger.revision();
    block(async {
        let since_ms = reader.kept_since().await.expect("read").expect("shortened");
        assert!(since_ms > 0);
        let at = |address: &str, at_ms| {
            reader.address_state_at(ip(address), at_ms, revision, now(&ledger, address))
        };
        let refused = at("10.0.0.1", since_ms - 1).await.expect_err("too early");
        assert!(
            refused
                .to_string()
                .contains("history, which begins at 1970"),
            "{refused}"
        );
        let overtaken = reader
            .after(Revision(1), 10)
            .await
            .expect_err("a watcher that was too slow");
        assert!(
            overtaken.to_string().contains("the oldest revision is"),
            "{overtaken}"
        );
        let name = |row: Option<Arc<VSwitch>>| row.map(|row| row.name.to_string());
        // Never touched, touched before the beginning only, and touched again since.
        for address in ["10.0.200.1", "10.0.0.1", "10.0.0.250"] {
            let (vswitch, then) = at(address, since_ms).await.expect("known");
            assert_eq!(name(vswitch).as_deref(), Some("a"), "{address}");
            let is_there = then.state.is_some();
            assert_eq!(
                is_there,
                address == "10.0.0.1",
                "{address}: {:?}",
                then.state
            );
        }
        let node = ledger.nodes().next().expect("one").id;
        let by_name = Subject::Node(NodeName::new("n1").expect("a name"), Some(node));
        let page = reader.list(about(by_name), revision).await.expect("read");
        assert!(page.groups.first().expect("some").revision >= reader.floor());
    });
    running.writer.finish();
}

/// Promise: a gap that reaches below what the others keep is closed with what they have: a new member gets a whole history, and may vote.
#[test]
fn a_gap_ends_where_nobody_has_more() {
    let (_directory, path) = store();
    let (ledger, entries) = entries(6);
    let all: Vec<EventGroup> = entries
        .iter()
        .flat_map(|(_, groups)| groups.iter().cloned())
        .collect();
    let source = Elsewhere {
        groups: { all.iter() }
            .map(|group| Bytes::from(encode_group(group)))
            .collect(),
        asked: 0,
        oldest: 7,
    };
    let running = start(&path, Some(Box::new(source)));
    let (index, groups) = &entries[5];
    let last = groups.last().expect("two");
    running.feeder.restored(HistoryPosition {
        index: *index,
        revision: last.revision,
        chain: last.chain,
    });
    running.feeder.applied(entries[6].0, &entries[6].1);
    let reader = running.reader.clone();
    let page = block(async {
        loop {
            match reader.list(about(Subject::All), ledger.revision()).await {
                Ok(page) => break page,
                Err(Failure::Unavailable { .. }) => tokio::task::yield_now().await,
                Err(failure) => panic!("{failure}"),
            }
        }
    });
    assert_eq!(page.groups, all[6..]);
    assert_eq!(running.reader.complete_through(), ledger.revision());
    running.writer.finish();
}
