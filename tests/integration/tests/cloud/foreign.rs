//! vSwitches whose first addresses are somebody else's.

use crate::periods::NO_ROUNDS;
use crate::statics::claim;
use crate::world::{World, region};
use berth_cloud_sim::setup::{ResourceGroup, Setup};

const TYPE: &str = "ecs.g7.4xlarge";
/// With ten addresses each: more than one command of the ledger notes.
const FOREIGN_ENIS: u64 = 60;

fn account() -> Setup {
    let mut setup = region(1, TYPE);
    setup.addresses_in_order = true;
    setup.times.attach_ms = 0;
    setup
}

fn crowd(world: &World) {
    for _ in 0..FOREIGN_ENIS {
        world.stranger(
            "CreateNetworkInterface",
            &[
                ("VSwitchId", "vsw-i"),
                ("SecurityGroupId", "sg-machines"),
                ("SecondaryPrivateIpAddressCount", "9"),
            ],
        );
    }
}

/// Starts a pod, and counts Berth's calls to create its ENI.
async fn creates_for_a_pod(world: &World) -> u64 {
    world.come([(1, "web".to_owned())]).await;
    world.agree().await;
    world.calls()["CreateNetworkInterface"] - FOREIGN_ENIS
}

/// Promise: the first claim in a new vSwitch gets an address that nobody has, although no pool names the vSwitch.
#[tokio::test(flavor = "multi_thread")]
async fn a_claim_waits_for_the_survey() {
    let world = World::start_with(account(), 1, NO_ROUNDS).await;
    crowd(&world);
    world
        .cloud
        .with(|cloud| cloud.setup().faults.answer_delay_ms = 200);
    world.vswitch("pods", "10.1.0.0/20", "", "vsw-i").await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("created");
    // An address that the claim had taken would not be counted.
    assert_eq!(world.counts().await.foreign, "600");
}

/// Promise: others who came after the survey cost one refused call, however many addresses they have.
#[tokio::test(flavor = "multi_thread")]
async fn one_refusal_shows_all_foreign_addresses() {
    let world = World::start_with(account(), 1, NO_ROUNDS).await;
    world.furnish(1, TYPE, "shared").await;
    world.until_quiet().await;
    crowd(&world);
    assert!(creates_for_a_pod(&world).await <= 2);
    assert_eq!(world.counts().await.foreign, "600");
}

/// Promise: a key that is limited to a resource group serves pods, also behind a block of addresses whose holders it cannot see.
#[tokio::test(flavor = "multi_thread")]
async fn a_limited_key_passes_hidden_addresses() {
    let mut shop = ResourceGroup {
        resources: ["i-1", "vsw-i", "sg-built-in"].map(String::from).into(),
        ..ResourceGroup::default()
    };
    let mut setup = account();
    setup.resource_groups.insert("rg-shop".into(), shop.clone());
    let world = World::start_with(setup, 1, NO_ROUNDS).await;
    crowd(&world);
    shop.keys.insert("sim-key".into());
    world
        .cloud
        .with(|cloud| cloud.setup().resource_groups.insert("rg-shop".into(), shop));
    world.furnish(1, TYPE, "shared").await;
    assert_eq!(creates_for_a_pod(&world).await, 2);
    assert_eq!(world.counts().await.foreign, "0");
}
