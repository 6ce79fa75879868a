//! The drill of a lost quorum: two of three servers are dead for minutes, while every node's agent is upgraded and killed in turn.
//! What running pods, DELs and ADDs see of it, and whether all is well when the servers are back.

mod adds;
mod cast;
mod survived;

use std::thread;
use std::time::{Duration, Instant};

use berth_testkit::namespace::apart;
use serde_json::json;

use crate::admin::until;
use crate::berthctl;
use crate::link::network;
use crate::site::{Plan, Site};
use cast::Cast;
pub use survived::{Adds, Survived};

/// Nodes without a cloud, and as many in it.
const NODES: usize = 2;
/// In the first round every agent is upgraded, in the second every agent is killed.
const ROUNDS_MIN: usize = 2;
/// Between two rounds after these: minutes need no more.
const PAUSE: Duration = Duration::from_secs(10);
/// What a runtime gives a DEL.
const DEL_DEADLINE_MS: u64 = 30_000;

/// Loses the quorum for at least so long; longer if the agents are not through.
pub fn drill(lost_for: Duration, say: impl Fn(&str) + Send) -> Survived {
    apart(|| Drill::new().run(lost_for, say))
}

struct Drill {
    cast: Cast,
    site: Site,
    survived: Survived,
}

// === impl Drill ===

impl Drill {
    fn new() -> Self {
        let site = Site::new(Plan {
            replicas: 3,
            routed: NODES,
            warm: adds::WARM,
            in_cloud: NODES,
            ..Plan::default()
        });
        let cast = Cast::start(&site);
        adds::await_warm(&site);
        Self {
            cast,
            site,
            survived: Survived::default(),
        }
    }

    fn run(mut self, lost_for: Duration, say: impl Fn(&str)) -> Survived {
        say("pods run, and are asked all the time; two of three servers are killed");
        for member in &mut self.site.cluster.members()[..2] {
            member.kill().expect("it is ours");
        }
        let lost = Instant::now();
        let mut round = 0;
        while round < ROUNDS_MIN || lost.elapsed() < lost_for {
            if round >= ROUNDS_MIN {
                thread::sleep(PAUSE);
            }
            self.restart_agents(round.is_multiple_of(2));
            if round < ROUNDS_MIN {
                self.add_everywhere(round);
            }
            round += 1;
        }
        self.survived.lost_for_s = lost.elapsed().as_secs_f64();
        self.come_back(say);
        self.survived.hear(self.cast.end());
        self.survived
    }

    /// One after the other, in good order or killed; behind each a pod of its node is deleted, if there is one left that may go.
    fn restart_agents(&mut self, in_order: bool) {
        let going = self.cast.next_to_go();
        let (agents, plugins) = (&mut self.site.agents, &self.site.plugins);
        let acknowledged: u32 = thread::scope(|scope| {
            let mut dels = Vec::new();
            for (at, agent) in agents.iter_mut().enumerate() {
                if in_order {
                    agent.stop()
                } else {
                    agent.kill()
                }
                agent.restart();
                let mut network = network(plugins, agent, "bridge");
                network.config()["ipam"]["deadline_ms"] = DEL_DEADLINE_MS.into();
                dels.extend(going.get(at).map(|pod| {
                    scope.spawn(move || network.del(pod, &pod.namespace.path(), None).exit == 0)
                }));
            }
            let ended = dels.into_iter().map(|del| del.join().expect("no panic"));
            ended.map(u32::from).sum()
        });
        let restarted = if in_order {
            &mut self.survived.agents_upgraded
        } else {
            &mut self.survived.agents_killed
        };
        *restarted += self.site.agents.len() as u32;
        self.survived.dels += going.len() as u32;
        self.survived.dels_acknowledged += acknowledged;
        self.cast.gone(going);
    }

    /// Ordinary pods come on every node at once.
    fn add_everywhere(&mut self, round: usize) {
        for (at, came) in adds::everywhere(&self.site, round) {
            let adds = if at < NODES {
                &mut self.survived.adds_routed
            } else {
                &mut self.survived.adds_in_cloud
            };
            adds.asked += 1;
            match came {
                Ok(served) => {
                    adds.served += 1;
                    self.cast.came(served);
                }
                Err(reason) => adds.refused_because = reason,
            }
        }
    }

    /// The servers are there again: everything that was acknowledged meanwhile becomes true, and a look finds nothing wrong.
    fn come_back(&mut self, say: impl Fn(&str)) {
        say("the servers come back");
        for member in &mut self.site.cluster.members()[..2] {
            member.restart().expect("it starts");
        }
        let ready = self.site.cluster.wait_until_ready();
        ready.unwrap_or_else(|error| panic!("{error}"));
        let back = Instant::now();
        until("everything is delivered", || {
            self.cast.differs(&self.site.admin.allocations()).is_empty()
        });
        self.survived.delivered_after_s = back.elapsed().as_secs_f64();
        let endpoints = self.site.cluster.endpoints();
        until("berthctl check finds nothing", || {
            let answer = berthctl::call(&endpoints, &["check"]);
            answer.exit == 0 && answer.json["findings"] == json!([])
        });
        self.survived.is_clean = true;
    }
}
