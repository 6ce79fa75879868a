use crate::apply::testing::jobs::*;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::*;
use crate::version::{LIFE_CYCLE, OWNERS};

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

/// Promise: from cluster version 9 on, a detached ENI takes nine claims beside its primary address, which no claim can then have.
#[test]
fn a_detached_eni_takes_what_the_cloud_allows() {
    let mut cloud = Cloudy::new();
    cloud.world.raise(LIFE_CYCLE);
    cloud.node = NO_NODE;
    let early = cloud.refused(cloud.create(&[PRIMARY])).to_string();
    assert!(early.contains("cluster version 9"), "{early}");
    cloud.world.raise(OWNERS);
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
    cloud.world.raise(OWNERS);
    let eni = detached(&mut cloud);
    let addresses = vec![ip("10.1.0.11")];
    let free = cloud.refused(Plan::Assign { eni, addresses });
    assert!(matches!(free, Refusal::Invalid { .. }), "{free}");
    let of_primary = claim(&mut cloud, PRIMARY);
    cloud.world.done(of_primary);
    let other = parking(&mut cloud, eni, "10.1.0.11");
    assert!(matches!(cloud.refused(other), Refusal::Invalid { .. }));
}
