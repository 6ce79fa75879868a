//! Simulates pods against Berth's servers. It sends the ADDs and DELs of a container runtime, and
//! the pod reports of an operator.

use std::cell::RefCell;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{GetVSwitchRequest, PodAnnotations};
use futures::future::join_all;
use prost::Message;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::pod::Pod as Sandbox;
use super::usage::{Occupancy, fuller_family};
use super::{Driver, Pod};
use crate::Error;
use crate::book::AddressBook;
use crate::report::timeline::AddressStates;
use crate::setup::{Prepared, failed};
use crate::target::container_id;

/// The deadline of each ADD or DEL, like the one that a container runtime would set. It leaves time
/// for a leader election, plus the two seconds that a static address can take to move to a new pod.
const DEADLINE: Duration = Duration::from_secs(20);
/// A call is sent only if at least this much time remains until its deadline. The servers refuse an
/// ADD that has less than a second left.
const MIN_TIME_LEFT: Duration = Duration::from_secs(2);
const DEADLINE_EXCEEDED: &str = "deadline exceeded";
/// The servers' limit on concurrent calls per connection. The tester makes further calls wait on a
/// semaphore before they build their request, so that they use little memory.
const CALLS_PER_CONNECTION: usize = 512;
/// The number of gRPC connections over which the calls are spread.
const CONNECTIONS: usize = 8;

/// A [`Driver`] that simulates pods by calling Berth's servers directly.
pub(crate) struct BerthDriver {
    pub(crate) prepared: Prepared,
    pub(crate) book: RefCell<AddressBook>,
    connections: Vec<(Client, Semaphore)>,
    /// The number of pods with an address in each subnet, in the order of the subnets.
    occupancies: Vec<RefCell<Occupancy>>,
}

impl BerthDriver {
    pub(crate) async fn connect(prepared: Prepared) -> Result<Self, Error> {
        let mut connections = Vec::new();
        let mut options = prepared.options.clone();
        options
            .endpoints
            .sort_by_key(|endpoint| *endpoint != prepared.leader);
        for _ in 0..CONNECTIONS {
            let client =
                Client::new(options.clone()).map_err(|source| failed("connect", source))?;
            // Make one call to establish the connection, so that the handshake does not add to the
            // first pods' latency.
            let status = client
                .within(DEADLINE)
                .cluster_status(Default::default())
                .await;
            status.map_err(|source| failed("connect", source))?;
            connections.push((client, Semaphore::new(CALLS_PER_CONNECTION)));
        }
        Ok(Self {
            occupancies: prepared
                .subnets
                .iter()
                .map(|_| RefCell::default())
                .collect(),
            prepared,
            book: RefCell::default(),
            connections,
        })
    }

    /// Returns the encoded size of a typical ADD request in bytes, without HTTP/2 overhead.
    pub(crate) fn payload_bytes(&self) -> usize {
        let Prepared {
            run,
            nodes,
            cluster,
            ..
        } = &self.prepared;
        let sandbox = Sandbox::new(*run, 1, "job-000001".to_owned(), "", &nodes[0].name);
        sandbox.allocate(cluster).encoded_len()
    }

    fn occupancy(&self, pod: &Pod) -> &RefCell<Occupancy> {
        &self.occupancies[self.prepared.nodes[pod.node].vswitch]
    }

