//! Many pods start at once on a node that has no ENI yet.

use std::time::{Instant, UNIX_EPOCH};

use berth_testkit_core::measurement::{Row, Section};
use serde_json::Value;

use crate::chain::Pod;
use crate::paths::World;
use crate::site::cloud::ZONE;

const CALL_MS: u64 = 300;
const ATTACH_MS: u64 = 3_000;
/// All ENIs side by side: the create, the attach, and one call that confirms it or assigns the remaining addresses.
const LEAST_MS: u64 = CALL_MS + ATTACH_MS + CALL_MS;

struct ColdStart {
    took_ms: f64,
    /// Until the cloud has answered the call for the last address. The rest is the node's own work.
    assigned_ms: f64,
    calls: f64,
}

/// One ENI's worth, and a full node.
pub fn measure() -> Section {
    let counts = [30, 210];
    let cases = counts.map(|count| format!("{count} pods"));
    let starts = counts.map(start);
    let rows = [
        Row::new(
            "last ADD done",
            "ms",
            &cases,
            starts.iter().map(|start| start.took_ms),
        ),
        Row::new(
            "last address assigned",
            "ms",
            &cases,
            starts.iter().map(|start| start.assigned_ms),
        ),
        Row::new("least possible", "ms", &cases, [LEAST_MS as f64; 2]),
        Row::new(
            "cloud calls",
            "",
            &cases,
            starts.iter().map(|start| start.calls),
        ),
    ];
    Section::new("A cold node", rows).note(format!(
        "All ADDs begin at once, on shared ENIs with IPv4. A call of the cloud takes {CALL_MS} ms, and an attach {ATTACH_MS} ms."
    ))
}

fn start(count: usize) -> ColdStart {
    let world = World::in_vpc(&["--mode shared"]);
    world.cloud(|cloud| {
        let region = cloud.setup();
        (region.faults.answer_delay_ms, region.times.attach_ms) = (CALL_MS, ATTACH_MS);
        region
            .vswitches
            .iter_mut()
            .for_each(|row| row.zone = ZONE.into());
    });
    world.berthctl(&format!(
        "vswitch create ipv4 --zone {ZONE} --cidr 10.2.0.0/20 --network vpc --cloud-id vsw-j"
    ));
    world.berthctl("pool set pool-0 --vswitch ipv4");
    let pods: Vec<Pod> = (0..count).map(|n| Pod::new(&format!("pod-{n}"))).collect();
    let calls = || world.cloud(|cloud| cloud.ledger().calls.values().sum::<u64>());
    let (node, before, began) = (&world.nodes[0], calls(), Instant::now());
    let began_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as f64;
    let _running: Vec<_> = std::thread::scope(|scope| {
        let adds: Vec<_> = pods
            .into_iter()
            .map(|pod| scope.spawn(move || node.add(pod, &Value::Null)))
            .collect();
        adds.into_iter()
            .map(|add| add.join().expect("the ADD succeeds"))
            .collect()
    });
    let last_ms = world.cloud(|cloud| {
        cloud
            .ledger()
            .effects
            .last()
            .map_or(0, |effect| effect.at_ms)
    });
    ColdStart {
        assigned_ms: (last_ms + CALL_MS) as f64 - began_ms,
        took_ms: began.elapsed().as_secs_f64() * 1e3,
        calls: (calls() - before) as f64,
    }
}
