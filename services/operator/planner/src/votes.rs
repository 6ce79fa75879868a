//! Decides which servers are raft voters. This module is used only while there is a leader. The
//! cluster gets three voters if at least three nodes are usable, and one voter otherwise.
//!
//! The leader makes two kinds of change without the operator:
//! * It promotes learners to become the second and third voters.
//! * If a voter loses its data and rejoins, the leader replaces the old member with the new one.

use std::time::Duration;

use crate::decision::Step;
use crate::facts::{Facts, Leader, Server};
use crate::record::ordinal;
use crate::volumes::{discard, restart};

/// How long the operator waits before reacting when a Node is deleted, or when the cluster has
/// exactly two voters. The delay gives an administrator time to restart the kubelet, or to finish
/// changing the voters by hand.
pub const GRACE: Duration = Duration::from_secs(30);
/// If a server stays unscheduled for this long, the operator stops counting the free nodes as
/// available. The scheduler is evidently rejecting those nodes, perhaps because they are full or in
/// the wrong zone.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(60);
/// When all nodes are being removed, the operator waits this long for new nodes before it reduces
/// the number of voters. Moving the servers to new nodes is the better outcome. If the last server
/// goes away, the ledger's history is lost with it.
const NEW_NODES_WITHIN: Duration = Duration::from_secs(120);
/// How long the operator waits for a node without a server to become ready. After that, the node is
/// considered broken.
const READY_WITHIN: Duration = Duration::from_secs(180);

/// The state of the node that a server runs on, or last ran on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The server has no node, and is not a raft member.
    Nowhere,
    Usable,
    /// The node is cordoned or tainted, perhaps only for maintenance.
    Paused,
    /// The Node was deleted, or the Helm values exclude it.
    Gone,
    /// The node is unreachable, or its Node object was deleted moments ago. The node might still
    /// come back with the server's data.
    Awaited,
}

/// The facts about one server that matter for choosing the raft voters.
struct Replica<'a> {
    server: &'a Server,
    is_voter: bool,
    is_member: bool,
    place: Place,
    /// True if the server is ready, and has the raft log and the complete history.
    is_healthy: bool,
}

/// The state of the servers and of the free nodes. It is used to decide the next change to the set
/// of raft voters.
pub struct Votes<'a> {
    facts: &'a Facts,
    leader: &'a Leader,
    replicas: Vec<Replica<'a>>,
    /// True if a free node can take a server, or is still starting.
    has_spare_node: bool,
}

impl Replica<'_> {
    fn is_leaving(&self) -> bool {
        matches!(self.place, Place::Paused | Place::Gone)
    }

    /// Returns true if the server needs a new node. Either its node is deleted or excluded, or the
    /// node is cordoned or tainted and the server's pod is no longer on it.
    fn has_left(&self) -> bool {
        self.place == Place::Gone || self.is_leaving() && self.server.pod_node().is_none()
    }
}

fn place_of(facts: &Facts, server: &Server) -> Place {
    let host = facts.record.hosts.get(&server.name);
    let Some(name) = server.node().or(host.map(|host| host.node.as_str())) else {
        let is_member = facts.record.has_member(&server.name);
        return if is_member {
            Place::Gone
        } else {
            Place::Nowhere
        };
    };
    match facts.nodes.get(name) {
        None if server.node_age > GRACE => Place::Gone,
        None => Place::Awaited,
        Some(_) if facts.silent_node_of(server).is_some() => Place::Awaited,
        Some(node) if node.is_usable() => Place::Usable,
        Some(node) if node.is_selected() => Place::Paused,
        Some(_) => Place::Gone,
    }
}

