//! Random sequences of changes. `BERTH_SEEDS` says how many; a failure names its seed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_policy::{Binding, Connection, Direction, Endpoint, Owner, Pod, Policy};
use berth_testkit_core::random::Random;
use berth_testkit_core::repetitions;

use crate::naive::{Mistake, Port, World};
use crate::random::{Generator, NAMESPACES, NODES, PORTS, PROTOCOLS};
use crate::rig::{Rig, allows};

const ROUNDS: usize = 12;
const CONNECTIONS_PER_ROUND: usize = 150;

struct Run {
    random: Generator,
    world: World,
    rig: Rig,
    generation: u64,
}

impl Run {
    fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        let mut run = Self {
            random: Generator(Random::new(seed)),
            world: World {
                mistake,
                ..World::default()
            },
            rig: Rig::default(),
            generation: 0,
        };
        NAMESPACES.iter().for_each(|name| run.relabel(name));
        (0..40).for_each(|_| run.change());
        for node in NODES {
            run.rig.watch(node);
        }
        run
    }

    fn relabel(&mut self, name: &str) {
        let labels = self.random.namespace_labels(name);
        self.world.namespaces.insert(name.into(), labels.clone());
        self.rig.model.set_namespace(name, Some(labels));
    }

    fn change(&mut self) {
        let Self {
            random, world, rig, ..
        } = self;
        let (key, address) = (random.key(), random.address());
        match random.below(20) {
            0..5 => {
                let pod = random.pod();
                world
                    .pods
                    .insert((pod.namespace.clone(), pod.name.clone()), pod.clone());
                rig.model.set_pod(pod);
            }
            5..9 => {
                let fact = random.policy();
                rig.model.set_policy(Policy::new(&fact));
                world
                    .policies
                    .insert((fact.namespace.clone(), fact.name.clone()), fact);
            }
            9..14 => self.bind(address, key),
            14 => {
                world.pods.remove(&key);
                rig.model.remove_pod(&key);
            }
            15 | 16 => {
                world.policies.remove(&key);
                rig.model.remove_policy(&key.0, &key.1);
            }
            17 => rig.model.unbind(
                address,
                world
                    .bindings
                    .remove(&address)
                    .map_or(0, |binding| binding.generation),
            ),
            18 => self.relabel(&key.0),
            _ => self.relist(address, &key),
        }
    }

    fn bind(&mut self, address: IpAddr, (namespace, name): (String, String)) {
        self.generation += 1;
        let binding = Binding {
            namespace,
            name,
            uid: self.random.uid(),
            node: String::new(),
            generation: self.generation,
        };
        self.rig.model.bind(address, binding.clone());
        // The ledger may list the end of the earlier bind second.
        if let Some(earlier) = self.world.bindings.insert(address, binding) {
            self.rig.model.unbind(address, earlier.generation);
        }
    }

    /// Objects vanish while nobody reports, and complete lists follow.
    fn relist(&mut self, address: IpAddr, key: &(String, String)) {
        let (world, model) = (&mut self.world, &mut self.rig.model);
        world.pods.remove(key);
        world.policies.remove(&self.random.key());
        world.bindings.remove(&address);
        world
            .namespaces
            .insert(key.0.clone(), self.random.namespace_labels(&key.0));
        model.replace_bindings(world.bindings.clone().into_iter().collect());
        model.replace_objects(
            world.namespaces.clone().into_iter().collect(),
            world.pods.values().cloned().collect(),
            world.policies.values().map(Policy::new).collect(),
        );
    }

    /// Watchers are woken, late, or replaced between the changes.
    fn round(&mut self) {
        let mut woken = BTreeSet::new();
        for _ in 0..=self.random.below(10) {
            self.change();
            let id = self
                .random
                .of(&Vec::from_iter(self.rig.nodes.keys().copied()));
            match self.random.below(12) {
                0..3 => woken.extend(self.rig.take_woken()),
                3..7 => drop(self.rig.pull(id)),
                7 => {
                    let node = self.rig.nodes[&id].0.clone();
                    self.rig.watch(&node);
                    self.rig.unwatch(id);
                }
                _ => {}
            }
        }
        woken.extend(self.rig.take_woken());
        woken.into_iter().for_each(|id| drop(self.rig.pull(id)));
    }

    /// Each node has its own pods, the sets that they use, and nothing else.
    fn check_shape(&self) -> Result<(), String> {
        let mut all_sets = BTreeSet::new();
        for (node, state) in self.rig.nodes.values() {
            let own = self.world.pods.iter().filter(|(_, pod)| pod.node == *node);
            let lists = state
                .pods
                .values()
                .flat_map(|pod| pod.ingress.iter().chain(&pod.egress));
            let used: BTreeSet<_> = lists.flat_map(|list| list.set_ids()).collect();
            let closed = self
                .world
                .policies
                .values()
                .filter(|fact| fact.egress.is_some());
            let closed: BTreeSet<_> = closed.map(|fact| &fact.namespace).collect();
            if !state.pods.keys().eq(own.map(|(key, _)| key))
                || !state.sets.keys().eq(&used)
                || !state.settings.egress_namespaces.iter().eq(closed)
            {
                return Err(format!("{node} has {state:?}"));
            }
            all_sets.extend(used);
        }
        if self.rig.model.sets_len() == all_sets.len() {
            Ok(())
        } else {
            Err("the model keeps sets that nobody uses".into())
        }
    }

    /// Returns how many connections were denied.
    fn check_verdicts(&mut self) -> Result<usize, String> {
        let policies: Vec<_> = self.world.policies.values().map(Policy::new).collect();
        let mut denied = 0;
        for _ in 0..CONNECTIONS_PER_ROUND {
            let random = &mut self.random;
            let (key, direction, peer) =
                (random.key(), random.of(&Direction::ALL), random.address());
            let port = (random.of(&PROTOCOLS), random.of(&PORTS));
            let Some(pod) = self.world.pods.get(&key) else {
                continue;
            };
            let expected = self.world.allows(pod, direction, peer, port);
            let (_, state) = self
                .rig
                .nodes
                .values()
                .find(|(node, _)| *node == pod.node)
                .expect("a watcher");
            let on_node = allows(state, &key, direction, peer, port);
            let traced = self.trace(&policies, pod, direction, peer, port);
            if on_node != expected || traced != (expected || self.world.holder(peer) == Some(pod)) {
                return Err(format!(
                    "{direction} of {pod:?} with {peer} on {port:?}: expected {expected}, node {on_node}, trace {traced}\n{:#?}",
                    self.world.policies
                ));
            }
            denied += usize::from(!expected);
        }
        Ok(denied)
    }

    fn trace(
        &self,
        policies: &[Policy],
        pod: &Pod,
        direction: Direction,
        peer: IpAddr,
        (protocol, port): Port,
    ) -> bool {
        let owner = |pod: &Pod| {
            Owner::Pod(
                pod.clone(),
                self.world.namespaces.get(&pod.namespace).cloned(),
            )
        };
        let own = Endpoint {
            address: None,
            owner: owner(pod),
        };
        let peer = Endpoint {
            address: Some(peer),
            owner: self.world.holder(peer).map_or(Owner::Outside, owner),
        };
        let (from, to) = match direction {
            Direction::Ingress => (&peer, &own),
            Direction::Egress => (&own, &peer),
        };
        Connection {
            from,
            to,
            protocol,
            port,
        }
        .trace(policies, direction)
        .allowed
    }
}

