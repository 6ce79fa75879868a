//! Stores the ENIs and cloud jobs, with indexes by node.

use super::sorted::Sorted;
use crate::id::{EniId, EniNumber, JobId, NodeId};
use crate::row::{Eni, Job};
use std::sync::Arc;

/// All ENIs that Berth manages, and all running cloud jobs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Enis {
    rows: Sorted<EniNumber, Arc<Eni>>,
    of_node: Sorted<(NodeId, EniNumber), ()>,
    jobs: Sorted<JobId, Arc<Job>>,
    jobs_of_node: Sorted<(NodeId, JobId), ()>,
    /// The jobs that are detaching an ENI, by the node that the ENI is leaving.
    jobs_from_node: Sorted<(NodeId, JobId), ()>,
}

// === impl Enis ===

impl Enis {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn jobs_len(&self) -> usize {
        self.jobs.len()
    }

    pub(crate) fn get(&self, number: EniNumber) -> Option<&Arc<Eni>> {
        self.rows.get(&number)
    }

    pub(crate) fn job(&self, id: JobId) -> Option<&Arc<Job>> {
        self.jobs.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Eni>> {
        self.rows.iter().map(|(_, row)| row)
    }

    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.iter().map(|(_, row)| row)
    }

    pub(super) fn after(&self, number: EniNumber) -> impl Iterator<Item = &Arc<Eni>> {
        let rows = self.rows.from(EniNumber(number.0.saturating_add(1)));
        rows.map(|(_, row)| row)
    }

    pub(super) fn jobs_after(&self, id: JobId) -> impl Iterator<Item = &Arc<Job>> {
        let rows = self.jobs.from(JobId(id.0.saturating_add(1)));
        rows.map(|(_, row)| row)
    }

    /// Returns the node's ENIs, in the order in which they were planned.
    pub(crate) fn of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Eni>> {
        let numbers = self.of_node.from((node, EniNumber(0)));
        numbers
            .take_while(move |((owner, _), ())| *owner == node)
            .filter_map(|((_, number), ())| self.rows.get(&number))
    }

    /// Returns the node's cloud jobs, in the order in which they started.
    pub(crate) fn jobs_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        let ids = self.jobs_of_node.from((node, JobId(0)));
        ids.take_while(move |((owner, _), ())| *owner == node)
            .filter_map(|((_, id), ())| self.jobs.get(&id))
    }

    /// Returns the jobs that are moving an ENI away from this node, and have not detached it yet.
    pub(crate) fn jobs_from_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Job>> {
        let ids = self.jobs_from_node.from((node, JobId(0)));
        ids.take_while(move |((origin, _), ())| *origin == node)
            .filter_map(|((_, id), ())| self.jobs.get(&id))
    }

    /// Returns the node's ENI with this cloud ID. A linear search is enough, because a node has at
    /// most a few dozen ENIs.
    pub(crate) fn named(&self, node: NodeId, id: &EniId) -> Option<&Arc<Eni>> {
        self.of_node(node).find(|row| row.id.as_ref() == Some(id))
    }

    pub(crate) fn set(&mut self, number: EniNumber, after: Option<Arc<Eni>>) {
        if let Some(before) = self.rows.get(&number) {
            self.of_node.remove(&(before.node, number));
        }
        match after {
            Some(row) => {
                self.of_node.insert((row.node, number), ());
                self.rows.insert(number, row);
            }
            None => drop(self.rows.remove(&number)),
        }
    }

    pub(crate) fn set_job(&mut self, id: JobId, after: Option<Arc<Job>>) {
        if let Some(before) = self.jobs.get(&id) {
            self.jobs_of_node.remove(&(before.node, id));
            if let Some(from) = &before.from {
                self.jobs_from_node.remove(&(from.node, id));
            }
        }
        match after {
            Some(row) => {
                self.jobs_of_node.insert((row.node, id), ());
                if let Some(from) = &row.from {
                    self.jobs_from_node.insert((from.node, id), ());
                }
                self.jobs.insert(id, row);
            }
            None => drop(self.jobs.remove(&id)),
        }
    }
}
