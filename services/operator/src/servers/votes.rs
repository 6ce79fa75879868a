//! Decides which servers should be raft voters: three if there are three usable nodes, and
//! otherwise one. This module does no I/O.
//!
//! Each step depends only on the current state, so a new leading operator can finish what another
//! began.
//!
//! The leading server makes two kinds of change without the operator. It promotes the second and
//! third voter. It also lets a server that has lost its data replace the old voter of the same
//! name.

/// The state of the node that a server runs on, or last ran on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The server has never had a node.
    #[default]
    Nowhere,
    Usable,
    Cordoned,
    /// The Node was deleted long enough ago that the deletion is unlikely to be a mistake.
    Deleted,
    /// The node is unreachable, was only just deleted, or cannot run the server for another reason.
    /// The operator never changes the voters because of this state.
    Doubtful,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
}

/// The state of one server, from which the operator decides which servers should be raft voters.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub name: String,
    /// The server's raft role, or `None` if it is not a member.
    pub role: Option<Role>,
    pub place: NodeState,
    /// True if the server's pod has a node.
    pub is_scheduled: bool,
    /// True if the server's PVC restricts it to one node.
    pub is_tied: bool,
    /// True if the server is in contact with the leader, its pod is ready, and it has the raft log
    /// and the complete history.
    pub is_healthy: bool,
    /// True if the operator has decided to remove this server's raft member and delete its PVC.
    pub is_retiring: bool,
}

/// The state of all servers and nodes, from which the next membership step is computed.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// All servers, ordered by name.
    pub replicas: Vec<Replica>,
    /// True if some node could run a server but does not have one.
    pub has_spare_node: bool,
    /// True if there are spare nodes for servers, but none of them is ready yet. They may turn out
    /// to be broken, so the operator does not discard a voter's data to move it to one of them.
    pub is_spare_starting: bool,
    /// True if a server's pod will never get a node, so the StatefulSet must shrink. `helm --wait`
    /// would otherwise wait for that pod.
    pub must_shrink: bool,
    /// True if the last usable node became unusable only recently, so an autoscaler may still be
    /// starting new ones.
    pub expects_nodes: bool,
    /// True if an operator's pod is waiting for a node. This suggests that the cordoned nodes are
    /// also being drained.
    pub is_operator_evicted: bool,
    /// True if the cluster has been left with exactly two voters, although it is configured for
    /// more. It becomes true only after the time that a manual membership change would take.
    pub is_pair_overdue: bool,
}

/// A change to one server's raft membership or volume. The value is the server's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Promote(String),
    /// Removes the server from the raft membership. Its PVC is discarded in a later step.
    Remove(String),
    /// Deletes the server's PVC, so that the server starts empty on any node. The PersistentVolume
    /// and its data stay.
    Discard(String),
}

impl Replica {
    fn is_leaving(&self) -> bool {
        matches!(self.place, NodeState::Cordoned | NodeState::Deleted)
    }

    fn has_left(&self) -> bool {
        self.is_leaving() && !self.is_scheduled
    }

    fn is_voter(&self) -> bool {
        self.role == Some(Role::Voter)
    }
}

impl Layout {
    /// Returns the next membership step, if any is needed. Call this only while a leader answers
    /// and no membership change is in progress.
    pub fn next_step(&self) -> Option<Step> {
        let change = match self.voters()[..] {
            [only] => self.hand_over(only),
            [_, _] => self.remove_one_of_two_voters(),
            [_, _, _] => self.move_or_shrink(),
            _ => None,
        };
        change.or_else(|| {
            self.replicas
                .iter()
                .find_map(|replica| self.clean_up_step(replica))
        })
    }

    /// Returns true if this server must not be evicted yet. That is the case if evicting it now
    /// would stop the cluster, but the operator can prevent that by changing the voters first.
    pub fn must_stay(&self, replica: &Replica) -> bool {
        match self.voters()[..] {
            [_] if replica.is_voter() => self.has_room(),
            [only] => {
                only.is_leaving() && replica.role.is_some() && replica.place == NodeState::Usable
            }
            [_, _] => replica.is_voter(),
            _ => replica.is_voter() && matches!(self.move_or_shrink(), Some(Step::Remove(_))),
        }
    }

    /// Returns two servers: one that has no node, and the raft member with the highest ordinal. The
    /// first should take over the member's data, so that the StatefulSet can be scaled down.
    ///
    /// A voter's data is moved in this way only if it is the only member, because a learner would
    /// not find the voter under its new name. Otherwise the voter hands its vote to a learner
    /// instead.
    pub fn renaming(&self) -> Option<[&Replica; 2]> {
        let members = self
            .replicas
            .iter()
            .filter(|replica| replica.role.is_some())
            .count();
        self.gap()
            .filter(|[_, highest]| !highest.is_voter() || members == 1)
    }

