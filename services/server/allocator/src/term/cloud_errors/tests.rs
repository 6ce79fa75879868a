use super::*;
use berth_domain::row::Step;

const NODE: NodeId = NodeId(9);
const H: VSwitchId = VSwitchId(1);

fn job(work: Work, eni: u64) -> Job {
    Job {
        id: JobId(eni),
        node: NODE,
        vswitch: H,
        eni: EniNumber(eni),
        work,
        addresses: Vec::new(),
        step: Step::AssignIpv4,
        attempt: 0,
        began_ms: 0,
        step_since_ms: 0,
        doubt_until_ms: None,
        trouble: None,
        claim: None,
        left: Vec::new(),
        from: None,
        nonce: 0,
    }
}

/// What rests at that time, of all that a node's plan asks for.
fn resting(troubles: &CloudErrors, now_ms: u64) -> Vec<Scope> {
    let asked = [
        Scope::VSwitch(H),
        Scope::Pair(NODE, H),
        Scope::Enis(NODE),
        Scope::Eni(NODE, EniNumber(1)),
        Scope::Eni(NODE, EniNumber(2)),
        Scope::Node(NODE),
    ];
    let rests = |what: &Scope| troubles.pause_of(*what, now_ms).is_some();
    asked.into_iter().filter(rests).collect()
}

/// Promise: an ENI on which the cloud takes no more addresses rests, longer each time, and nothing else of its node does.
#[test]
fn a_full_eni_blocks_only_itself() {
    let (mut troubles, full) = (CloudErrors::default(), Scope::Eni(NODE, EniNumber(1)));
    let assign = job(Work::Assign, 1);
    troubles.record_refusal(Cause::Quota, &assign, "it is full".into(), 1_000);
    assert_eq!(resting(&troubles, 2_999), [full]);
    assert_eq!(resting(&troubles, 3_000), []);
    troubles.record_refusal(Cause::Quota, &assign, "it is full".into(), 3_000);
    assert_eq!(resting(&troubles, 6_999), [full]);
    // A quota of ENIs is another matter.
    troubles.record_refusal(Cause::Quota, &job(Work::CreateEni, 3), "no".into(), 3_000);
    assert_eq!(resting(&troubles, 3_001), [Scope::Enis(NODE), full]);
    troubles.forget(NODE);
    assert_eq!(resting(&troubles, 3_001), []);
}

/// Promise: whoever waits on a node is told when the first rest ends that concerns it, of a vSwitch too; and a refusal is remembered after its rest,
/// until something has come.
#[test]
fn a_rest_has_an_end() {
    let (mut troubles, assign) = (CloudErrors::default(), job(Work::Assign, 1));
    let elsewhere = Job {
        node: NodeId(8),
        ..job(Work::Assign, 2)
    };
    troubles.record_refusal(Cause::Other, &elsewhere, "no".into(), 500);
    assert_eq!(troubles.next_end_ms(NODE, 1_000), None);
    troubles.record_refusal(Cause::VSwitchFull, &assign, "no".into(), 1_500);
    assert_eq!(troubles.next_end_ms(NODE, 1_500), Some(3_500));
    troubles.record_refusal(Cause::Quota, &assign, "no".into(), 1_000);
    assert_eq!(troubles.next_end_ms(NODE, 1_500), Some(3_000));
    assert_eq!(troubles.next_end_ms(NODE, 3_000), Some(3_500));
    assert_eq!(troubles.next_end_ms(NODE, 3_500), None);
    let both = [Scope::VSwitch(H), Scope::Eni(NODE, EniNumber(1))];
    assert!(both.iter().all(|what| troubles.was_refused(*what)));
    troubles.record_added(&assign);
    assert!(!both.iter().any(|what| troubles.was_refused(*what)));
}

/// Promise: a full ENI rests on when addresses have come onto another one, but nobody is told of it any more; when one has left it there is
/// room.
#[test]
fn a_full_eni_rests_until_there_is_room() {
    let (mut troubles, full) = (CloudErrors::default(), Scope::Eni(NODE, EniNumber(1)));
    let assign = job(Work::Assign, 1);
    troubles.record_refusal(Cause::Quota, &assign, "it is full".into(), 1_000);
    assert_eq!(troubles.why(NODE, H), Some("it is full"));
    troubles.record_added(&job(Work::Assign, 2));
    assert_eq!(resting(&troubles, 1_001), [full]);
    assert_eq!((troubles.why(NODE, H), troubles.all(1_001)), (None, vec![]));
    troubles.record_removed(&job(Work::Unassign, 1));
    assert_eq!(resting(&troubles, 1_001), []);
}