fn run(seed: u64, mistake: Option<Mistake>) -> Result<usize, String> {
    let mut run = Run::new(seed, mistake);
    let rounds = (0..ROUNDS).map(|_| {
        run.round();
        run.check_shape()?;
        run.check_verdicts()
    });
    rounds.sum()
}

/// Promise: after any changes, what the nodes have and what a trace says are what the specification says.
#[test]
fn nodes_and_traces_follow_the_specification() {
    let seeds = std::env::var("BERTH_SEEDS")
        .map_or(repetitions(15, 200), |text| text.parse().expect("a number"));
    let runs =
        (0..seeds).map(|seed| run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
    let percent = 100 * runs.sum::<usize>() / (seeds as usize * ROUNDS * CONNECTIONS_PER_ROUND);
    assert!(
        (10..60).contains(&percent),
        "{percent}% were denied, so one verdict is hardly tested"
    );
}

/// Promise: the comparison notices each wrong reading of the specification.
#[test]
fn a_wrong_reading_is_noticed() {
    use Mistake::*;
    for mistake in [IgnoresExcept, IgnoresUid, IgnoresEndPort, NamesOwnPort] {
        assert!(
            (0..50).any(|seed| run(seed, Some(mistake)).is_err()),
            "{mistake:?}"
        );
    }
}