    /// Finds a gap in the servers' ordinals that keeps the StatefulSet from being scaled down.
    /// Scaling down removes the highest ordinal. That is not possible if the highest server is a
    /// raft member and a lower one is the server without a node.
    ///
    /// Returns the server without a node, and the highest server. Returns `None` unless there is a
    /// single voter and all members are healthy.
    fn gap(&self) -> Option<[&Replica; 2]> {
        let (highest, lower) = self.replicas.split_last()?;
        let waiting = lower
            .iter()
            .find(|replica| replica.place == NodeState::Nowhere)?;
        let mut members = self
            .replicas
            .iter()
            .filter(|replica| replica.role.is_some());
        let is_calm = self.voters().len() == 1
            && members.all(|member| member.is_healthy && member.place == NodeState::Usable);
        (self.must_shrink && is_calm && highest.role.is_some()).then_some([waiting, highest])
    }

    fn voters(&self) -> Vec<&Replica> {
        self.replicas
            .iter()
            .filter(|replica| replica.is_voter())
            .collect()
    }

    /// Returns true if a usable node has no voter on it.
    fn has_room(&self) -> bool {
        self.has_spare_node
            || self
                .replicas
                .iter()
                .any(|replica| !replica.is_voter() && replica.place == NodeState::Usable)
    }

    fn hand_over(&self, voter: &Replica) -> Option<Step> {
        let is_successor = |replica: &&Replica| {
            replica.role == Some(Role::Learner)
                && replica.place == NodeState::Usable
                && replica.is_healthy
        };
        let successor = self.replicas.iter().find(is_successor)?;
        let is_in_the_way = self.gap().is_some_and(|[_, highest]| highest.is_voter());
        ((voter.is_leaving() || is_in_the_way) && voter.is_healthy)
            .then(|| Step::Promote(successor.name.clone()))
    }

    /// In a cluster with two voters, returns the step that removes one of them. A voter is removed
    /// if its node is going away, or if no third voter can be added.
    ///
    /// A cluster with two voters stops if either one fails. So it should have two only briefly, on
    /// the way to one or three.
    fn remove_one_of_two_voters(&self) -> Option<Step> {
        let keeper = self.voter_to_keep()?;
        let other = self
            .voters()
            .into_iter()
            .find(|voter| voter.name != keeper.name)?;
        let is_surplus =
            self.is_pair_overdue && other.place == NodeState::Usable && !self.has_room();
        (other.is_leaving() || is_surplus).then(|| Step::Remove(other.name.clone()))
    }

    fn move_or_shrink(&self) -> Option<Step> {
        let voters = self.voters();
        let is_pool_drained = self.is_operator_evicted
            && !self.has_spare_node
            && voters.iter().all(|voter| voter.is_leaving());
        let absent = voters
            .iter()
            .find(|voter| voter.has_left())
            .or(voters.last().filter(|_| is_pool_drained))?;
        let mut others = voters.iter().filter(|voter| voter.name != absent.name);
        if !others.clone().all(|voter| voter.is_healthy) {
            return None;
        }
        if self.has_spare_node {
            return (absent.is_tied && !self.is_spare_starting)
                .then(|| Step::Discard(absent.name.clone()));
        }
        let is_for_good =
            absent.place == NodeState::Deleted || others.any(|voter| voter.is_leaving());
        (is_for_good && !self.expects_nodes && self.voter_to_keep().is_some())
            .then(|| Step::Remove(absent.name.clone()))
    }

    /// Returns the voter to keep when the cluster shrinks to one voter. Among the healthy voters on
    /// suitable nodes, it is the one with the lowest ordinal, so that the StatefulSet can be scaled
    /// down.
    fn voter_to_keep(&self) -> Option<&Replica> {
        let voters = self.voters();
        let place = if voters.iter().all(|voter| voter.is_leaving()) {
            NodeState::Cordoned
        } else {
            NodeState::Usable
        };
        voters
            .into_iter()
            .find(|voter| voter.is_healthy && voter.place == place)
    }

    /// Returns a clean-up step for a server that is not a voter, if one is needed. If the server
    /// cannot return to its node, it is removed from the membership and then loses its PVC. The PVC
    /// of a member that was removed on purpose is deleted too.
    fn clean_up_step(&self, replica: &Replica) -> Option<Step> {
        let name = replica.name.clone();
        let is_stranded =
            replica.has_left() && (replica.place == NodeState::Deleted || self.has_spare_node);
        match replica.role {
            Some(Role::Voter) => None,
            Some(Role::Learner) => is_stranded.then_some(Step::Remove(name)),
            None => (replica.is_retiring || is_stranded && replica.is_tied)
                .then_some(Step::Discard(name)),
        }
    }
}

#[cfg(test)]
mod tests;
