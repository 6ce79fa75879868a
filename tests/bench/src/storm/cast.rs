//! Simulates the pods and nodes of the mass node failure test. Each node has its own connection,
//! and every sandbox is recorded.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use berth_client::Client;
use berth_loadtest::Error;
use berth_loadtest::book::AddressBook;
use berth_loadtest::churn::pod::Pod;
use berth_loadtest::recorder::Recorder;
use berth_loadtest::report::Latency;
use berth_loadtest::setup::{self, Keep, Prepared, Requirements, failed};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{Change, NodeFact, RemoveNodeRequest, WhoHasRequest};
use futures::future::{join, join_all, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{DeathNotice, KnownHolding, Storm, describe_mismatches};

/// The name prefix of this test's vSwitch, nodes and pods.
const PREFIX: &str = "storm";
const STATEFUL_SET: &str = "StatefulSet/storm";
/// The test's subnet, which has room for four thousand pods.
const CIDR: &str = "10.200.0.0/20";
/// The deadline of each ADD, like the one that a container runtime would set. A rescheduled pod's
/// ADD must wait until the pod's old node is declared dead, and the deadline allows for that.
const DEADLINE: Duration = Duration::from_secs(60);
/// The number of concurrent ADDs while the initial pods are started.
const CONCURRENT_STARTS: usize = 128;
/// How long to wait before declaring the nodes dead, so that all ADDs of the rescheduled pods have
/// arrived and are waiting.
const DECLARE_DEAD_AFTER: Duration = Duration::from_secs(1);
/// The number of concurrent history queries. A server answers these with four low-priority readers.
/// Any further query would only wait in the server's queue, while its deadline runs out.
const CONCURRENT_QUERIES: usize = 4;

/// The simulated nodes and pods of the mass node failure test, and the record of their ADDs.
pub(super) struct Simulation {
    prepared: Prepared,
    /// Each node's own client, keyed by node name.
    clients: BTreeMap<String, Client>,
    book: RefCell<AddressBook>,
    /// Maps each sandbox to its addresses and the wall-clock time at which its ADD was answered.
    given: RefCell<HashMap<String, (Vec<String>, u64)>>,
    recorder: RefCell<Recorder>,
}

// === impl Cast ===

impl Simulation {
    pub(super) async fn prepare(plan: &Storm) -> Result<Self, Error> {
        let pods = (0..u64::from(plan.pods)).map(|index| pod(0, index, index, "").fact(false));
        let wanted = Requirements {
            prefix: PREFIX,
            cidrs: &[CIDR.to_owned()],
            nodes: plan.nodes,
            warm_target: 0,
            cooling_ms: 0,
            seed: 1,
            calls: 4 * u64::from(plan.pods),
            keep: Keep::OnOwnCluster,
            facts: Some(pods.collect()),
        };
        let prepared = setup::prepare(&plan.cluster, wanted).await?;
        let client = |node: &setup::Node| {
            let mut options = plan.cluster.options();
            options.deadline = DEADLINE;
            let client = Client::new(options).map_err(|source| failed("connect", source))?;
            Ok((node.name.clone(), client))
        };
        let clients: Result<BTreeMap<String, Client>, Error> =
            prepared.nodes.iter().map(client).collect();
        Ok(Self {
            clients: clients?,
            prepared,
            book: RefCell::default(),
            given: RefCell::default(),
            recorder: RefCell::new(Recorder::new()),
        })
    }

    /// Builds `count` pods with static addresses, spread evenly over the nodes.
    pub(super) fn pods(&self, count: u32) -> Vec<Pod> {
        let nodes = &self.prepared.nodes;
        let of = |index: u64| {
            let node = &nodes[index as usize % nodes.len()].name;
            pod(self.prepared.run, index, index, node)
        };
        (0..u64::from(count)).map(of).collect()
    }

    /// Sends an ADD for each pod, and returns once all of them have been answered.
    pub(super) async fn start(&self, pods: &[Pod]) {
        let come = pods.iter().map(|pod| self.add_pod(pod));
        stream::iter(come)
            .buffer_unordered(CONCURRENT_STARTS)
            .for_each(|_| async {})
            .await;
    }

    /// Builds a replacement sandbox on a surviving node for each pod on the first `dying` nodes.
    pub(super) fn reschedule(&self, pods: &[Pod], dying: u32) -> Vec<Pod> {
        let (dead, alive) = self.prepared.nodes.split_at(dying as usize);
        let lost = pods
            .iter()
            .enumerate()
            .filter(|(_, pod)| dead.iter().any(|node| node.name == pod.node));
        let next = |(place, (index, _)): (usize, (usize, &Pod))| {
            let number = (pods.len() + place) as u64;
            let node = &alive[place % alive.len()].name;
            pod(self.prepared.run, number, index as u64, node)
        };
        lost.enumerate().map(next).collect()
    }

    /// Runs the mass failure. First it sends the ADDs of the `moved` sandboxes. These have to wait,
    /// because the old sandboxes still hold the addresses. Then it declares all failed nodes dead
    /// at once, and records how long each ADD takes from that moment.
    pub(super) async fn storm(
        &self,
        pods: &[Pod],
        moved: &[Pod],
        plan: &Storm,
    ) -> Result<(), Error> {
        let old_node: HashMap<&str, &str> = pods
            .iter()
            .map(|pod| (pod.name.as_str(), pod.node.as_str()))
            .collect();
        let coming = join_all(moved.iter().map(|pod| self.add_pod(pod)));
        let dead = &self.prepared.nodes[..plan.dying as usize];
        let declared = async {
            sleep(DECLARE_DEAD_AFTER).await;
            let notices = dead
                .iter()
                .map(|node| self.declare_dead(&node.name, pods, plan));
            let declared: Vec<(&str, Instant)> = try_join_all(notices).await?;
            Ok::<_, Error>(declared.into_iter().collect::<HashMap<&str, Instant>>())
        };
        let (came, said) = join(coming, declared).await;
        let said = said?;
        for (pod, at) in moved.iter().zip(came) {
            let declared_at = said.get(old_node[pod.name.as_str()]);
            if let (Some(at), Some(declared_at)) = (at, declared_at) {
                let took = at.duration_since(*declared_at);
                self.recorder.borrow_mut().succeeded(took);
            }
        }
        Ok(())
    }

    /// Declares the node dead to the servers, and returns the time at which it did so. From then
    /// on, the tester treats the node's sandboxes as released.
    async fn declare_dead<'a>(
        &self,
        node: &'a str,
        pods: &[Pod],
        plan: &Storm,
    ) -> Result<(&'a str, Instant), Error> {
        let on_it = pods.iter().filter(|pod| pod.node == node);
        for pod in on_it.filter(|_| !plan.is_notice_wrong) {
            let mut book = self.book.borrow_mut();
            book.record_del_sent(&pod.container_id);
            book.record_del_done(&pod.container_id);
        }
        let at = Instant::now();
        match plan.notice {
            DeathNotice::Removed => {
                let request = RemoveNodeRequest {
                    change: Some(Change {
                        reason: "load test: the node is dead".to_owned(),
                        ..Change::default()
                    }),
                    name: node.to_owned(),
                    confirmed_dead: true,
                };
                let removed = self.clients[node].remove_node(request).await;
                removed.map_err(|source| failed(format!("remove node {node}"), source))?;
            }
            DeathNotice::OutOfService => self.prepared.report(|| {
                Report::Node(NodeFact {
                    name: node.to_owned(),
                    out_of_service: true,
                    ..NodeFact::default()
                })
            }),
        }
        Ok((node, at))
    }

    /// Sends the pod's ADD. Returns the time of the answer, or `None` if the ADD failed.
    async fn add_pod(&self, pod: &Pod) -> Option<Instant> {
        self.prepared.report(|| pod.fact(false));
        let request = pod.allocate(&self.prepared.cluster);
        match self.clients[&pod.node].allocate(request).await {
            Ok(answer) => {
                let at = Instant::now();
                let addresses: Vec<String> = answer
                    .addresses
                    .into_iter()
                    .map(|given| given.address)
                    .collect();
                let name = &pod.name;
                let holder = &pod.container_id;
                let mut book = self.book.borrow_mut();
                book.record_static_add(name, holder, &addresses);
                let given = (addresses, setup::now_ms());
                self.given.borrow_mut().insert(holder.clone(), given);
                Some(at)
            }
            Err(error) => {
                self.recorder.borrow_mut().failed(&error.to_string());
                self.book.borrow_mut().mark_doubtful(&pod.container_id);
                None
            }
        }
    }

    /// Returns, for each address of these pods, a time at which the pod's sandbox definitely held
    /// it. That is the time at which its ADD was answered.
    pub(super) fn known_holdings(&self, pods: &[Pod]) -> Vec<KnownHolding> {
        let given = self.given.borrow();
        let holdings_of = |pod: &Pod| {
            let (addresses, at_wall_ms) = given.get(&pod.container_id).cloned().unwrap_or_default();
            let holder = pod.container_id.clone();
            let known = move |address| KnownHolding {
                address,
                at_wall_ms,
                holder: holder.clone(),
            };
            addresses.into_iter().map(known)
        };
        pods.iter().flat_map(holdings_of).collect()
    }

    /// Checks the ledger's history against the clients' records. For each entry of `known`, it asks
    /// who held the address at that time. Returns a description of each answer that differs.
    pub(super) async fn find_history_faults(
        &self,
        known: &[KnownHolding],
    ) -> Result<Vec<String>, Error> {
        let ask = |known: &KnownHolding| {
            let request = WhoHasRequest {
                address: known.address.clone(),
                at_wall_ms: known.at_wall_ms,
                stale: false,
            };
            async {
                let answer = self
                    .prepared
                    .client
                    .who_has(request)
                    .await
                    .map_err(|source| failed("query the history", source))?;
                let key = answer.allocation.and_then(|held| held.attachment);
                Ok::<_, Error>(key.map(|key| key.container_id))
            }
        };
        let answers: Vec<Option<String>> = stream::iter(known.iter().map(ask))
            .buffered(CONCURRENT_QUERIES)
            .try_collect()
            .await?;
        Ok(describe_mismatches(known, &answers))
    }

    pub(super) fn client(&self) -> &Client {
        &self.prepared.client
    }

    /// Returns the prefix that all container ids of this run share.
    pub(super) fn container_id_prefix(&self) -> String {
        self.prepared.container_id_prefix()
    }

    pub(super) fn book(&self) -> Ref<'_, AddressBook> {
        self.book.borrow()
    }

    /// Returns the latency from declaring a node dead until its pods had their addresses, and the
    /// counts of failed ADDs.
    pub(super) fn recorded(&self) -> (Latency, BTreeMap<String, u64>) {
        let recorder = self.recorder.borrow();
        (recorder.latency(), recorder.failures())
    }
}

/// Builds a sandbox for the static pod with this `index`. `number` identifies the sandbox within
/// the run.
fn pod(run: u64, number: u64, index: u64, node: &str) -> Pod {
    let name = format!("{PREFIX}-{index}");
    let mut pod = Pod::new(run, number, name, STATEFUL_SET, node);
    pod.is_static = true;
    pod
}
