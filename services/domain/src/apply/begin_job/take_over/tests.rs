use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;
use crate::version::V10;

/// Returns the ADD that creates the claim of pod-a, with an address of `eni-1`.
fn add_static(cloud: &Cloudy) -> Bind {
    let mut bind = cloud.world.add("a", "10.1.0.6");
    bind.node = cloud.node;
    bind.vswitch = cloud.vswitch;
    bind.eni = Some(name("eni-1", EniId::new));
    bind.claim = BindClaim::New {
        name: claim_name("pod-a"),
        policy: Policy::Never,
    };
    bind
}

/// Returns the ADD of pod-a's successor, which asks for an address in another vSwitch.
fn add_elsewhere(cloud: &Cloudy, claim: ClaimId) -> Bind {
    let mut elsewhere = cloud.world.add("b", "10.0.0.9");
    elsewhere.pod.name = name("pod-a", PodName::new);
    elsewhere.claim = BindClaim::Elsewhere(claim);
    elsewhere
}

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