impl<'a> Votes<'a> {
    pub fn of(facts: &'a Facts, leader: &'a Leader) -> Self {
        let replica = |server: &'a Server| {
            let all = leader.members.iter();
            let mut own = all.filter(|own| own.name == server.name || own.name.is_empty());
            Replica {
                server,
                is_voter: facts.record.voters.contains(&server.name),
                is_member: facts.record.has_member(&server.name),
                place: place_of(facts, server),
                is_healthy: server.is_ready() && own.all(|own| own.is_caught_up),
            }
        };
        let mut unplaced = facts.active_servers().filter(|own| own.node().is_none());
        let is_refused = unplaced.any(|server| server.age > SCHEDULED_WITHIN);
        let mut free = facts.free_nodes().map(|(_, node)| node);
        let has_spare_node = free.any(|node| {
            (node.is_ready || node.age < READY_WITHIN)
                && !(is_refused && node.age > SCHEDULED_WITHIN)
        });
        Self {
            facts,
            leader,
            replicas: facts.servers.iter().map(replica).collect(),
            has_spare_node: has_spare_node && facts.settings.wanted > 1,
        }
    }

    /// Returns the next change to the raft members or to their volumes, if one is needed.
    pub fn next_step(&self) -> Option<Step> {
        let change = match self.voters()[..] {
            [only] => self.hand_over(only).or_else(|| self.close_gap()),
            [_, _] => self.remove_one_of_two_voters(),
            [_, _, _] => self.move_or_shrink(),
            _ => None,
        };
        let clean_up = || self.replicas.iter().find_map(|own| self.clean_up(own));
        change
            .or_else(clean_up)
            .filter(|_| !self.leader.is_changing)
    }

    /// Returns true if this server's eviction must wait until the operator has changed the voters.
    /// That is the case if an eviction now would stop the cluster, but a later one would not.
    pub fn must_stay(&self, server: &Server) -> bool {
        let Some(replica) = ordinal(&server.name).and_then(|at| self.replicas.get(at)) else {
            return false;
        };
        match self.voters()[..] {
            [_] if replica.is_voter => self.has_room(),
            [only] => only.is_leaving() && replica.is_member && replica.place == Place::Usable,
            [_, _] => replica.is_voter,
            _ => replica.is_voter && matches!(self.move_or_shrink(), Some(Step::Remove { .. })),
        }
    }

    fn voters(&self) -> Vec<&Replica<'a>> {
        self.replicas.iter().filter(|own| own.is_voter).collect()
    }

    /// Returns true if there is a usable node that runs no voter.
    fn has_room(&self) -> bool {
        let mut others = self.replicas.iter().filter(|own| !own.is_voter);
        self.has_spare_node
            || others.any(|own| own.place == Place::Usable && own.server.pod.is_some())
    }

    /// Returns the raft id of the newest member that has this server's name. Steps that promote or
    /// remove a member use this id, so that a delayed call cannot affect a later member with the
    /// same name.
    fn member_id(&self, replica: &Replica) -> Option<u64> {
        let mut members = self.leader.members.iter();
        Some(members.rfind(|own| own.name == replica.server.name)?.id)
    }

    fn remove(&self, replica: &Replica) -> Option<Step> {
        Some(Step::Remove {
            server: replica.server.name.clone(),
            member_id: self.member_id(replica)?,
        })
    }

    fn hand_over(&self, voter: &Replica) -> Option<Step> {
        let successor = self.replicas.iter().find(|own| {
            own.is_member && !own.is_voter && own.place == Place::Usable && own.is_healthy
        })?;
        let is_in_the_way = self.member_above_gap().is_some_and(|own| own.is_voter);
        let step = Step::Promote {
            server: successor.server.name.clone(),
            member_id: self.member_id(successor)?,
        };
        ((voter.is_leaving() || is_in_the_way) && voter.is_healthy).then_some(step)
    }

    /// Detects a gap in the StatefulSet: a server that will never get a node, although a server
    /// with a higher ordinal is a raft member. If there is a gap, returns the member with the
    /// highest ordinal.
    ///
    /// For example, `berth-1` runs on the only node, and `berth-0` stays pending. A StatefulSet can
    /// drop only its last pod, so it cannot get rid of `berth-0`. `helm --wait` would then wait for
    /// `berth-0` forever.
    fn member_above_gap(&self) -> Option<&Replica<'a>> {
        let facts = self.facts;
        let may_return = facts
            .nodes
            .values()
            .any(|own| !own.is_usable() && own.is_selected());
        let patience = if may_return {
            NEW_NODES_WITHIN
        } else {
            GRACE / 2
        };
        let (highest, lower) = self.replicas.get(..facts.settings.size)?.split_last()?;
        let has_gap = lower
            .iter()
            .any(|own| own.place == Place::Nowhere && own.server.age > patience);
        let mut members = self.replicas.iter().filter(|own| own.is_member);
        let is_calm = members.all(|own| own.is_healthy && own.place == Place::Usable);
        let can_shrink = facts.settings.makes_volumes && facts.settings.follows_nodes;
        let is_full = facts.free_nodes().next().is_none();
        (has_gap && is_calm && can_shrink && is_full && highest.is_member).then_some(highest)
    }

    /// If a server with a low ordinal cannot get a node, returns a step that retires the server
    /// with the highest ordinal. The StatefulSet can then shrink.
    ///
    /// If the highest server is a learner, the step removes it from the cluster, and a server with
    /// a lower ordinal joins instead. If it is the cluster's only member, the step deletes its PVC
    /// but keeps its data folder. The module `outage` then gives that folder to `berth-0`.
    fn close_gap(&self) -> Option<Step> {
        let highest = self.member_above_gap()?;
        if !highest.is_voter {
            return self.remove(highest);
        }
        let server = highest.server;
        let folders = &self.facts.node_of(server)?.report.as_ref()?.folders;
        let reported = folders
            .iter()
            .find(|own| own.name == server.folder())?
            .summary
            .as_ref()?;
        let is_alone = reported.voters.len() + reported.learners.len() == 1;
        let reason = "berth-0 takes over its data, so that no server waits for a node";
        discard(server, reason).filter(|_| is_alone && self.leader.members.len() == 1)
    }

    /// Returns a step that removes one of two voters, because a cluster with two voters stops if
    /// either one fails. A voter is removed if its node is going away, or if no third voter can be
    /// added.
    fn remove_one_of_two_voters(&self) -> Option<Step> {
        let keeper = self.voter_to_keep()?;
        let voters = self.voters();
        let other = voters
            .iter()
            .find(|own| own.server.name != keeper.server.name)?;
        let is_overdue = self.facts.settings.min_voters > 2 && self.facts.cluster_age > GRACE;
        let is_surplus = is_overdue && other.place == Place::Usable && !self.has_room();
        self.remove(other)
            .filter(|_| other.is_leaving() || is_surplus)
    }

    fn move_or_shrink(&self) -> Option<Step> {
        let voters = self.voters();
        let is_pool_drained = self.facts.operators.is_evicted
            && !self.has_spare_node
            && voters.iter().all(|voter| voter.is_leaving());
        // A voter is moved or removed only while the other two are healthy. So if several voters
        // have left their nodes, pick an unhealthy one first.
        let absent = voters.iter().filter(|voter| voter.has_left());
        let absent = absent.min_by_key(|voter| voter.is_healthy);
        let absent = absent.or(voters.last().filter(|_| is_pool_drained))?;
        let mut others = voters
            .iter()
            .filter(|own| own.server.name != absent.server.name);
        if !others.clone().all(|voter| voter.is_healthy) {
            return None;
        }
        if self.has_spare_node {
            // Move the voter only once a free node is ready. A node that is still starting might
            // turn out to be broken.
            let has_ready_node = self.facts.free_nodes().any(|(_, node)| node.is_ready);
            return self.move_away(absent).filter(|_| has_ready_node);
        }
        let mut nodes = self.facts.nodes.values();
        let expects_nodes = nodes.clone().all(|node| !node.is_usable())
            && nodes.any(|node| node.age < NEW_NODES_WITHIN);
        let is_for_good = absent.place == Place::Gone || others.any(|voter| voter.is_leaving());
        let can_shrink = !expects_nodes && self.voter_to_keep().is_some();
        self.remove(absent).filter(|_| is_for_good && can_shrink)
    }

    /// Returns the voter to keep when the cluster shrinks to one voter. The candidates are the
    /// healthy voters on suitable nodes. The lowest ordinal wins, so that the StatefulSet can
    /// shrink.
    fn voter_to_keep(&self) -> Option<&Replica<'a>> {
        let voters = self.voters();
        let are_all_leaving = voters.iter().all(|voter| voter.is_leaving());
        let place = if are_all_leaving {
            Place::Paused
        } else {
            Place::Usable
        };
        voters
            .into_iter()
            .find(|voter| voter.is_healthy && voter.place == place)
    }

    /// Returns a step that lets a server start on another node. If the server has a local volume,
    /// the step deletes its PVC, because that volume ties the server to its node. If the server has
    /// a network disk, the step deletes only the pod, because the disk can be attached to the new
    /// node.
    fn move_away(&self, replica: &Replica) -> Option<Step> {
        let server = replica.server;
        if server.volume()?.node.is_some() {
            discard(
                server,
                "its node is leaving, so it copies the data to another node",
            )
        } else {
            server.pod_node().and(restart(server))
        }
    }

    /// Returns a step that removes a leftover learner: one that is unreachable and has the same
    /// name as a working voter.
    ///
    /// This happens when a server joins as a learner with an empty volume, and later returns to its
    /// old data as a voter. The learner can never start again.
    fn remove_namesake(&self, voter: &Server) -> Option<Step> {
        let mut members = self
            .leader
            .members
            .iter()
            .filter(|own| own.name == voter.name);
        let works = members.clone().any(|own| own.is_voter && own.is_in_contact);
        let learner = members.find(|own| !own.is_voter && !own.is_in_contact)?;
        (works && voter.is_ready() && voter.age > GRACE).then(|| Step::Remove {
            server: voter.name.clone(),
            member_id: learner.id,
        })
    }

    /// Returns a step that cleans up after a server:
    /// * If a non-voting server cannot return to its node, the step removes it from the raft
    ///   cluster. A later step deletes its PVC.
    /// * If the server is a voter, the step only removes a leftover learner with the same name.
    fn clean_up(&self, replica: &Replica) -> Option<Step> {
        // The voters are safe if one of them is on a usable node or can move to one. A voter whose
        // Node was deleted does not count as able to move. If the voters are not safe, keep this
        // server's data, because it might soon be needed.
        let has_node = |own: &Replica| self.facts.node_of(own.server).is_some();
        let is_safe =
            |own: &&Replica| own.place == Place::Usable || self.has_spare_node && has_node(own);
        let is_needed = has_node(replica) && !self.voters().iter().any(is_safe);
        let has_no_future = replica.place == Place::Gone || self.has_spare_node;
        let is_stranded = replica.has_left() && has_no_future && !is_needed;
        if replica.is_voter {
            return self.remove_namesake(replica.server);
        }
        if replica.is_member {
            return self.remove(replica).filter(|_| is_stranded);
        }
        let mut uids = replica.server.claim_uid().into_iter();
        if uids.any(|uid| self.facts.record.retiring.contains(uid)) {
            return discard(
                replica.server,
                "it has left the cluster, and joins again without data",
            );
        }
        self.move_away(replica).filter(|_| is_stranded)
    }
}
