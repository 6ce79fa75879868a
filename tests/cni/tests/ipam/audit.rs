//! The audit with real servers, agents and pods, some of which have their addresses from `host-local`.

use std::net::IpAddr;
use std::time::Duration;

use berth_cni_tests::admin::{until, until_within};
use berth_cni_tests::agent::Agent;
use berth_cni_tests::berthctl::{self, findings};
use berth_cni_tests::chain::{Network, Pod, addresses_in, on_a_node};
use berth_cni_tests::site::{Plan, ROUTED, Site};
use berth_proto::v1::{AddressState, WhoHasRequest};
use berth_testkit::namespace::apart;
use serde_json::json;

const DEADLINE_MS: u64 = 60_000;
const FOUND_WITHIN: Duration = Duration::from_secs(180);

fn address(last: u8) -> IpAddr {
    IpAddr::from([198, 51, 100, last])
}

/// One node whose agent does not ask its link, so that only the audit can find an address' user.
fn site(warm: u32) -> Site {
    let mut site = Site::new(Plan {
        routed: 1,
        warm,
        ..Plan::default()
    });
    site.agents[0].stop();
    site.agents[0] = Agent::start(
        "worker-1",
        &site.cluster.endpoints().join(","),
        &["--probe-ms", "0"],
    );
    site
}

fn host_local(site: &Site) -> Network<'_> {
    let mut network = site.network(0, DEADLINE_MS);
    network.config()["ipam"] = json!({"type": "host-local", "subnet": "198.51.100.0/24", "dataDir": site.plugins.path().join("leases")});
    network
}

fn state(site: &Site, address: IpAddr) -> AddressState {
    let asked = WhoHasRequest {
        address: address.to_string(),
        ..WhoHasRequest::default()
    };
    site.admin
        .call(async |admin| admin.who_has(asked).await)
        .state()
}

/// Promise: after a switch from host-local no pod gets a running pod's address, even if the agent had it ready. It can be imported, and is
/// free again when its pod has ended.
#[test]
fn host_locals_pods_keep_their_addresses() {
    apart(|| {
        let site = site(2);
        until("the agent has the first addresses", || {
            site.agents[0].lent(ROUTED) == 2
        });
        let (mut network, old) = (
            host_local(&site),
            ["ends", "stays", "also-stays"].map(Pod::new),
        );
        let taken = old
            .each_ref()
            .map(|pod| site.add_to(&network, 0, pod).expect("an address"));
        assert_eq!(taken, [2, 3, 4].map(address));
        let new = ["web-0", "web-1", "web-2"].map(Pod::new);
        for pod in &new {
            let given = site.add(0, pod, DEADLINE_MS).expect("an address");
            assert!(!taken.contains(&given), "{given}");
        }
        until_within(FOUND_WITHIN, "all are withheld", || {
            taken
                .iter()
                .all(|at| state(&site, *at) == AddressState::Foreign)
        });
        assert_eq!(network.del(&old[0], &old[0].namespace.path(), None).exit, 0);
        until("the first is free", || {
            state(&site, taken[0]) == AddressState::Free
        });
        let leases = site
            .plugins
            .path()
            .join("leases")
            .join(network.config()["name"].as_str().expect("a name"));
        berthctl::run(
            &site.cluster.endpoints(),
            &format!("import host-local --node worker-1 {}", leases.display()),
        );
        assert_eq!(state(&site, taken[1]), AddressState::Bound);
    });
}

/// Promise: two pods with one address fail the check until one is deleted. Meanwhile the ledger does not change, and the pod with an address
/// of its own is not named, although a bridge inside it has the same one (the control).
#[test]
fn two_users_fail_the_check() {
    apart(|| {
        let (site, [web, sound, second]) = (site(0), ["web", "sound", "second"].map(Pod::new));
        assert_eq!(
            [&web, &sound].map(|pod| site.add(0, pod, DEADLINE_MS)),
            [Ok(address(2)), Ok(address(3))]
        );
        for command in [
            "link add br-1 up type bridge",
            "addr add 198.51.100.2/32 dev br-1",
        ] {
            sound.namespace.ip(&Vec::from_iter(command.split(' ')));
        }
        let (network, revision) = (host_local(&site), site.admin.revision());
        assert_eq!(site.add_to(&network, 0, &second), Ok(address(2)));
        let found = || findings(&site.cluster.endpoints());
        until_within(FOUND_WITHIN, "the check fails", || !found().is_empty());
        assert!(
            matches!(&found()[..], [one] if one.starts_with("198.51.100.2 is in use twice") && one.contains("/web ") && !one.contains("/sound ")),
            "{:?}",
            found()
        );
        assert_eq!(network.del(&second, &second.namespace.path(), None).exit, 0);
        until("the check passes", || found().is_empty());
        assert_eq!(site.admin.revision(), revision);
    });
}

/// Promise: without an agent, host-local's files keep their addresses from Berth's pods. After its DEL an address goes out (the control).
#[test]
fn without_an_agent_host_locals_files_count() {
    on_a_node("10.74.0.0/29", "10.74.0.1", |node| {
        std::fs::create_dir_all("/var/lib/cni/networks").expect("a folder");
        let leases = tempfile::Builder::new()
            .prefix("berth-test")
            .tempdir_in("/var/lib/cni/networks")
            .expect("a folder");
        let mut network = node.network("bridge");
        network.config()["name"] = json!(leases.path().file_name().and_then(|name| name.to_str()));
        network.config()["ipam"] = json!({"type": "host-local", "subnet": "10.74.0.0/29"});
        let add = |network: &Network<'_>, pod: &Pod| {
            addresses_in(&network.add(pod).json.expect("a result")).remove(0)
        };
        let old = node.pod("old");
        let taken = add(&network, &old);
        network.config()["ipam"] = node.ipam();
        let new = ["a", "b", "c", "d"].map(|name| node.pod(name));
        new.iter()
            .for_each(|pod| assert_ne!(add(&network, pod), taken));
        assert_eq!(network.del(&old, &old.namespace.path(), None).exit, 0);
        assert_eq!(add(&network, &node.pod("last")), taken);
    });
}
