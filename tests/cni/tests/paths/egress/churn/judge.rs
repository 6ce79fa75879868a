//! Compares the partner's log with what the pods were promised, and with Berth's answers about the
//! past.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_cni_tests::paths::egress::ports_of;
use berth_testkit::berthctl::{Answer, command};
use serde_json::{Value, json};

use super::Run;
use crate::flows::truth::witness::{Line, datagram};

/// The number of calls for which `whohas` is asked, besides those from new ports. Each question
/// starts a process, so only `enrich` is asked for all calls.
const WHOHAS_SAMPLES: usize = 3;

/// A line of the partner's log, and what its pod was promised.
pub struct Call {
    pub line: Line,
    /// The pod's node, counted from 0.
    pub node: usize,
    /// The claim's addresses at the time.
    pub shared: Vec<IpAddr>,
    pub is_selected: bool,
    /// False if a restore has lost the history of the call's time.
    pub is_in_history: bool,
    /// True for the first call from the ports that a node got in a burst.
    pub is_from_new_port: bool,
}

impl Call {
    fn has_wrong_source(&self) -> bool {
        self.shared.contains(&self.line.client.ip()) != self.is_selected
    }
}

/// Returns the calls for which Berth must be able to name the pod.
fn traceable(calls: &[Call]) -> Vec<&Call> {
    Vec::from_iter(
        calls
            .iter()
            .filter(|call| call.is_selected && call.is_in_history),
    )
}

impl Run {
    /// Judges the calls from the index `first_call` on.
    pub(super) fn assert_calls_are_right(&self, first_call: usize) {
        let calls = &self.calls[first_call..];
        for call in calls {
            assert!(!call.has_wrong_source(), "{:?}", call.line);
        }
        let calls = traceable(calls);
        assert_eq!(self.omitted_callers(&calls), [""; 0]);
        let of_new_ports = calls.iter().filter(|call| call.is_from_new_port);
        let samples = calls.iter().step_by(calls.len().div_ceil(WHOHAS_SAMPLES));
        for call in of_new_ports.chain(samples) {
            assert_eq!(self.whohas_mistake(call), None);
        }
    }

    /// Checks that the judge notices an unselected pod that claims to be selected, and a call that
    /// is attributed to the wrong node.
    pub(super) fn assert_a_liar_is_found(&mut self) {
        let unselected = self.callers.iter().position(|caller| !caller.is_selected);
        let place = unselected.unwrap_or_else(|| self.start_pod(0, None, false));
        let pod = &self.callers[place].running;
        let line = datagram(pod, self.world.far(), self.world.partner()[0], "liar");
        self.note(line, 0, true);
        let lie = self.calls.pop().expect("it was noted");
        assert!(lie.has_wrong_source());
        assert_eq!(self.omitted_callers(&[&lie]).len(), 1);

        let mut calls = std::mem::take(&mut self.calls);
        calls.retain(|call| call.is_selected);
        let mut misplaced = calls.pop().expect("a selected pod has called");
        misplaced.node += 1;
        assert_ne!(self.whohas_mistake(&misplaced), None);
    }

    /// Checks that no port is in two of the claim's blocks, and that the selected pods' calls from
    /// the index `first_call` on came from their own nodes' ports.
    pub(super) fn assert_ports_have_one_holder(&mut self, first_call: usize) {
        let status = self.kubernetes.egress();
        let mut blocks = [status.blocks, status.draining_blocks].concat();
        blocks.sort_by_key(|block| block.first_port);
        for pair in blocks.windows(2) {
            assert!(pair[0].last_port < pair[1].first_port, "{blocks:?}");
        }
        for call in traceable(&self.calls[first_call..]) {
            let is_own = ports_of(&blocks, call.node).contains(&call.line.client.port());
            assert!(is_own, "{:?} {blocks:?}", call.line);
        }
        blocks.retain(|block| !self.seen_blocks.contains(block));
        self.seen_blocks.extend(blocks);
    }

    /// Returns the calls for which `enrich` does not name the pod.
    fn omitted_callers(&self, calls: &[&Call]) -> Vec<String> {
        let lines = Vec::from_iter(calls.iter().map(|call| &call.line));
        let log = String::from_iter(lines.iter().map(|line| {
            let event = json!({
                "time": line.wall_ms,
                "src_ip": line.client.ip(), "src_port": line.client.port(),
                "dst_ip": line.server.ip(), "dst_port": line.server.port(),
            });
            format!("{event}\n")
        }));
        let mut enrich = command(&self.world.cluster.endpoints());
        enrich.args(["enrich", "--timeout=100s"]);
        let answer = self
            .world
            .outside
            .inside(|| Answer::with_input(&mut enrich, &log));
        let enriched = answer.lines();
        assert_eq!(enriched.len(), lines.len(), "{}", answer.stderr);
        let omits = |(line, enriched): &(&&Line, Value)| {
            let mut names = enriched["berth"].as_array().into_iter().flatten();
            !names.any(|holder| holder["pod"] == line.name)
        };
        let omitted = lines.iter().zip(enriched).filter(omits);
        omitted.map(|both| format!("{both:?}")).collect()
    }

    /// Asks `whohas` for the call's source and time, and describes the answer if it is wrong.
    ///
    /// The answer must name the pod on its node. It may name another node only if that node has had
    /// the port too, because `whohas` allows for clocks that are off by a few seconds.
    fn whohas_mistake(&self, call: &Call) -> Option<String> {
        let line = &call.line;
        let question = format!("whohas {} --at {}", line.client, line.wall_ms / 1_000);
        let answer = self.world.berthctl(&question);
        let name = |node: usize| format!("node-{}", node + 1);
        let had_port =
            |node: &usize| ports_of(&self.seen_blocks, *node).contains(&line.client.port());
        let holders = (0..self.world.nodes.len()).filter(had_port);
        let allowed = BTreeSet::from_iter(holders.chain([call.node]).map(name));
        let candidates = Vec::from_iter(
            answer["callers"]["candidates"]
                .as_array()
                .into_iter()
                .flatten(),
        );
        let names_pod = candidates.iter().any(|candidate| {
            candidate["holding"]["pod"] == line.name
                && candidate["holding"]["node"] == name(call.node)
        });
        let names_only_holders = candidates.iter().all(|candidate| {
            allowed
                .iter()
                .any(|node| candidate["holding"]["node"] == *node)
        });
        (!names_pod || !names_only_holders).then(|| format!("{line:?}: {answer}"))
    }
}
