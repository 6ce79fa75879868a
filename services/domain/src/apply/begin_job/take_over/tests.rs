use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;

/// Promise: a job takes a claim's address from a pod only if it names that pod's generation. The
/// sandbox ends at once, and its late ADD is refused. The claim gets the address back only after
/// the cloud has removed it from the old ENI.
#[test]
fn a_deleted_pod_loses_its_address() {
    let mut cloud = Cloudy::new();
    cloud.in_use(&["10.1.0.5", "10.1.0.6"]);
    let bind = add_static(&cloud);
    let held = cloud.world.bind(bind.clone());
    let claim = held.claim.expect("static");
    let stale = Plan::TakeOver {
        claim,
        generation: Generation(1),
    };
    let address = ip("10.1.0.6");
    assert_eq!(cloud.refused(stale), Refusal::Taken { address });
    let generation = held.generation;
    let job = cloud.begin(Plan::TakeOver { claim, generation });
    assert_eq!(cloud.world.ledger.allocation(&held.key), None);
    cloud.world.refused(Command::Bind(bind));
    let node = Some(cloud.node);
    assert_eq!(
        cloud.world.state("10.1.0.6"),
        Some(AddressState::Releasing { node, job })
    );

    cloud.through(job, [Report::Accepted, Report::Unassigned]);
    assert_eq!(
        cloud.world.state("10.1.0.6"),
        Some(AddressState::Held { claim, on: None })
    );
}

/// Promise: from cluster version 11 on, a pod gets a new address elsewhere while a job has its old one. That stays the job's, and the
/// claim still counts as made by an ADD. The test below is the control.
#[test]
fn a_new_address_does_not_wait_for_the_job() {
    let mut cloud = Cloudy::new();
    cloud.in_use(&["10.1.0.5", "10.1.0.6"]);
    let bind = add_static(&cloud);
    let held = cloud.world.bind(bind);
    let claim = held.claim.expect("static");
    let made_ms = cloud
        .world
        .ledger
        .claim(claim)
        .expect("made")
        .first_add_wall_ms;
    let generation = held.generation;
    let job = cloud.begin(Plan::TakeOver { claim, generation });

    let elsewhere = add_elsewhere(&cloud, claim);
    cloud.world.bind(elsewhere);
    assert_eq!(cloud.world.ledger.phase(ip("10.1.0.6")), Phase::Releasing);
    cloud.through(job, [Report::Accepted, Report::Unassigned]);
    let row = cloud.world.ledger.claim(claim).expect("kept");
    assert_eq!(row.addresses, [ip("10.0.0.9")]);
    assert_eq!((row.is_explicit, row.first_add_wall_ms), (false, made_ms));
}
