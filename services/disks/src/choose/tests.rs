//! The choice after each kind of disaster.

use super::*;

fn data(member_id: u64, voters: &[u64], revision: u64) -> Candidate {
    Candidate {
        label: format!("member {member_id}"),
        summary: Summary {
            cluster_id: "first".into(),
            first_cluster_id: "first".into(),
            founded_wall_ms: 1,
            revision,
            changed_wall_ms: revision,
            has_whole_history: true,
            member_id,
            voters: voters.to_vec(),
            ..Summary::default()
        },
        ..Candidate::default()
    }
}

fn backup(cluster: &str, revision: u64, changed_wall_ms: u64) -> Candidate {
    Candidate::backup("a backup".into(), cluster, revision, changed_wall_ms)
}

fn copy_of(candidate: &Candidate) -> Lineage {
    Lineage {
        summary: candidate.summary.clone(),
        former_ids: Vec::new(),
    }
}

/// Promise: a majority of the newest membership goes on. Controls: retired data, a learner, a second folder of one member, an unusable
/// voter and half of a joint membership make no majority.
#[test]
fn only_the_newest_membership_goes_on() {
    let retired = [data(1, &[1, 2, 3], 10), data(2, &[1, 2, 3], 10)];
    let copy = copy_of(&retired[0]);
    let majority = |other: Candidate| {
        let all = [&retired[..], &[data(4, &[4, 5, 6], 20), other]].concat();
        choose(&all, Some(&copy)).majority
    };
    assert_eq!(majority(data(5, &[3, 4, 5], 19)), [2, 3]);
    assert_eq!(majority(data(7, &[4, 5, 6], 20)), [0; 0]);
    assert_eq!(majority(data(4, &[4, 5, 6], 19)), [0; 0]);
    let mut other = data(5, &[4, 5, 6], 21);
    other.summary.voters_outgoing = vec![3, 4, 6];
    assert_eq!(majority(other), [0; 0]);
    let mut other = data(5, &[4, 5, 6], 21);
    other.obstacle = Some("its node is cordoned".into());
    assert_eq!(majority(other), [0; 0]);
}

/// Promise: a cluster that a rebuild has replaced never goes on, whether the copy or a disk knows of the rebuild.
#[test]
fn a_replaced_cluster_does_not_go_on() {
    let old = [data(1, &[1], 10)];
    let mut rebuilt = data(7, &[7, 8, 9], 1_000);
    rebuilt.summary.cluster_id = "second".into();
    let old_copy = copy_of(&old[0]);
    assert_eq!(choose(&old, Some(&old_copy)).majority, [0], "the control");
    assert_eq!(choose(&old, Some(&copy_of(&rebuilt))).majority, [0; 0]);
    let plan = choose(&[old[0].clone(), rebuilt], Some(&old_copy));
    assert_eq!((plan.majority, plan.source), (vec![], Some(1)));
}

/// Promise: the source is the complete member with the latest term and then the longest log, or a backup with more history.
#[test]
fn the_source_loses_least() {
    let member = |id, last_term, revision| Candidate {
        last_term,
        ..data(id, &[1, 2, 3, 4, 5], revision)
    };
    let source = |first, second| choose(&[first, second], None).source;
    assert_eq!(source(member(1, 3, 10), member(2, 2, 99)), Some(0));
    assert_eq!(source(member(1, 3, 10), member(2, 3, 11)), Some(1));
    assert_eq!(source(member(1, 3, 10), backup("first", 10, 50)), Some(0));
    assert_eq!(source(member(1, 3, 10), backup("first", 11, 50)), Some(1));
    let mut joining = member(2, 3, 11);
    joining.summary.has_whole_history = false;
    assert_eq!(source(member(1, 3, 10), joining.clone()), Some(0));
    assert_eq!(source(backup("first", 5, 5), joining.clone()), Some(0));
    assert_eq!(source(member(9, 1, 2), joining), Some(1), "9 is retired");
}

/// Promise: without a copy, the latest cluster's highest revision is taken, and not a later backup of a lagging server.
#[test]
fn the_backup_that_knows_most_is_chosen() {
    let backups = [
        backup("former", 900, 1),
        backup("latest", 50, 2),
        backup("latest", 40, 3),
    ];
    assert_eq!(choose(&backups, None).source, Some(1));
    assert_eq!(choose(&[], None), Plan::default());
}

/// Promise: newer data that cannot be used are named. A drill's backup and another installation are never the source.
#[test]
fn newer_data_are_named() {
    let old = data(1, &[1, 2, 3], 70);
    let mut newer = data(2, &[1, 2, 3], 79);
    newer.obstacle = Some("its node is off".into());
    let mut stranger = data(3, &[3], 500);
    stranger.summary.founded_wall_ms = 2;
    let copy = copy_of(&old);
    let all = [
        old,
        newer,
        stranger,
        backup("drill", 900, 900),
        backup("first", 5, 5),
    ];
    let plan = choose(&all, Some(&copy));
    assert_eq!((plan.majority, plan.source), (vec![], Some(0)));
    assert_eq!(plan.unused.len(), 3);
    assert_eq!(
        plan.unused[0],
        "member 2 has cluster first at revision 79, but its node is off"
    );
}
