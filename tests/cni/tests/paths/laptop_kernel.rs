//! Imitates the kernels of laptops by unloading modules of Debian's kernel. These steps run in the
//! virtual machine of `debian_kernel`.

use berth_cni_tests::admin::until;
use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::kubernetes::{Kubernetes, app, only, policy};
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::{Underlay, sysctl};
use berth_cni_tests::paths::packets::{PORT, arrives, talk};
use berth_cni_tests::paths::{World, addresses};
use berth_cni_tests::virtual_machine::{load, withhold};
use serde_json::Value;

use crate::bad_input::assert_refused;
use crate::faults::is_reported;
use crate::policy::reports::until_listed;
use crate::policy::until_cut_off;
use crate::sources::add_address;
use crate::{cleanup, fast_path, overlay, service_table};

/// Docker Desktop's kernel lacks this module, but has `nft_fib_ipv4` and `nft_fib_ipv6`.
const INET_FIB: &str = "nft_fib_inet";

/// Promise: the ADD and `check` name each missing part of nftables, and `check` names VXLAN's
/// module. Without `fib` in the family `inet`, pods start, forged sources are dropped, and policies
/// hold and are counted. The tables are repaired, and return to `inet` once the kernel allows it.
pub fn pods_start_without_inet_fib() {
    let missing = [
        "nft_ct",
        "nft_chain_nat",
        "nft_nat",
        "nft_masq",
        "nft_fib_ipv4",
        "nft_fib_ipv6",
    ];
    withhold(&[INET_FIB]);
    withhold(&missing);
    let mut world = World::overlay(1, Underlay::Ipv4, &["--network-policy=enforce"]);
    world.nodes[0].pretend_kube_proxy();
    let kubernetes = Kubernetes::start(&world, vec![policy("db", "db", only([app("web")]), None)]);
    let node = &world.nodes[0];
    let remedy = format!("`modprobe -a {}`", missing.join(" "));
    let words = ["CONFIG_NFT_MASQ", "CONFIG_NFT_FIB_IPV6", &remedy];
    let early = Pod::new("early");
    assert_refused(
        node.cni(&Value::Null, |network| network.add(&early)),
        7,
        &words,
    );
    let is_named = || is_reported(&world, &[&["a pod cannot start"], &words[..]].concat());
    until("check names the options", is_named);
    load(&missing);

    let [web, other, db] = ["web", "other", "db"].map(|name| kubernetes.run(&world, 0, name, name));
    until("check no longer names them", || !is_named());
    until("check names the missing tunnel", || {
        is_reported(&world, &["node-1", "modprobe vxlan"])
    });
    assert_eq!(node.table_families("berth-sources"), ["ip", "ip6"]);
    for (family, outside) in addresses(&world.outside).into_iter().enumerate() {
        let source = talk(&web, &world.outside, (outside, PORT));
        assert_eq!(source, addresses(&node.namespace)[family], "masquerading");
        talk(&web, &db, (db.addresses[family], PORT));
    }
    until_cut_off(&other, &db);
    until_listed(&kubernetes, &other, &db, false);

    // A strict `rp_filter` would drop the IPv4 packets without Berth's table.
    sysctl(&node.namespace, "ipv4/conf/all/rp_filter=2");
    db.addresses
        .iter()
        .for_each(|own| add_address(&other, *own));
    assert_eq!(forged_packets_arrive(&other, &db, &web), [false; 2]);
    node.nft("flush table ip6 berth-sources");
    until("the table is repaired", || {
        node.nft("list table ip6 berth-sources").contains("drop")
    });
    let node = &mut world.nodes[0];
    node.agent.kill();
    node.nft("flush table ip berth-sources; flush table ip6 berth-sources");
    // The guard of `db` would drop the forged IPv4 packets too.
    node.lift_guards();
    assert_eq!(
        forged_packets_arrive(&other, &db, &web),
        [true; 2],
        "the control"
    );

    load(&[INET_FIB]);
    node.restart_agent();
    until("no table is split", || {
        let tables = node.nft("list tables");
        !tables.contains("ip berth") && !tables.contains("ip6 berth")
    });
    assert_eq!(node.table_families("berth-sources"), ["inet"]);
}

/// Promise: without `fib` in the family `inet`, every path between nodes works in both data paths,
/// the table for Services works, and the clean-up removes the split tables.
pub fn every_path_works_without_inet_fib() {
    withhold(&[INET_FIB]);
    let mut world = World::overlay(3, Underlay::Ipv4, &[]);
    overlay::every_path_works(&world);
    let node = &mut world.nodes[0];
    assert_eq!(node.table_families("berth-sources"), ["ip", "ip6"]);
    node.nft("delete table inet services");
    node.agent.stop();
    assert!(cleanup::succeeds(cleanup::spawn(node, &[])));
    assert_eq!(cleanup::leftovers(node), [""; 0]);
    drop(world);
    fast_path::hard_packets_arrive(World::overlay(2, Underlay::Ipv4, &[]));
    service_table::kernels::the_table_translates(&World::routed(1));
    load(&[INET_FIB]);
}

/// Returns, for each IP family, whether `receiver` gets a packet that `sender` sends from the
/// address of `victim`.
fn forged_packets_arrive(sender: &Running, victim: &Running, receiver: &Running) -> [bool; 2] {
    [0, 1].map(|at| {
        arrives(
            sender,
            victim.addresses[at],
            receiver,
            receiver.addresses[at],
        )
    })
}
