//! What becomes of addresses that hosts on the link have which Berth does not know: with real servers, a real agent and real pods.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::agent::Agent;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::site::{Plan, ROUTED, Site};
use berth_proto::v1::{AddressState, GetVSwitchRequest, WhoHasRequest};
use berth_testkit::namespace::apart;

const DEADLINE_MS: u64 = 60_000;

fn address(last: u8) -> IpAddr {
    IpAddr::from([198, 51, 100, last])
}

/// One node, and a host on its link that has taken these addresses by itself.
fn site_with_strangers(taken: &[u8]) -> Site {
    let site = Site::new(Plan {
        routed: 1,
        ..Plan::default()
    });
    take(&site, taken);
    site
}

fn take(site: &Site, taken: &[u8]) {
    for last in taken {
        // The host answers ARP for it on its link. On that link itself, the audit would take the host for a container of the node.
        let own = format!("{}/32", address(*last));
        site.outside.ip(&["addr", "add", &own, "dev", "lo"]);
    }
}

fn foreign(site: &Site) -> Vec<String> {
    let request = GetVSwitchRequest {
        name: ROUTED.to_owned(),
        ..GetVSwitchRequest::default()
    };
    let vswitch = site
        .admin
        .call(async |admin| admin.get_vswitch(request).await);
    let strangers = vswitch.strangers.into_iter();
    strangers.map(|stranger| stranger.address).collect()
}

/// Promise: a pod gets an address that nobody on the link has, within its own ADD, although hosts that Berth does not know have the next five.
/// Those are foreign for everybody from then on: the next pod is not given them, and the history says who has them.
#[test]
fn what_strangers_have_is_found_once() {
    apart(|| {
        let site = site_with_strangers(&[2, 3, 4, 5, 6]);
        let given = site.add(0, &Pod::new("web-0"), DEADLINE_MS);
        assert_eq!(given, Ok(address(7)));
        let taken: Vec<String> = (2..=6).map(|last| address(last).to_string()).collect();
        assert_eq!(foreign(&site), taken);
        let before = site.admin.revision();
        let given = site.add(0, &Pod::new("web-1"), DEADLINE_MS);
        assert_eq!(given, Ok(address(8)));
        let since = site.admin.history_after(before);
        assert_eq!(
            since.len(),
            1,
            "one bind, nothing is tried again: {since:?}"
        );

        let history = site.admin.history_after(0);
        let found = history
            .iter()
            .find(|group| group.reason.contains("198.51.100.2"));
        let reason = &found.expect("an event").reason;
        assert!(
            reason.contains("on the local network of node worker-1"),
            "{reason}"
        );
        let asked = WhoHasRequest {
            address: address(2).to_string(),
            ..WhoHasRequest::default()
        };
        let who = site.admin.call(async |admin| admin.who_has(asked).await);
        assert_eq!(who.state(), AddressState::Foreign);
        assert!(reason.starts_with(&who.host), "{reason}, {}", who.host);
    });
}

/// Promise: a static pod waits for its own address, and is told who has it. The address stays its claim's, and is the pod's when that host
/// is silent.
#[test]
fn a_claims_address_stays_its_own() {
    apart(|| {
        let site = site_with_strangers(&[2]);
        site.admin.create_claim("db-0", ROUTED);
        let pod = Pod::new("db-0");
        let refused = site.add(0, &pod, DEADLINE_MS).expect_err("it is taken");
        assert!(refused.contains("198.51.100.2 is used by"), "{refused}");
        assert!(refused.contains("keeps this static address"), "{refused}");
        assert!(foreign(&site).is_empty());
        site.outside
            .ip(&["addr", "del", "198.51.100.2/32", "dev", "lo"]);
        let again = Pod::of("db-0", "db-0-again");
        assert_eq!(site.add(0, &again, DEADLINE_MS), Ok(address(2)));
    });
}

/// Promise (negative control): an agent that does not ask its link gives the pod an address that two have then.
#[test]
fn unasked_a_strangers_address_is_given() {
    apart(|| {
        let mut site = site_with_strangers(&[2]);
        let endpoints = site.cluster.endpoints().join(",");
        site.agents[0].stop();
        site.agents[0] = Agent::start("worker-1", &endpoints, &["--probe-ms", "0"]);
        let given = site.add(0, &Pod::new("web-0"), DEADLINE_MS);
        assert_eq!(given, Ok(address(2)));
    });
}

/// Promise: no pod gets a warm address that a host on the link has, although the agent asks about them ahead of need. Negative control: an agent that does
/// not ask gives the next one.
#[test]
fn a_strangers_warm_address_is_found() {
    apart(|| {
        let mut site = Site::new(Plan {
            routed: 1,
            warm: 4,
            ..Plan::default()
        });
        take(&site, &[2, 3]);
        let endpoints = site.cluster.endpoints().join(",");
        for (options, asked, pod, gets_theirs) in [
            (
                ["--log-filter", "berth_agent=debug"],
                "probed the warm addresses",
                "web-0",
                false,
            ),
            (["--probe-ms", "0"], "the session is open", "web-1", true),
        ] {
            site.agents[0].stop();
            site.agents[0] = Agent::start("worker-1", &endpoints, &options);
            until("the agent has warm addresses", || {
                site.agents[0].log().contains(asked) && site.agents[0].lent(ROUTED) > 2
            });
            let given = site.add(0, &Pod::new(pod), DEADLINE_MS).expect("one");
            let is_theirs = [address(2), address(3)].contains(&given);
            assert_eq!(is_theirs, gets_theirs, "{pod} has {given}");
        }
    });
}

/// Promise: a router that answers for everybody, the node itself included, has none of the addresses, and takes none from the pods.
#[test]
fn who_answers_for_everybody_is_no_stranger() {
    apart(|| {
        let site = site_with_strangers(&[2]);
        let nodes_own = "198.51.100.1/32";
        site.outside.ip(&["addr", "add", nodes_own, "dev", "eth0"]);
        let given = site.add(0, &Pod::new("web-0"), DEADLINE_MS);
        assert_eq!(given, Ok(address(2)));
    });
}
