//! The calls that were really made, and the faults of Berth's answers about them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use berth_cni_tests::paths::World;
use berth_testkit::berthctl::{Answer, command};
use serde_json::{Value, json};

use super::witness::Line;
use crate::flows::list;

/// The log and the cluster share a clock, so the margin only covers the kernel's ticks.
const MARGIN_MS: u64 = 100;
/// A pod may stay a candidate so long after the reading that has its closed connection.
const LINGER_MS: u64 = 2_000;

#[derive(Default)]
pub struct Truth {
    pub log: Vec<Line>,
    pub calls: Vec<Call>,
    /// The times for which a node, counted from 0, may lack records.
    pub gaps: Vec<(usize, RangeInclusive<u64>)>,
}

pub struct Call {
    pub pod: String,
    pub node: usize,
    pub server: SocketAddr,
    /// The called pod; empty = the outside host.
    pub callee: &'static str,
    pub verdict: &'static str,
    pub repeats: u64,
    /// The agents' readings before the call and after its end. The end is none until then, and the maximum for a lasting call.
    pub from_ms: u64,
    pub until_ms: Option<u64>,
}

impl Truth {
    /// Whether complete records rule out all other pods of the caller's node.
    pub fn is_lone(&self, line: &Line) -> bool {
        let own = self.calls.iter().find(|call| call.pod == line.name);
        let node = own.expect("it has called").node;
        let is_near = |from_ms: u64, until_ms: u64| {
            from_ms <= line.wall_ms + 2 * MARGIN_MS && line.wall_ms - 2 * MARGIN_MS <= until_ms
        };
        let is_rival = |call: &Call| {
            let until_ms = call.until_ms.unwrap_or(u64::MAX).saturating_add(LINGER_MS);
            call.node == node
                && call.server == line.server
                && call.pod != line.name
                && is_near(call.from_ms, until_ms)
        };
        let mut gaps = self.gaps.iter().filter(|(at, _)| *at == node);
        !self.calls.iter().any(is_rival) && !gaps.any(|(_, gap)| is_near(*gap.start(), *gap.end()))
    }

    /// The lines that `berthctl enrich` names wrongly. It gets them without the names.
    pub fn wrong_names(&self, world: &World) -> Vec<String> {
        let logged = |line: &Line| {
            let event = json!({
                "time": line.wall_ms,
                "src_ip": line.client.ip(), "src_port": line.client.port(),
                "dst_ip": line.server.ip(), "dst_port": line.server.port(),
            });
            format!("{event}\n")
        };
        let log = String::from_iter(self.log.iter().map(logged));
        let mut enrich = command(&world.cluster.endpoints());
        enrich.args([
            "enrich",
            "--timeout=100s",
            &format!("--margin={MARGIN_MS}ms"),
        ]);
        let answer = world
            .outside
            .inside(|| Answer::with_input(&mut enrich, &log));
        let enriched = answer.lines();
        assert_eq!(enriched.len(), self.log.len(), "{}", answer.stderr);
        eprint!("{}", answer.stderr);
        let fault = |(line, enriched): (&Line, Value)| {
            let names = list(&enriched, "berth");
            let fault = self.fault(line, &names)?;
            let names = Vec::from_iter(names.iter().filter_map(|value| value["name"].as_str()));
            Some(format!("{fault}: {line:?} got {names:?}"))
        };
        self.log.iter().zip(enriched).filter_map(fault).collect()
    }

    fn fault(&self, line: &Line, names: &[Value]) -> Option<&'static str> {
        let is_caller = |value: &Value| value["pod"] == line.name;
        // A node among several candidates is only certain to have had the address.
        let is_blamed = |value: &Value| {
            value["certain"] == true && (value["kind"] == "pod" || value["candidates"] == 1)
        };
        if names
            .iter()
            .any(|value| is_blamed(value) && !is_caller(value))
        {
            Some("another is certain")
        } else if !names.iter().any(is_caller) {
            Some("the caller is missing")
        } else if self.is_lone(line) && !matches!(names, [value] if is_blamed(value)) {
            Some("a lone caller is in doubt")
        } else {
            None
        }
    }

    /// The sums by caller, destination and verdict that differ from the calls made. Only the test's ports count.
    pub fn wrong_sums(&self, flows: &[Value]) -> Vec<String> {
        let mut made: BTreeMap<String, [u64; 2]> = BTreeMap::new();
        for call in &self.calls {
            let key = format!(
                "{} {} {} {} {}",
                call.pod,
                call.callee,
                call.server.ip(),
                call.server.port(),
                call.verdict
            );
            let [least, most] = made.entry(key).or_default();
            *least += 1;
            *most += 1 + call.repeats;
        }
        let mut listed: BTreeMap<String, u64> = BTreeMap::new();
        for flow in flows {
            let text = |path| {
                flow.pointer(path)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            let port = flow["port"].as_u64().expect("a port") as u16;
            if super::PORTS.contains(&port) {
                let ends = ["/source/pod", "/destination/pod", "/destination/address"].map(text);
                let key = format!("{} {port} {}", ends.join(" "), text("/verdict"));
                *listed.entry(key).or_default() += flow["calls"].as_u64().expect("a count");
            }
        }
        let keys = BTreeSet::from_iter(made.keys().chain(listed.keys()));
        let fault = |key: &String| match (made.get(key), listed.get(key)) {
            (Some([least, most]), Some(count)) if (least..=most).contains(&count) => None,
            (made, listed) => Some(format!("{key}: made {made:?}, listed {listed:?}")),
        };
        keys.into_iter().filter_map(fault).collect()
    }
}
