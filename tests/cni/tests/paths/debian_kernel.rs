//! What needs Debian's kernel. It is one test, because each test would boot a machine.

use berth_cni_tests::paths::World;
use berth_cni_tests::paths::kube_proxy::ProxyMode;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::virtual_machine;
use berth_testkit::repetitions;

use crate::{fast_path, laptop_kernel, overlay, policy, service_table, services, stacked};

/// The machine does not inherit the environment. It learns of the long run by this filter, which matches no test.
const LONG_RUN: &str = "long-run";

/// Promise: missing modules are named, and pods start without `nft_fib_inet`. Once the modules are
/// loaded, trunk members, ipvlan, IPVS and SCTP work. Linux 6.1 accepts the eBPF programs and
/// the table for Services, and both translate there too. The long run adds the overlay under IPVS,
/// Services on trunks and ipvlan, and the fast path.
#[test]
fn its_modules_and_its_verifier() {
    if !virtual_machine::is_inside() {
        return boot();
    }
    let repeats_other_tests = std::env::args().any(|word| word == LONG_RUN);
    println!("A laptop's kernel");
    laptop_kernel::pods_start_without_inet_fib();
    // A module stays loaded, so each step that misses one comes before its users.
    stacked::trunk_and_ipvlan(repeats_other_tests);
    println!("Services in eBPF and in nftables");
    virtual_machine::load(&service_table::kernels::MODULES);
    service_table::kernels::both_translators_work();
    if !repeats_other_tests {
        return;
    }
    println!("The overlay under IPVS");
    virtual_machine::load_vxlan();
    virtual_machine::load_ipvs();
    let mut world = World::overlay(2, Underlay::Ipv4, &[]);
    let kubernetes = world.enforce_beside_kube_proxy();
    policy::cluster_cidr::callers_keep_their_addresses(&mut world, &kubernetes, ProxyMode::Ipvs);
    drop(kubernetes);
    drop(world);
    println!("Services at the sockets of trunk members and ipvlan");
    services::own_eni::trunk_and_ipvlan();
    overlay::every_path_works(&World::overlay(3, Underlay::Ipv4, &[]));
    println!("The overlay on a laptop's kernel");
    laptop_kernel::every_path_works_without_inet_fib();
    println!("The fast path");
    fast_path::hard_packets_arrive(World::overlay(2, Underlay::Ipv4, &[]));
    fast_path::bypasses_the_stack(World::in_vpc(&["--mode shared"; 2]));
}

fn boot() {
    let long_run = repetitions("", LONG_RUN);
    let arguments =
        format!("debian_kernel:: {long_run} --nocapture --color never --test-threads 2");
    let console = virtual_machine::run_again(&arguments);
    assert!(console.is_some_and(|console| console.contains(" 1 passed")));
}
