//! Packets between the simulator's machines.

use berth_cloud_sim::http::Server;
use berth_cloud_sim::links::{self, Links};
use berth_cloud_sim::{Setup, Simulator};
use berth_testkit_core::socket::retry_if_interrupted;
use serde_json::json;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

const DATABASE: [&str; 2] = ["10.1.0.1", "2408:4005:300:1:fe00:0:a01:1"];
const OPEN_PORT: u16 = 5432;
const OTHER_PORT: u16 = 5433;

fn account() -> Setup {
    let machine = |name: &str, vswitch: &str| json!({"id": format!("i-{name}"), "instance_type": "ecs.g7.xlarge", "vswitch": vswitch, "security_group": format!("sg-{name}")});
    let instances = json!([
        machine("db", "vsw-i"),
        machine("client", "vsw-i"),
        machine("stranger", "vsw-i"),
        machine("office", "vsw-j"),
    ]);
    let rules = json!([
        {"group": "sg-db", "source": {"group": "sg-client"}},
        {"group": "sg-db", "source": {"group": "sg-empty"}},
        {"group": "sg-db", "source": {"cidr": "10.2.0.0/20"}, "port": OPEN_PORT},
        {"group": "sg-db", "source": {"cidr": "2408:4005:300:2::/64"}, "port": OPEN_PORT},
    ]);
    Setup {
        addresses_in_order: true,
        instances: serde_json::from_value(instances).expect("instances"),
        inbound_rules: serde_json::from_value(rules).expect("rules"),
        ..Setup::built_in()
    }
}

/// For both families.
fn socket(links: &Links, host: &str, port: u16) -> UdpSocket {
    let namespace = links.namespace(host);
    let inside = std::thread::spawn(move || {
        links::enter(&namespace)?;
        UdpSocket::bind(("::", port))
    });
    let socket = inside.join().expect("no panic").expect("a socket");
    socket
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("a limit");
    socket
}

/// Promise: a group admits the groups, CIDRs and ports of its rules in both families, replies pass, and nothing else does.
/// Addresses come in order if the setup says so.
#[test]
#[ignore = "needs root"]
fn a_group_admits_only_what_its_rules_name() {
    let cloud = Server::new(Simulator::new(account(), 1));
    let links = Links::plug(&cloud, &format!("berth-{}-groups", std::process::id())).unwrap();
    let [open, other] = [OPEN_PORT, OTHER_PORT].map(|port| socket(&links, "i-db", port));
    for address in DATABASE {
        let address: IpAddr = address.parse().unwrap();
        let [client, stranger, office] =
            ["i-client", "i-stranger", "i-office"].map(|host| socket(&links, host, 0));
        let mut byte = [0];
        // A packet that should have been dropped would be read in place of the one behind it.
        for (refused, admitted, server) in [
            (&stranger, &office, &open),
            (&office, &client, &other),
            (&stranger, &client, &open),
        ] {
            let port = server.local_addr().unwrap().port();
            refused.send_to(b"-", (address, port)).unwrap();
            admitted.send_to(b"+", (address, port)).unwrap();
            let (_, caller) = retry_if_interrupted(|| server.recv_from(&mut byte)).unwrap();
            assert_eq!(&byte, b"+", "to {address} {port}");
            socket(&links, "i-db", 0).send_to(b"-", caller).unwrap();
            server.send_to(b"+", caller).unwrap();
            retry_if_interrupted(|| admitted.recv(&mut byte)).unwrap();
            assert_eq!(&byte, b"+", "from {address} {port}");
        }
    }
}

/// Promise: an advanced group admits neither its members nor another group, but a CIDR.
#[test]
#[ignore = "needs root"]
fn an_advanced_group_admits_only_cidrs() {
    let mut setup = account();
    setup.advanced_groups.insert("sg-db".into());
    setup.instances[2].security_group = "sg-db".into();
    let cloud = Server::new(Simulator::new(setup, 1));
    let links = Links::plug(&cloud, &format!("berth-{}-advanced", std::process::id())).unwrap();
    let server = socket(&links, "i-db", OPEN_PORT);
    for (host, byte) in [("i-stranger", b"m"), ("i-client", b"g"), ("i-office", b"+")] {
        socket(&links, host, 0)
            .send_to(byte, (DATABASE[0], OPEN_PORT))
            .unwrap();
    }
    let mut byte = [0];
    retry_if_interrupted(|| server.recv(&mut byte)).unwrap();
    assert_eq!(&byte, b"+");
}
