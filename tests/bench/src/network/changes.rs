//! Sends ADDs and DELs at a steady rate, and measures when each change has reached every node.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use berth_client::Client;
use berth_loadtest::recorder::{Latency, Recorder};
use berth_loadtest::setup::Prepared;
use berth_loadtest::target::{Target, request};
use berth_proto::v1::ReleaseRequest;

/// The number of ADDs and DELs per second whose propagation is measured.
pub(super) const PER_SECOND: u32 = 100;

/// A ledger revision and a time. It records either when a call was answered with that revision, or
/// when a node received that revision.
pub(super) type Moment = (u64, Instant);

/// A load target that alternately adds a new pod and deletes the oldest one, so that the number of
/// pods stays constant.
#[derive(Clone)]
pub(super) struct Changes {
    prepared: Arc<Prepared>,
    /// One client per node for its ADDs and DELs, in the order of `prepared.nodes`. The nodes'
    /// watches use other clients.
    clients: Rc<[Client]>,
    pods: u64,
    answers: Rc<RefCell<Vec<Moment>>>,
}

impl Changes {
    /// Creates the load. The pods with numbers below `pods` must already have addresses.
    pub fn new(prepared: Arc<Prepared>, clients: Vec<Client>, pods: u64) -> Self {
        Self {
            prepared,
            clients: clients.into(),
            pods,
            answers: Rc::default(),
        }
    }

    /// Returns how long the changes took to reach all nodes. `arrivals` lists, for each node, the
    /// revisions that it received and when, in order.
    pub fn reached_all(&self, arrivals: &[Vec<Moment>]) -> Latency {
        reached_all(&self.answers.borrow(), arrivals)
    }
}

impl Target for Changes {
    async fn perform(&self, number: u64) -> Result<(), String> {
        let turn = number - self.pods;
        let is_add = turn.is_multiple_of(2);
        let pod = turn / 2 + if is_add { self.pods } else { 0 };
        let add = request(&self.prepared, pod);
        let client = &self.clients[pod as usize % self.clients.len()];
        let outcome = if is_add {
            client.allocate(add).await.map(|answer| answer.revision)
        } else {
            let del = ReleaseRequest {
                attachment: add.attachment,
                node: add.node,
                boot_id: add.boot_id,
                invoked_at_ms: add.invoked_at_ms + 1,
                ..Default::default()
            };
            client.release(del).await.map(|answer| answer.revision)
        };
        let revision = outcome.map_err(|error| error.code().as_str_name().to_owned())?;
        self.answers.borrow_mut().push((revision, Instant::now()));
        Ok(())
    }
}

/// Computes the time from each answer until the last node had received that revision. If all nodes
/// had it before the answer arrived, the time counts as zero.
fn reached_all(answers: &[Moment], arrivals: &[Vec<Moment>]) -> Latency {
    let mut recorder = Recorder::new();
    for (revision, answered) in answers {
        let reached = |node: &Vec<Moment>| {
            node.get(node.partition_point(|(has, _)| has < revision))
                .map(|(_, at)| *at)
        };
        let last = arrivals
            .iter()
            .filter_map(reached)
            .max()
            .unwrap_or(*answered);
        recorder.succeeded(last.saturating_duration_since(*answered));
    }
    recorder.latency()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    /// Promise: a change is timed until the slowest node has its revision or a later one.
    #[test]
    fn the_slowest_node_counts() {
        let begun = Instant::now();
        let at = |us| begun + Duration::from_micros(us);
        let quick = vec![(4, at(0)), (5, at(110)), (9, at(2_000))];
        let slow = vec![(4, at(50)), (7, at(900)), (9, at(3_000))];
        assert_eq!(
            super::reached_all(&[(5, at(100))], &[quick, slow]).max_us,
            800
        );
    }
}
