//! Says where the votes belong: three voters on three usable nodes, and otherwise one. Pure.
//!
//! Each step follows from the present state alone, so the next operator finishes what this one has begun. The leader adds the second and
//! third vote by itself, and gives an empty server the vote of its name.

/// The state of the node that a server runs on, or last ran on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// The server has never had a node.
    #[default]
    Nowhere,
    Usable,
    Cordoned,
    /// The Node has been gone for so long that it was hardly a mistake.
    Deleted,
    /// The node is silent, has just been deleted, or refuses the server for another reason. No vote moves because of that.
    Doubtful,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
}

#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub name: String,
    /// None = the server is no member.
    pub role: Option<Role>,
    pub place: Place,
    /// The server's pod has a node.
    pub is_scheduled: bool,
    /// The server's claim keeps it from other nodes.
    pub is_tied: bool,
    /// The leader hears it, its pod is ready, and it has the log and the whole history.
    pub is_healthy: bool,
    /// The operator has decided to remove its member.
    pub is_retiring: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// All servers, in the order of their names.
    pub replicas: Vec<Replica>,
    /// A usable node has no server.
    pub has_spare_node: bool,
    /// No such node is ready yet. It may be broken, so no voter gives its data up for it.
    pub is_spare_starting: bool,
    /// A server's pod will get no node, and `helm --wait` would wait for it.
    pub must_shrink: bool,
    /// The last usable node was cordoned only now, and an autoscaler may be starting others.
    pub expects_nodes: bool,
    /// An operator's pod waits for a node, which shows a drain too.
    pub is_operator_evicted: bool,
    /// Two servers have voted for longer than a change by hand takes, and nobody has asked for that.
    pub is_pair_overdue: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Promote(String),
    /// Removes the member. Its claim is discarded in a later step.
    Remove(String),
    /// Deletes the claim, so that the server starts empty on any node. The volume stays.
    Discard(String),
}

impl Replica {
    fn is_leaving(&self) -> bool {
        matches!(self.place, Place::Cordoned | Place::Deleted)
    }

    fn has_left(&self) -> bool {
        self.is_leaving() && !self.is_scheduled
    }

    fn is_voter(&self) -> bool {
        self.role == Some(Role::Voter)
    }
}

impl Layout {
    /// The next step. Ask only while a leader answers, and no change of the members is under way.
    pub fn next_step(&self) -> Option<Step> {
        let change = match self.voters()[..] {
            [only] => self.hand_over(only),
            [_, _] => self.end_pair(),
            [_, _, _] => self.move_or_shrink(),
            _ => None,
        };
        change.or_else(|| self.replicas.iter().find_map(|replica| self.tidy(replica)))
    }

    /// Whether the server must not be evicted, because the cluster would stop although its vote can move.
    pub fn must_stay(&self, replica: &Replica) -> bool {
        match self.voters()[..] {
            [_] if replica.is_voter() => self.has_room(),
            [only] => only.is_leaving() && replica.role.is_some() && replica.place == Place::Usable,
            [_, _] => replica.is_voter(),
            _ => replica.is_voter() && matches!(self.move_or_shrink(), Some(Step::Remove(_))),
        }
    }

    /// A server without a node, and the member whose data it is to take over. A learner would not find a renamed voter, so such a
    /// voter hands its vote over instead.
    pub fn renaming(&self) -> Option<[&Replica; 2]> {
        let members = self
            .replicas
            .iter()
            .filter(|replica| replica.role.is_some())
            .count();
        self.gap()
            .filter(|[_, highest]| !highest.is_voter() || members == 1)
    }

    /// A server without a node, and the member with the highest number, which keeps the StatefulSet from dropping it.
    fn gap(&self) -> Option<[&Replica; 2]> {
        let (highest, lower) = self.replicas.split_last()?;
        let waiting = lower
            .iter()
            .find(|replica| replica.place == Place::Nowhere)?;
        let mut members = self
            .replicas
            .iter()
            .filter(|replica| replica.role.is_some());
        let is_calm = self.voters().len() == 1
            && members.all(|member| member.is_healthy && member.place == Place::Usable);
        (self.must_shrink && is_calm && highest.role.is_some()).then_some([waiting, highest])
    }

    fn voters(&self) -> Vec<&Replica> {
        self.replicas.iter().filter(|one| one.is_voter()).collect()
    }

    /// Whether a usable node has no voter.
    fn has_room(&self) -> bool {
        self.has_spare_node
            || self
                .replicas
                .iter()
                .any(|one| !one.is_voter() && one.place == Place::Usable)
    }

    fn hand_over(&self, voter: &Replica) -> Option<Step> {
        let is_heir = |one: &&Replica| {
            one.role == Some(Role::Learner) && one.place == Place::Usable && one.is_healthy
        };
        let heir = self.replicas.iter().find(is_heir)?;
        let is_in_the_way = self.gap().is_some_and(|[_, highest]| highest.is_voter());
        ((voter.is_leaving() || is_in_the_way) && voter.is_healthy)
            .then(|| Step::Promote(heir.name.clone()))
    }

    /// Two voters stop when either fails, so they are only a stage on the way to one or three.
    fn end_pair(&self) -> Option<Step> {
        let keeper = self.keeper()?;
        let other = self
            .voters()
            .into_iter()
            .find(|one| one.name != keeper.name)?;
        let is_surplus = self.is_pair_overdue && other.place == Place::Usable && !self.has_room();
        (other.is_leaving() || is_surplus).then(|| Step::Remove(other.name.clone()))
    }

    fn move_or_shrink(&self) -> Option<Step> {
        let voters = self.voters();
        let is_pool_drained = self.is_operator_evicted
            && !self.has_spare_node
            && voters.iter().all(|one| one.is_leaving());
        let absent = voters
            .iter()
            .find(|one| one.has_left())
            .or(voters.last().filter(|_| is_pool_drained))?;
        let mut others = voters.iter().filter(|one| one.name != absent.name);
        if !others.clone().all(|one| one.is_healthy) {
            return None;
        }
        if self.has_spare_node {
            return (absent.is_tied && !self.is_spare_starting)
                .then(|| Step::Discard(absent.name.clone()));
        }
        let is_for_good = absent.place == Place::Deleted || others.any(|one| one.is_leaving());
        (is_for_good && !self.expects_nodes && self.keeper().is_some())
            .then(|| Step::Remove(absent.name.clone()))
    }

    /// The voter that is to remain. It has the lowest number, so that the StatefulSet can shrink.
    fn keeper(&self) -> Option<&Replica> {
        let voters = self.voters();
        let place = if voters.iter().all(|one| one.is_leaving()) {
            Place::Cordoned
        } else {
            Place::Usable
        };
        voters
            .into_iter()
            .find(|one| one.is_healthy && one.place == place)
    }

    /// Frees a server without a vote from a node that it cannot return to.
    fn tidy(&self, replica: &Replica) -> Option<Step> {
        let name = replica.name.clone();
        let is_stranded =
            replica.has_left() && (replica.place == Place::Deleted || self.has_spare_node);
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
