//! What `cargo xtask outage` and the bench run: drills with real processes in network namespaces.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use berth_cni_tests::moves::Way;
use berth_cni_tests::outage::drill;
use berth_cni_tests::paths::{World, demo, speed};
use berth_cni_tests::virtual_machine;
use berth_testkit_core::measurement::Section;
use clap::{Parser, Subcommand, ValueEnum};
use serde::Serialize;

/// Real servers, agents and plugins on one link, and a host outside that asks pods all the time. Needs root.
#[derive(Debug, Parser)]
#[command(name = "berth-drill", max_term_width = 110)]
struct Arguments {
    #[command(subcommand)]
    drill: Drill,
    /// Writes what was seen there
    #[arg(long, global = true, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Drill {
    /// berth-cni as the main plugin against ptp and bridge: ADD, throughput, round trip
    Paths,
    /// Only one part of `paths`: a round trip on a shared ENI with 210 pods on the node, and with one
    FullNode,
    /// The default install and DataPath V1 against bare hosts and hosts with kube-proxy, node ports, calls to outside, and an idle agent's memory
    Overlay,
    /// What recording flows costs on both data paths, and whether it counts every call
    Flows,
    /// What 1,000 NetworkPolicies cost: round trip, pod start, and how soon a change holds
    Policy,
    /// Only one part of `policy`: a pod's start with the policies, and without
    PodStart {
        /// So often
        #[arg(long, default_value_t = 3)]
        runs: usize,
    },
    /// The agent under the chart's memory limit, with 10,000 Services and 150,000 routes
    Memory,
    /// Only one part of `memory`: the agent that also replaces kube-proxy
    TableMemory,
    /// 5,000 Services at the socket against nftables and iptables: a new connection, a changed endpoint, memory; and the real kube-proxy
    Services,
    /// The table for Services against the real kube-proxy in both modes: a new connection, the first load, a changed endpoint
    ServiceTable,
    /// An announced address, seen from behind a router: moves, the agent's restarts, and a peer that sends a million routes
    Outside {
        /// So many on the link, and with each of BIRD and FRR
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
        moves: u16,
    },
    /// Calls from an egress claim's address against masqueraded ones, the announcer's death under an open connection, and a busy node
    Egress,
    /// Only one part of `egress`: the rate of short calls that a busy node sustains
    BusyNode {
        /// How long the node makes calls
        #[arg(long, default_value_t = speed::egress::busy_node::SECONDS, value_parser = clap::value_parser!(u16).range(1..))]
        seconds: u16,
    },
    /// 30 and 210 pods at once on a node without ENIs
    Cold,
    /// A pod on each kind of ENI, and a static pod that moves
    CloudDemo,
    /// A static pod goes to another node, in every way there is: how long a user waits
    Moves {
        /// So often in each way
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        times: u32,
        /// Only in these ways
        #[arg(long, value_enum, value_delimiter = ',', default_values_t = Way::value_variants().to_vec())]
        way: Vec<Way>,
    },
    /// The quorum is lost while agents are upgraded and killed: what pods, DELs and ADDs see of it
    Outage {
        /// So long at least
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let json = arguments.json.as_deref();
    let holds = match arguments.drill {
        Drill::Paths => report(
            json,
            &[
                speed::measure(),
                speed::fast_path::measure(),
                speed::full_node::measure(),
            ],
        ),
        Drill::FullNode => report(json, &[speed::full_node::measure()]),
        Drill::Overlay => report(
            json,
            &[speed::overlay::measure(), speed::memory::measure_idle()],
        ),
        Drill::Flows => report(json, &[speed::overlay::flows::measure()]),
        Drill::Policy => report(json, &[speed::policy::measure()]),
        Drill::PodStart { runs } => report(json, &[speed::policy::measure_pod_start(runs)]),
        Drill::Memory => report(
            json,
            &[
                speed::memory::measure(),
                speed::memory::measure_with_table(),
            ],
        ),
        Drill::TableMemory => report(json, &[speed::memory::measure_with_table()]),
        Drill::ServiceTable => report(json, &[speed::overlay::service_table::measure()]),
        Drill::Services => report(
            json,
            &[
                speed::services::measure(),
                speed::overlay::many_services::measure(),
            ],
        ),
        Drill::Outside { moves } => report(json, &[speed::outside::measure(moves.into())]),
        Drill::Egress => report(
            json,
            &[
                speed::egress::measure(),
                speed::egress::busy_node::measure(speed::egress::busy_node::SECONDS),
            ],
        ),
        Drill::BusyNode { seconds } => report(json, &[speed::egress::busy_node::measure(seconds)]),
        Drill::Cold => report(json, &[speed::cold::measure()]),
        Drill::Moves { times, way } => report(json, &[speed::moves::measure(&way, times)]),
        Drill::CloudDemo => cloud_demo(),
        Drill::Outage { seconds } => outage(Duration::from_secs(seconds), json),
    };
    if holds {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Returns whether there was no fault.
fn report(json: Option<&Path>, sections: &[Section]) -> bool {
    write(json, &sections);
    for section in sections {
        print!("{section}");
    }
    sections.iter().all(|section| section.faults.is_empty())
}

fn cloud_demo() -> bool {
    if virtual_machine::is_inside() {
        virtual_machine::load_vlan_and_ipvlan();
    } else if !virtual_machine::has_vlan_and_ipvlan() {
        println!(
            "This kernel lacks VLAN or ipvlan, so the demo runs in an emulated machine with Debian's. That takes a minute or two."
        );
        return virtual_machine::run_again("cloud-demo").is_some();
    }
    println!("Starting a simulated VPC with three nodes, and a server outside.");
    demo::show(&World::in_vpc(&demo::POOLS));
    true
}

fn outage(lost_for: Duration, json: Option<&Path>) -> bool {
    let survived = drill(lost_for, |what| eprintln!("  {what}"));
    write(json, &survived);
    print!("{}", survived.text());
    let faults = survived.faults();
    faults.iter().for_each(|fault| println!("WRONG: {fault}"));
    faults.is_empty()
}

fn write(path: Option<&Path>, document: &impl Serialize) {
    let Some(path) = path else {
        return;
    };
    let text = serde_json::to_string_pretty(document).expect("plain data");
    let written = std::fs::write(path, text + "\n");
    written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}
