//! Tests that an address's history has the events that change only its claim.

use super::*;
use berth_domain::command::{
    CreateClaim, DeleteClaim, ExtendClaim, SetClusterVersion, TransferClaim,
};
use berth_domain::row::Policy;
use berth_domain::version::V12;

fn claim_name(pod: &str) -> ClaimName {
    let namespace = Namespace::new("web").expect("a name");
    ClaimName::of_pod(
        key("any").cluster,
        namespace,
        PodName::new(pod).expect("a name"),
    )
}

/// Returns a history in which revisions 4 to 8 and 10 concern the claim of 10.0.0.7. Only the first
/// and the last of them change the address's state.
fn claim_history() -> Vec<EventGroup> {
    let (mut ledger, entries) = entries(0);
    let mut groups = entries[0].1.to_vec();
    let create = |pod, address| {
        Command::CreateClaim(CreateClaim {
            name: claim_name(pod),
            vswitch: VSwitchId(1),
            addresses: vec![ip(address)],
            policy: Policy::Never,
            security_groups: Vec::new(),
        })
    };
    let claim = ClaimId(4);
    let set_ttl = |ttl_ms| {
        Command::ExtendClaim(ExtendClaim {
            claim,
            policy: Some(Policy::Ttl { ttl_ms }),
            for_ms: None,
        })
    };
    let transfer = |pod| {
        let to = claim_name(pod);
        Command::TransferClaim(TransferClaim {
            claim,
            to,
            override_holder: false,
        })
    };
    let delete = Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    });
    let commands = [
        Command::SetClusterVersion(SetClusterVersion { to: V12 }),
        create("first", "10.0.0.7"),
        transfer("second"),
        set_ttl(600_000),
        transfer("third"),
        set_ttl(900_000),
        // The first name is used again, for another address.
        create("first", "10.0.0.8"),
        delete,
    ];
    let header = Header {
        ledger_time_ms: 1_000,
        wall_time_ms: 1_000,
    };
    let applied = ledger.apply(&header, commands.map(proposal).into());
    assert!(
        applied.answers.iter().all(|answer| answer.result.is_ok()),
        "{applied:?}"
    );
    groups.extend(applied.groups);
    groups
}

/// Promise: an address's history has every change of its claim, on pages of any size and in both
/// orders, even if 0.9.0 indexed them. Control: the address's own key finds only two of them.
#[test]
fn changes_of_the_claim_are_found() {
    let groups = claim_history();
    let through = Revision(groups.len() as u64);
    for older_records in [0, 6, groups.len()] {
        let (_directory, path) = store();
        let mut older = Vec::from_iter(groups.iter().map(|group| record(0, group)));
        let newer = older.split_off(older_records);
        for record in &mut older {
            record
                .keys
                .retain(|key| !key.starts_with(posting::HAS_MENTIONS));
        }
        let open =
            || berth_store::history::open(&path, DatabaseOptions::default()).expect("opened");
        for part in [older, newer].into_iter().filter(|part| !part.is_empty()) {
            let mut writer = open().0;
            writer.append(part).expect("stored");
            writer.commit().expect("stored");
        }
        let reader = Reader::new(open().1, Arc::new(Progress::new(through)));
        let read = |query: &Query| block(reader.list(query.clone(), through)).expect("read");
        let address = ip("10.0.0.7");
        assert_eq!(revisions(&read(&about(Subject::Address(address)))), [4, 10]);
        for (limit, newest_first) in [(1, false), (1, true), (4, false), (100, true)] {
            let mut query = Query {
                limit,
                newest_first,
                ..about(Subject::AddressAndReservation(address))
            };
            let mut found = Vec::new();
            loop {
                let page = read(&query);
                found.extend(revisions(&page));
                match page.groups.last().filter(|_| page.more) {
                    Some(last) => query.after = last.revision,
                    None => break,
                }
            }
            if newest_first {
                found.reverse();
            }
            assert_eq!(
                found,
                [4, 5, 6, 7, 8, 10],
                "{older_records} older, {query:?}"
            );
        }
    }
}
