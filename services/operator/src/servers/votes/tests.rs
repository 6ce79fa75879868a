//! Drives the steps against a model of Kubernetes and of the leader, with random node events and an operator that crashes.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRng, TestRunner};

use super::*;

#[derive(Clone, Copy, Debug, Default)]
struct Node {
    is_cordoned: bool,
    is_drained: bool,
    is_off: bool,
    is_deleted: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Server {
    /// The node of its volume.
    volume: Option<usize>,
    last_node: Option<usize>,
    is_scheduled: bool,
    role: Option<Role>,
    /// The server's volume has its member's data.
    has_data: bool,
    is_retiring: bool,
    /// The operator's last mark for the disruption budgets.
    must_stay: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// Takes every running or silent server for healthy.
    HealthIgnored,
    NoBudget,
}

#[derive(Clone, Debug)]
struct World {
    nodes: Vec<Node>,
    servers: [Server; 3],
    bug: Option<Bug>,
}

type Verdict = Result<(), &'static str>;

impl World {
    fn new(nodes: usize, bug: Option<Bug>) -> Self {
        let mut world = Self {
            nodes: vec![Node::default(); nodes],
            servers: Default::default(),
            bug,
        };
        world.servers[0] = Server {
            volume: Some(0),
            role: Some(Role::Voter),
            has_data: true,
            ..Server::default()
        };
        world.settle().expect("a quiet start");
        world
    }

    fn is_usable(&self, at: usize) -> bool {
        !self.nodes[at].is_cordoned && !self.nodes[at].is_off
    }

    fn spare(&self) -> Option<usize> {
        (0..self.nodes.len()).find(|at| {
            self.is_usable(*at) && self.servers.iter().all(|one| one.volume != Some(*at))
        })
    }

    fn runs(&self, server: &Server) -> bool {
        server.is_scheduled && server.volume.is_some_and(|at| !self.nodes[at].is_off)
    }

    fn is_healthy(&self, server: &Server) -> bool {
        self.runs(server) && server.has_data && server.role.is_some()
    }

    fn voters(&self) -> Vec<Server> {
        self.servers
            .into_iter()
            .filter(|one| one.role == Some(Role::Voter))
            .collect()
    }

    fn has_leader(&self) -> bool {
        self.voters()
            .iter()
            .filter(|one| self.is_healthy(one))
            .count()
            * 2
            > self.voters().len()
    }

    fn layout(&self) -> Layout {
        let replica = |(at, server): (usize, &Server)| Replica {
            name: at.to_string(),
            role: server.role,
            place: match server
                .volume
                .or(server.last_node.filter(|_| server.role.is_some()))
                .map(|at| self.nodes[at])
            {
                None => NodeState::Nowhere,
                Some(node) if node.is_deleted => NodeState::Deleted,
                Some(node) if node.is_off && (server.is_scheduled || !node.is_cordoned) => {
                    NodeState::Doubtful
                }
                Some(node) if node.is_cordoned => NodeState::Cordoned,
                Some(_) => NodeState::Usable,
            },
            is_scheduled: server.is_scheduled,
            is_tied: server.volume.is_some(),
            is_healthy: self.is_healthy(server) || self.bug == Some(Bug::HealthIgnored),
            is_retiring: server.is_retiring,
        };
        Layout {
            replicas: self.servers.iter().enumerate().map(replica).collect(),
            has_spare_node: self.spare().is_some(),
            is_operator_evicted: self
                .nodes
                .iter()
                .any(|node| node.is_drained && !node.is_deleted),
            is_pair_overdue: true,
            ..Layout::default()
        }
    }

    /// One round of the operator, which crashes after so many writes.
    fn operate(&mut self, writes: usize) -> Verdict {
        let layout = self.layout();
        let step = layout.next_step().filter(|_| self.has_leader());
        let index = |name: &String| name.parse::<usize>().expect("a number");
        if let Some(Step::Remove(name)) = &step {
            self.servers[index(name)].is_retiring = true;
        }
        for (server, replica) in self.servers.iter_mut().zip(&layout.replicas).take(writes) {
            server.must_stay = layout.must_stay(replica) && self.bug != Some(Bug::NoBudget);
        }
        match &step.filter(|_| writes > 3) {
            None => return Ok(()),
            Some(Step::Promote(name)) => self.servers[index(name)].role = Some(Role::Voter),
            Some(Step::Remove(name)) => self.servers[index(name)].role = None,
            Some(Step::Discard(name)) => {
                let server = &mut self.servers[index(name)];
                *server = Server {
                    role: server.role,
                    last_node: server.last_node,
                    ..Server::default()
                };
            }
        }
        self.has_leader()
            .then_some(())
            .ok_or("a step has cost the majority")
    }