    async fn call<F>(
        &self,
        pod: &Pod,
        send: impl FnOnce(Client, Sandbox) -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<(), berth_client::Error>>,
    {
        let deadline = Instant::now() + DEADLINE;
        let (client, calls) = &self.connections[pod.number as usize % CONNECTIONS];
        let _permit = timeout_at(deadline - MIN_TIME_LEFT, calls.acquire())
            .await
            .map_err(|_| DEADLINE_EXCEEDED)?;
        let node = &self.prepared.nodes[pod.node].name;
        let mut sandbox =
            Sandbox::new(self.prepared.run, pod.number, pod.name(), pod.owner(), node);
        sandbox.is_static = pod.is_static();
        let sent = Box::pin(send(client.within(deadline - Instant::now()), sandbox));
        sent.await.map_err(|error| cause(&error))
    }

    async fn add(&self, client: Client, sandbox: Sandbox) -> Result<(), berth_client::Error> {
        let holder = &sandbox.container_id;
        self.prepared.report(|| sandbox.fact(false));
        let mut request = sandbox.allocate(&self.prepared.cluster);
        // Send the pod's annotations with the ADD, because the ADD may reach the servers before the
        // pod report does.
        request.annotations = sandbox.is_static.then(|| PodAnnotations {
            own: sandbox.annotations().collect(),
        });
        // Mark the outcome as unknown before sending, because a signal may cancel the call.
        self.book.borrow_mut().mark_doubtful(holder);
        let given = client.allocate(request).await?.addresses;
        let mut book = self.book.borrow_mut();
        let addresses: Vec<_> = given.into_iter().map(|given| given.address).collect();
        if sandbox.is_static {
            book.record_static_add(&sandbox.name, holder, &addresses)
        } else {
            book.record_add(holder, &addresses)
        }
        Ok(())
    }

    async fn del(&self, client: Client, sandbox: Sandbox) -> Result<(), berth_client::Error> {
        let answer = client
            .release(sandbox.release(&self.prepared.cluster))
            .await;
        self.prepared.report(|| sandbox.fact(true));
        answer.map(|_| {
            self.book
                .borrow_mut()
                .record_del_done(&sandbox.container_id)
        })
    }
}

impl Driver for BerthDriver {
    async fn start(&self, pod: &Pod) -> Result<(), String> {
        self.call(pod, |client, sandbox| self.add(client, sandbox))
            .await?;
        self.occupancy(pod).borrow_mut().insert(pod.number);
        Ok(())
    }

    async fn stop(&self, pod: &Pod) -> Result<(), String> {
        self.occupancy(pod).borrow_mut().remove(pod.number);
        // Record the release before making the call. The DEL may time out before it is even sent,
        // and the address can still be freed later, when the node is removed.
        self.book
            .borrow_mut()
            .record_del_sent(&container_id(self.prepared.run, pod.number));
        self.call(pod, |client, sandbox| self.del(client, sandbox))
            .await
    }

    async fn remove_node(&self, node: usize) -> Result<(), String> {
        let removed = self.prepared.remove_node(&self.prepared.nodes[node]).await;
        removed.map_err(node_cause)
    }

    async fn add_node(&self, node: usize) -> Result<(), String> {
        let added = self.prepared.add_node(&self.prepared.nodes[node]).await;
        added.map_err(node_cause)
    }

    async fn addresses(&self) -> AddressStates {
        let mut sample = address_states(&self.prepared).await;
        for (subnet, occupancy) in self.prepared.subnets.iter().zip(&self.occupancies) {
            if let Some(states) = sample.get_mut(&subnet.cidr) {
                occupancy.borrow_mut().apply_peak(states);
            }
        }
        sample
    }
}

/// Returns the number of addresses in each state, for each of the run's subnets. For a dual-stack
/// subnet, it uses the IP family with fewer addresses left.
pub(crate) async fn address_states(prepared: &Prepared) -> AddressStates {
    let client = &prepared.client.within(DEADLINE);
    let asked = prepared.subnets.iter().map(|subnet| async move {
        let request = GetVSwitchRequest {
            name: subnet.name.clone(),
            stale: false,
        };
        let vswitch = client.get_vswitch(request).await.ok()?;
        Some((subnet.cidr.clone(), fuller_family(&vswitch.counts)?))
    });
    let all: Option<_> = join_all(asked).await.into_iter().collect();
    all.unwrap_or_default()
}

fn node_cause(error: Error) -> String {
    match error {
        Error::Berth { source, .. } => cause(&source),
        other => other.to_string(),
    }
}

fn cause(error: &berth_client::Error) -> String {
    use berth_client::Error;
    match (error.refusal(), error) {
        (Some(refusal), _) => refusal.code().as_str_name().to_owned(),
        (_, Error::DeadlineExceeded { .. }) => DEADLINE_EXCEEDED.to_owned(),
        (_, Error::Unreachable { .. }) => "unreachable".to_owned(),
        (_, Error::Protocol { code, .. }) => format!("{code:?}"),
        _ => "other".to_owned(),
    }
}
