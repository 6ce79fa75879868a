//! ADDs and DELs at a steady rate, and when each had reached every node.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use berth_client::Client;
use berth_proto::v1::ReleaseRequest;

use crate::recorder::{Latency, Recorder};
use crate::setup::Prepared;
use crate::target::{Target, request};

pub(super) const PER_SECOND: u32 = 100;

/// A revision, and when it was answered or received.
pub(super) type Moment = (u64, Instant);

/// In turn a new pod and the end of the oldest, so that their number stays.
#[derive(Clone)]
pub(super) struct Changes {
    prepared: Arc<Prepared>,
    /// Each node's, in the order of `prepared`; not the ones on which they watch.
    clients: Rc<[Client]>,
    pods: u64,
    answers: Rc<RefCell<Vec<Moment>>>,
}

impl Changes {
    /// The pods numbered below `pods` are bound.
    pub fn new(prepared: Arc<Prepared>, clients: Vec<Client>, pods: u64) -> Self {
        Self {
            prepared,
            clients: clients.into(),
            pods,
            answers: Rc::default(),
        }
    }

    /// `arrivals` has each node's synced updates, in order.
    pub fn reached_all(&self, arrivals: &[Vec<Moment>]) -> Latency {
        reached_all(&self.answers.borrow(), arrivals)
    }
}

impl Target for Changes {
    async fn perform(&self, number: u64) -> Result<(), String> {
        let turn = number - self.pods;
        let is_add = turn.is_multiple_of(2);
        let pod = turn / 2 + if is_add { self.pods } else { 0 };
        let (add, client) = (
            request(&self.prepared, pod),
            &self.clients[pod as usize % self.clients.len()],
        );
        let revision = match is_add {
            true => client.allocate(add).await.map(|answer| answer.revision),
            false => {
                let del = ReleaseRequest {
                    attachment: add.attachment,
                    node: add.node,
                    boot_id: add.boot_id,
                    invoked_at_ms: add.invoked_at_ms + 1,
                    ..Default::default()
                };
                client.release(del).await.map(|answer| answer.revision)
            }
        };
        let revision = revision.map_err(|error| error.code().as_str_name().to_owned())?;
        self.answers.borrow_mut().push((revision, Instant::now()));
        Ok(())
    }
}

/// A node may have a change before its caller has the answer; that counts as no time.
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