    /// The next thing that the scheduler or the leader does for one server.
    fn advance(&mut self, at: usize) {
        let mut server = self.servers[at];
        if !server.is_scheduled {
            server.volume = server.volume.or(self.spare());
            server.is_scheduled = server.volume.is_some_and(|node| self.is_usable(node));
        } else if self.runs(&server) && self.has_leader() && !server.has_data {
            server.has_data = server.role.is_some();
            server.role.get_or_insert(Role::Learner);
        }
        if self.is_healthy(&server) || server.last_node.is_none() {
            server.last_node = server.volume;
        }
        self.servers[at] = server;
        if self.servers.iter().all(|one| self.is_healthy(one)) {
            self.servers
                .iter_mut()
                .for_each(|one| one.role = Some(Role::Voter));
        }
    }

    /// Evicts the servers of drained nodes, as far as the budgets allow.
    fn evict(&mut self) -> Verdict {
        for at in 0..3 {
            let server = self.servers[at];
            let voters = self.voters();
            let is_allowed = !server.must_stay
                && (voters.len() < 3 || voters.iter().all(|one| self.is_healthy(one)));
            if is_allowed
                && self.runs(&server)
                && server
                    .volume
                    .is_some_and(|node| self.nodes[node].is_drained)
            {
                let had_leader = self.has_leader();
                self.servers[at].is_scheduled = false;
                if had_leader
                    && !self.has_leader()
                    && (voters.len() > 1 || (0..self.nodes.len()).any(|at| self.is_usable(at)))
                {
                    return Err("an eviction has cost the majority");
                }
            }
        }
        Ok(())
    }

    fn drain(&mut self, at: usize) {
        self.nodes[at].is_cordoned = true;
        self.nodes[at].is_drained = true;
    }

    fn happen(&mut self, event: u8, choice: usize) -> Verdict {
        let living = Vec::from_iter((0..self.nodes.len()).filter(|at| !self.nodes[*at].is_deleted));
        let at = living.get(choice % living.len().max(1)).copied();
        match (event, at) {
            (0, _) | (_, None) => self.nodes.push(Node::default()),
            (1, Some(at)) => self.nodes[at] = Node::default(),
            (2, Some(at)) => self.nodes[at].is_cordoned = true,
            (3 | 4, Some(at)) => self.drain(at),
            (5, Some(at)) => self.nodes[at].is_off = true,
            (6, Some(at)) => {
                self.nodes[at].is_off = true;
                self.nodes[at].is_deleted = true;
                self.servers
                    .iter_mut()
                    .filter(|one| one.volume == Some(at))
                    .for_each(|one| one.is_scheduled = false);
            }
            (7..=14, _) => self.operate(choice % 8)?,
            _ => self.advance(choice % 3),
        }
        // An operator that has not seen a new node yet cannot hold an eviction for it.
        if event < 2 || at.is_none() {
            self.operate(3)?;
        }
        self.evict()
    }

    fn settle(&mut self) -> Verdict {
        for _ in 0..30 {
            (0..3).for_each(|at| self.advance(at));
            self.operate(usize::MAX)?;
            self.evict()?;
        }
        Ok(())
    }

