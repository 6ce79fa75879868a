//! Old rules for cloud jobs, followed through to each job's end.

use super::*;
use crate::apply::testing::jobs::{add_elsewhere, add_static};
use crate::outcome::Refusal;

/// Promise: before cluster version 10, a dead node's ENIs are deleted with it. Their addresses
/// become free after the ENIs are gone and the cooling period has passed.
#[test]
fn a_dead_node_leaves_nothing() {
    let mut cloud = Cloudy::at(V9);
    let eni = cloud.in_use(&["10.1.0.5", "10.1.0.6"]);
    cloud.bind("a", "10.1.0.5");
    let planned = cloud.begin(cloud.create(&["10.1.0.7"]));
    cloud.world.done(Command::RemoveNode(RemoveNode {
        node: cloud.node,
        confirmed_dead: true,
    }));
    for at in ["10.1.0.5", "10.1.0.6", "10.1.0.7"] {
        assert_eq!(cloud.world.ledger.phase(ip(at)), Phase::Releasing, "{at}");
    }
    // The planned one was made after all.
    let made = Report::Created {
        eni: name("eni-2", EniId::new),
        mac: name("00:16:3e:00:00:02", MacAddress::new),
        addresses: vec![ip("10.1.0.7")],
    };
    cloud.through(planned, [made]);
    assert_eq!(cloud.job(planned).step, Step::Delete);
    cloud.through(planned, [Report::Deleted]);
    let other = cloud
        .world
        .ledger
        .jobs()
        .next()
        .expect("the other ENI's")
        .clone();
    assert_eq!(
        (other.eni, other.step, other.work),
        (eni, Step::Detach, Work::DeleteEni)
    );
    cloud.through(
        other.id,
        [Report::Accepted, Report::Detached, Report::Deleted],
    );
    for at in ["10.1.0.5", "10.1.0.6", "10.1.0.7"] {
        assert_eq!(cloud.world.ledger.phase(ip(at)), Phase::Cooling, "{at}");
    }
    assert_eq!(cloud.world.ledger.enis().count(), 0);
}

/// Promise: before cluster version 11, a pod gets no address elsewhere until the job has taken its
/// old one off the ENI.
#[test]
fn an_older_cluster_waits_for_the_job() {
    let mut cloud = Cloudy::at(V10);
    cloud.in_use(&["10.1.0.5", "10.1.0.6"]);
    let held = cloud.world.bind(add_static(&cloud));
    let (claim, generation) = (held.claim.expect("static"), held.generation);
    let job = cloud.begin(Plan::TakeOver { claim, generation });
    let elsewhere = add_elsewhere(&cloud, claim);
    let refusal = cloud.world.refused(Command::Bind(elsewhere.clone()));
    assert!(matches!(refusal, Refusal::HeldByLiveHolder { .. }));
    cloud.through(job, [Report::Accepted, Report::Unassigned]);
    assert_eq!(cloud.world.bind(elsewhere).claim, Some(claim));
}
