use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;

const PRIMARY: &str = "10.1.0.99";

fn claim(cloud: &mut Cloudy, address: &str) -> Command {
    Command::CreateClaim(CreateClaim {
        name: claim_name(&format!("pod-{address}")),
        vswitch: cloud.vswitch,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}

/// Creates a claim, and returns the plan that parks it.
fn parking(cloud: &mut Cloudy, eni: EniNumber, address: &str) -> Plan {
    let command = claim(cloud, address);
    cloud.world.done(command);
    let addresses = vec![ip(address)];
    Plan::Assign { eni, addresses }
}

fn detached(cloud: &mut Cloudy) -> EniNumber {
    cloud.node = NO_NODE;
    let job = cloud.begin(cloud.create(&[PRIMARY]));
    let eni = cloud.job(job).eni;
    cloud.through(job, [Cloudy::created(&[PRIMARY])]);
    eni
}

/// Promise: a detached ENI can hold the addresses of nine claims, in addition to its primary
/// address. The primary address is never given to a claim.
#[test]
fn a_detached_eni_takes_what_the_cloud_allows() {
    let mut cloud = Cloudy::new();
    cloud.node = NO_NODE;
    let eni = detached(&mut cloud);
    for host in 11..20 {
        let address = format!("10.1.0.{host}");
        let plan = parking(&mut cloud, eni, &address);
        let job = cloud.begin(plan);
        let addresses = vec![ip(&address)];
        cloud.through(job, [Report::Assigned { addresses }]);
        let state = cloud.world.state(&address);
        assert!(matches!(
            state,
            Some(AddressState::Held { on: Some(_), .. })
        ));
    }
    let tenth = parking(&mut cloud, eni, "10.1.0.20");
    assert!(matches!(cloud.refused(tenth), Refusal::EniFull { .. }));
    let of_primary = claim(&mut cloud, PRIMARY);
    let refusal = cloud.world.refused(of_primary);
    assert!(matches!(refusal, Refusal::AddressInUse { .. }), "{refusal}");
}

/// Promise: nothing is parked beside a claim's primary address, and no free address is parked.
#[test]
fn a_claims_own_eni_stays_its_own() {
    let mut cloud = Cloudy::new();
    let eni = detached(&mut cloud);
    let addresses = vec![ip("10.1.0.11")];
    let free = cloud.refused(Plan::Assign { eni, addresses });
    assert!(matches!(free, Refusal::Invalid { .. }), "{free}");
    let of_primary = claim(&mut cloud, PRIMARY);
    cloud.world.done(of_primary);
    let other = parking(&mut cloud, eni, "10.1.0.11");
    assert!(matches!(cloud.refused(other), Refusal::Invalid { .. }));
}

/// Promise: a deletion ends a job that only waits out its doubt. The control: it waits for one whose call is under way.
#[test]
fn a_deletion_ends_a_doubt() {
    let mut cloud = Cloudy::new();
    let eni = detached(&mut cloud);
    let plan = parking(&mut cloud, eni, "10.1.0.11");
    let job = cloud.begin(plan);
    let delete = Plan::DeleteEni {
        eni,
        trunk_too: false,
    };
    cloud.refused(delete.clone());
    cloud.through(job, [Report::Unknown]);
    let deletion = cloud.begin(delete);
    cloud.through(deletion, [Report::Deleted]);
    assert_eq!(cloud.world.ledger.jobs().count(), 0);
    assert!(matches!(
        cloud.world.state("10.1.0.11"),
        Some(AddressState::Held { on: None, .. })
    ));
}

/// Promise: one job assigns several claims. If the cloud does only a part, each claim is on the ENI with both its addresses, or with none.
#[test]
fn claims_stay_whole_in_a_shared_job() {
    let mut cloud = Cloudy::dual_stack();
    let eni = detached(&mut cloud);
    let pairs =
        [11, 12, 13].map(|host| vec![ip(&format!("10.1.0.{host}")), ip(&format!("fd01::{host}"))]);
    for pair in &pairs {
        let Command::CreateClaim(mut create) = claim(&mut cloud, &pair[0].to_string()) else {
            unreachable!()
        };
        create.addresses.clone_from(pair);
        cloud.world.done(Command::CreateClaim(create));
    }
    cloud.refused(Plan::Assign {
        eni,
        addresses: vec![pairs[0][0], pairs[1][1]],
    });
    let job = cloud.begin(Plan::Assign {
        eni,
        addresses: pairs.concat(),
    });
    let assigned = |addresses| Report::Assigned { addresses };
    cloud.through(
        job,
        [
            assigned(vec![pairs[1][0], pairs[2][0]]),
            assigned(vec![pairs[2][1]]),
            Report::Unassigned,
        ],
    );
    let ledger = &cloud.world.ledger;
    assert_eq!(
        ledger.addresses_on(ledger.eni(eni).expect("kept")),
        [pairs[2][0], ip(PRIMARY), pairs[2][1]]
    );
}