    /// Once all machines answer, each drain must end, and the votes must be where they belong.
    fn finish(&mut self) -> Verdict {
        self.nodes
            .iter_mut()
            .for_each(|node| node.is_off = node.is_deleted);
        self.settle()?;
        if !self.has_leader() {
            return Ok(());
        }
        let usable = (0..self.nodes.len())
            .filter(|at| self.is_usable(*at))
            .count();
        let existing = self.nodes.iter().filter(|node| !node.is_deleted).count();
        let healthy = self
            .servers
            .iter()
            .filter(|one| self.is_healthy(one))
            .count();
        if self
            .servers
            .iter()
            .any(|one| self.runs(one) && one.volume.is_some_and(|at| self.nodes[at].is_drained))
        {
            return Err("a drain hangs");
        }
        let is_right = match self.voters().len() {
            1 => usable < 3,
            3 => existing >= 3,
            _ => false,
        };
        (is_right && healthy >= usable.min(3))
            .then_some(())
            .ok_or("the votes are misplaced")
    }
}

fn search(bug: Option<Bug>) -> Result<(), String> {
    let config = Config {
        cases: 2_000,
        failure_persistence: None,
        ..Config::default()
    };
    let random = TestRng::deterministic_rng(config.rng_algorithm);
    let plans = (
        1..5_usize,
        prop::collection::vec((0..24_u8, 0..120_usize), 0..60),
    );
    let outcome = TestRunner::new_with_rng(config, random).run(&plans, |(nodes, events)| {
        let mut world = World::new(nodes, bug);
        let played = events
            .into_iter()
            .try_for_each(|(event, choice)| world.happen(event, choice));
        played
            .and_then(|()| world.finish())
            .map_err(|cause| TestCaseError::fail(format!("{cause}: {world:?}")))
    });
    outcome.map_err(|error| error.to_string())
}

/// Promise: whatever the nodes do, and wherever the operator crashes, Berth itself loses no majority, and every drain ends.
#[test]
fn no_majority_is_lost() {
    assert_eq!(search(None), Ok(()));
}

/// Promise (negative control): the search finds an operator that ignores its servers' health, or sets no budget.
#[test]
fn the_search_finds_planted_bugs() {
    assert!(
        search(Some(Bug::HealthIgnored))
            .expect_err("found")
            .contains("a step has cost")
    );
    assert!(
        search(Some(Bug::NoBudget))
            .expect_err("found")
            .contains("an eviction has cost")
    );
}

/// Promise: one drained node of three, or a silent one, changes no member. A second drain does (the control).
#[test]
fn maintenance_changes_no_member() {
    let voters_after = |events: &[(u8, usize)]| {
        let mut world = World::new(3, None);
        for (event, node) in events {
            world
                .happen(*event, *node)
                .and_then(|()| world.settle())
                .expect("no loss");
        }
        world.voters().iter().filter(|one| one.has_data).count()
    };
    assert_eq!(voters_after(&[(3, 2)]), 3);
    assert_eq!(voters_after(&[(5, 2), (3, 2), (3, 1)]), 3);
    assert_eq!(voters_after(&[(3, 2), (3, 1)]), 1);
}

fn healthy(roles: &[Option<Role>]) -> Layout {
    let replica = |(at, role): (usize, &Option<Role>)| Replica {
        name: at.to_string(),
        role: *role,
        place: role.map_or(NodeState::Nowhere, |_| NodeState::Usable),
        is_healthy: role.is_some(),
        ..Replica::default()
    };
    Layout {
        replicas: roles.iter().enumerate().map(replica).collect(),
        must_shrink: true,
        ..Layout::default()
    }
}

/// Promise: the highest member makes way for a server without a node. Controls: a voter with a learner keeps its name, and nothing
/// changes beside a cordon.
#[test]
fn the_stateful_set_can_always_shrink() {
    let voter = Some(Role::Voter);
    let learner = Some(Role::Learner);
    let renamed = |layout: &Layout| {
        layout
            .renaming()
            .map(|[to, from]| format!("{} to {}", from.name, to.name))
    };
    assert_eq!(
        renamed(&healthy(&[voter, None, learner])).as_deref(),
        Some("2 to 1")
    );
    let with_learner = healthy(&[None, learner, voter]);
    assert_eq!(renamed(&with_learner), None);
    assert_eq!(with_learner.next_step(), Some(Step::Promote("1".into())));
    let mut alone = healthy(&[None, None, voter]);
    assert_eq!(renamed(&alone).as_deref(), Some("2 to 0"));
    alone.replicas[2].place = NodeState::Cordoned;
    assert_eq!(renamed(&alone), None);
}

/// Promise: a drained voter keeps its data while the only free node is not ready. Control: it moves to a ready one.
#[test]
fn no_voter_moves_to_a_starting_node() {
    let mut layout = healthy(&[Some(Role::Voter); 3]);
    layout.replicas[0].place = NodeState::Cordoned;
    layout.replicas[0].is_tied = true;
    layout.has_spare_node = true;
    assert_eq!(layout.next_step(), Some(Step::Discard("0".into())));
    layout.is_spare_starting = true;
    assert_eq!(layout.next_step(), None);
}
