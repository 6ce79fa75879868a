//! The pods of a drill: those that run all the time and are asked, those that go while there is no leader, and those that come then.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use berth_proto::v1::Allocation;
use berth_testkit::shell::run;

use super::adds::Served;
use crate::admin::until;
use crate::chain::Pod;
use crate::echo::{Asker, Echo, Record};
use crate::site::{ROUTED, Site, VPC};

/// On each node; the first has a static address.
const RUNNING: usize = 2;
/// On each node: one goes while agents are upgraded, one while they are killed.
const GOING: usize = 2;
const ASKED_EVERY: Duration = Duration::from_millis(50);
/// What a runtime gives an ADD.
const DEADLINE_MS: u64 = 30_000;
/// The canary is cut off for so many questions.
const CUT_OFF: u64 = 10;

pub(super) struct Cast {
    nodes: Vec<OnNode>,
    gone: Vec<Pod>,
    came: Vec<Served>,
}

/// The pods of one node.
#[derive(Default)]
struct OnNode {
    // Before the pods: their namespaces go only when nobody is in them any more.
    askers: Vec<Asker>,
    echoes: Vec<Echo>,
    running: Vec<(Pod, String)>,
    going: Vec<Pod>,
}

// === impl OnNode ===

impl OnNode {
    /// All of them have their addresses when this returns, and the running ones answer.
    fn start(site: &Site, at: usize) -> Self {
        let vswitch = if at < super::NODES { ROUTED } else { VPC };
        site.admin.create_claim(&format!("db-{at}-0"), vswitch);
        let mut node = Self::default();
        for number in 0..RUNNING {
            node.run(site, at, Pod::new(&format!("db-{at}-{number}")));
        }
        for number in 0..GOING {
            let pod = Pod::new(&format!("job-{at}-{number}"));
            site.add(at, &pod, DEADLINE_MS).expect("there is room");
            node.going.push(pod);
        }
        node
    }

    fn run(&mut self, site: &Site, at: usize, pod: Pod) {
        let address = site.add(at, &pod, DEADLINE_MS).expect("there is room");
        self.echoes.push(Echo::of(&pod));
        let first = Asker::start(&site.outside, address, ASKED_EVERY);
        until("a pod answers", || first.has_heard(&pod.container_id));
        // What was asked before it was there is not counted.
        first.fall_silent();
        let asker = Asker::start(&site.outside, address, ASKED_EVERY);
        self.askers.push(asker);
        self.running.push((pod, address.to_string()));
    }
}

// === impl Cast ===

impl Cast {
    /// On all nodes at once.
    pub(super) fn start(site: &Site) -> Self {
        let nodes = thread::scope(|scope| {
            let all: Vec<_> = (0..site.agents.len())
                .map(|at| scope.spawn(move || OnNode::start(site, at)))
                .collect();
            let started = all
                .into_iter()
                .map(|handle| handle.join().expect("no panic"));
            started.collect()
        });
        let mut cast = Self {
            nodes,
            gone: Vec::new(),
            came: Vec::new(),
        };
        cast.cut_off_a_canary(site);
        cast
    }

    /// A pod like the others that is cut off for a moment. The last of all that are asked.
    fn cut_off_a_canary(&mut self, site: &Site) {
        let canary = Pod::new("canary");
        let name = canary.namespace.name().to_owned();
        let mut apart = OnNode::default();
        apart.run(site, 0, canary);
        let link = |state: &str| run("ip", &["-n", &name, "link", "set", "eth0", state]);
        link("down");
        let asker = &apart.askers[0];
        let enough = asker.questions() + CUT_OFF;
        until("the canary was asked in vain", || {
            asker.questions() >= enough
        });
        link("up");
        self.nodes.push(apart);
    }

    /// One of each node, as long as there are some.
    pub(super) fn next_to_go(&mut self) -> Vec<Pod> {
        let all = self.nodes.iter_mut();
        all.filter_map(|node| node.going.pop()).collect()
    }

    /// These were deleted.
    pub(super) fn gone(&mut self, pods: Vec<Pod>) {
        self.gone.extend(pods);
    }

    /// One more that must be in the ledger at the end.
    pub(super) fn came(&mut self, served: Served) {
        self.came.push(served);
    }

    /// Sandboxes of which the ledger does not say what their nodes do.
    pub(super) fn differs(&self, allocations: &[Allocation]) -> Vec<String> {
        let of = |allocation: &Allocation| {
            let key = allocation.attachment.clone().unwrap_or_default();
            (key.container_id, allocation.addresses.join(","))
        };
        let ledger: BTreeMap<String, String> = allocations.iter().map(of).collect();
        let running = self.nodes.iter().flat_map(|node| &node.running);
        let running = running.map(|(pod, address)| (&pod.container_id, address));
        let came = self.came.iter();
        let came = came.map(|served| (&served.pod.container_id, &served.address));
        let lost = running
            .chain(came)
            .filter(|(pod, address)| ledger.get(*pod) != Some(address));
        let left = self.gone.iter().map(|pod| &pod.container_id);
        let left = left.filter(|pod| ledger.contains_key(*pod));
        lost.map(|(pod, _)| pod).chain(left).cloned().collect()
    }

    /// What was heard of the running ones, the canary last.
    pub(super) fn end(&mut self) -> Vec<Record> {
        let askers = self.nodes.iter_mut().flat_map(|node| node.askers.drain(..));
        let askers: Vec<Asker> = askers.collect();
        askers.iter().for_each(Asker::fall_silent);
        askers.into_iter().map(Asker::end).collect()
    }
}
