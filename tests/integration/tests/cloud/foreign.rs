//! vSwitches whose first addresses are somebody else's.

use crate::drift::eni_of;
use crate::periods::NO_ROUNDS;
use crate::statics::{Life, claim};
use crate::world::{World, region};
use berth_cloud_sim::setup::{Reservation, ResourceGroup, Setup};
use berth_proto::v1;
use std::net::Ipv4Addr;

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

/// Promise: a new claim gets no address of a prefix or a reservation, in either family. A policy that may not list reservations
/// still avoids the prefixes.
#[tokio::test(flavor = "multi_thread")]
async fn prefixes_and_reservations_count_as_taken() {
    for (denied, expected) in [
        ("", ["10.1.1.0", "2408:4005:300:1:2::"]),
        (
            "ListVSwitchCidrReservations",
            ["10.1.0.16", "2408:4005:300:1:1::"],
        ),
    ] {
        let mut setup = account();
        setup.faults.denied.insert(denied.into());
        for cidr in ["10.1.0.0/24", "2408:4005:300:1:1::/80"] {
            setup.reservations.push(Reservation {
                vswitch: "vsw-i".into(),
                cidr: cidr.parse().expect("a CIDR"),
            });
        }
        let world = World::start_with(setup, 1, NO_ROUNDS).await;
        let holder = world.stranger(
            "CreateNetworkInterface",
            &[
                ("VSwitchId", "vsw-i"),
                ("SecurityGroupId", "sg-machines"),
                ("PrimaryIpAddress", "10.1.9.9"),
            ],
        );
        let holder = holder["NetworkInterfaceId"].as_str().expect("an id");
        let prefixes =
            ["10.1.0.0/28", "2408:4005:300:1::/80"].map(|text| text.parse().expect("a CIDR"));
        world
            .cloud
            .with(|cloud| cloud.set_prefixes(holder, prefixes.into()));
        world
            .vswitch("pods", "10.1.0.0/20", "2408:4005:300:1::/64", "vsw-i")
            .await;
        let created = world
            .client
            .create_claim(claim("db-0", ""))
            .await
            .expect("created");
        assert_eq!(created.addresses, expected);
    }
}

/// Promise: when its pod has gone, an address with an EIP goes to no other pod, and is a finding. Control: it is used again once the
/// EIP is unbound.
#[tokio::test(flavor = "multi_thread")]
async fn an_address_with_an_eip_is_withheld() {
    let world = World::start_with(account(), 1, "audit=500").await;
    let vswitch = v1::CreateVSwitchRequest {
        name: "pods".into(),
        cloud_id: "vsw-i".into(),
        cooling_ms: 1,
        ..Default::default()
    };
    world.client.create_vswitch(vswitch).await.expect("created");
    world
        .client
        .set_node_pool(World::pool(&["pods"], "shared"))
        .await
        .expect("set");
    world.node(1, TYPE).await;
    let start = async |pod: &str| Life::first(pod, 1).begin(&world.client).await;
    let is_found_on = async |kind: &str| {
        let listed = world
            .client
            .list_warnings(Default::default())
            .await
            .expect("listed");
        let found = listed
            .warnings
            .into_iter()
            .chain(listed.notes)
            .find(|one| one.reason == "AddressHasEip");
        found.map(|one| one.kind).unwrap_or_default() == kind
    };
    let first = start("public").await;
    let eni = eni_of(&world, &first);
    let eip = (eni.primary, Ipv4Addr::new(192, 0, 2, 7));
    world.cloud.with(|cloud| cloud.set_eips(&eni.id, &[eip]));
    world
        .until("the pod has a note", async || is_found_on("Pod").await)
        .await;
    Life::first("public", 1).end(&world.client).await;
    world
        .until("it is a warning", async || is_found_on("Cluster").await)
        .await;
    for pod in ["a", "b", "c"] {
        assert_ne!(
            start(pod).await.addresses[0].address,
            first.addresses[0].address
        );
    }
    world.cloud.with(|cloud| cloud.set_eips(&eni.id, &[]));
    world
        .until("the finding has gone", async || is_found_on("").await)
        .await;
    let mut later = Vec::new();
    for number in 0..10 {
        later.push(
            start(&format!("later-{number}"))
                .await
                .addresses
                .remove(0)
                .address,
        );
    }
    assert!(later.contains(&first.addresses[0].address), "{later:?}");
}
