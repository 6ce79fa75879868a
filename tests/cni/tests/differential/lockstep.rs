//! Plays many sequences at once in both clusters, and compares them after every call.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::apart;
use berth_testkit::polling::wait_for;

use crate::barrier::Barrier;
use crate::cluster::Cluster;
use crate::listed;
use crate::objects::Lane;
use crate::program::{Program, Seen, Server};
use crate::sequence::{CALLS_PER_ROUND, Event, Host, SERVICES, Sequence, events};
use crate::settings::Setting;
use crate::witness::Witness;

/// A UDP flow becomes fast only after 10 ms. No result depends on this.
const BETWEEN_CALLS: Duration = Duration::from_millis(15);
/// Idle flows expire after two minutes, and not at the same moment in both clusters. Only a very slow run gets there.
const FLOWS_LAST: Duration = Duration::from_secs(80);

pub struct Lockstep {
    /// V1 and V2.
    pub clusters: [Cluster; 2],
    /// How often both programs saw each kind of thing, and how often each listed difference.
    pub counts: BTreeMap<&'static str, usize>,
    lanes_used: usize,
}

/// One sequence in both clusters. It ends at its first unlisted difference.
pub struct Play {
    pub sequence: Sequence,
    pub lane: Lane,
    pub transcript: String,
    pub differs: bool,
    /// A node has a rule that rejects new connections.
    rejects_new: bool,
    programs: [Program; 2],
}

impl Lockstep {
    pub fn start() -> Self {
        let clusters = thread::scope(|scope| {
            let starting = ["v1", "v2"].map(|path| scope.spawn(move || Cluster::start(path)));
            starting.map(|thread| thread.join().expect("the cluster starts"))
        });
        Self {
            clusters,
            counts: BTreeMap::new(),
            lanes_used: 0,
        }
    }

    /// The seeds must be of one batch. Returns the transcripts of those that differ, after the first round that has any.
    pub fn run(&mut self, seeds: &[u64]) -> Vec<String> {
        let mut plays = self.prepare(seeds);
        let mut flows_since = Instant::now();
        for (round, event) in events(seeds[0]).into_iter().enumerate() {
            self.begin_round(&mut plays, round, event);
            abandon_old_flows(&mut plays, &mut flows_since);
            let before = (round == 0).then(|| self.clusters[1].fast_packets());
            self.make_calls(&mut plays, round);
            if plays.iter().any(|play| play.differs) {
                break;
            }
            if let Some([to_pods, to_tunnel]) = before {
                let after = self.clusters[1].fast_packets();
                *self.counts.entry("fast to a pod").or_default() += (after[0] - to_pods) as usize;
                *self.counts.entry("fast to the tunnel").or_default() +=
                    (after[1] - to_tunnel) as usize;
            }
        }
        differing(plays)
    }

    /// The same with the objects of the first round throughout. Every second round has one of the settings, so each meets connections
    /// that are open and fast. One at a time, because a setting that takes pods off the fast path would hide the others.
    pub fn run_with(&mut self, seeds: &[u64], settings: &[Setting]) -> Vec<String> {
        let mut plays = self.prepare(seeds);
        let mut flows_since = Instant::now();
        self.begin_round(&mut plays, 0, Event::Nothing);
        for (setting, round) in settings.iter().zip((0..).step_by(2)) {
            abandon_old_flows(&mut plays, &mut flows_since);
            let witnesses = self.open_witnesses();
            self.make_calls(&mut plays, round);
            self.configure(&mut plays, setting.node, &setting.add);
            self.wait_until_obeyed(witnesses, setting);
            for play in &mut plays {
                play.rejects_new = setting.rejects_new();
            }
            self.make_calls(&mut plays, round + 1);
            self.configure(&mut plays, setting.node, &setting.remove);
            self.clusters.iter().for_each(Cluster::forget_path_mtus);
            for play in &mut plays {
                play.rejects_new = false;
                for program in &mut play.programs {
                    program.avoid_half_open(round + 1);
                }
            }
            *self
                .counts
                .entry("settings met by fast packets")
                .or_default() += 1;
        }
        self.open_witnesses();
        differing(plays)
    }

    /// Runs the command on this node of both clusters.
    pub fn configure(&self, plays: &mut [Play], node: usize, command: &str) {
        for cluster in &self.clusters {
            cluster.configure(node, command);
        }
        for play in plays.iter_mut().filter(|play| !play.differs) {
            play.transcript += &format!(" node {node}: {command}\n");
        }
    }

    /// Returns when V2 is at full speed.
    fn open_witnesses(&self) -> [Witness; 2] {
        let [v1, v2] = &self.clusters;
        let fast = Barrier::with(v1.namespace(Host::Open(0)), |barrier| {
            Witness::open_fast(v2, barrier)
        });
        v2.wait_for_agents();
        [Witness::open(v1), fast]
    }

    fn wait_until_obeyed(&self, [v1, v2]: [Witness; 2], setting: &Setting) {
        Barrier::with(self.clusters[0].namespace(Host::Open(0)), |barrier| {
            let expected = v1.segment_sizes(barrier);
            let what =
                format!("an open connection fares as on V1 ({expected:?}) under {setting:?}");
            wait_for(&what, || v2.segment_sizes(barrier) == expected);
        });
        self.clusters[1].wait_for_agents();
    }

    pub fn prepare(&mut self, seeds: &[u64]) -> Vec<Play> {
        self.clusters.iter().for_each(Cluster::flush_conntrack);
        let mut lanes = BTreeMap::new();
        let play = |seed: &u64| {
            let sequence = Sequence::new(*seed);
            let (lane, servers) = lanes
                .entry(seed % SERVICES)
                .or_insert_with(|| {
                    self.lanes_used += 1;
                    let lane = Lane::new(self.lanes_used);
                    (
                        lane,
                        self.clusters
                            .each_ref()
                            .map(|cluster| Server::start_all(cluster, &sequence, lane)),
                    )
                })
                .clone();
            Play {
                programs: servers.map(|servers| Program::new(*seed, lane, servers)),
                transcript: format!(
                    "seed {seed}, without a server: {:?}\n",
                    sequence.without_server
                ),
                differs: false,
                rejects_new: false,
                sequence,
                lane,
            }
        };
        apart(|| seeds.iter().map(play).collect())
    }

    pub fn begin_round(&mut self, plays: &mut [Play], round: usize, event: Event) {
        thread::scope(|scope| {
            for cluster in &mut self.clusters {
                let objects = plays
                    .iter()
                    .flat_map(|play| play.objects(cluster, round, event))
                    .collect();
                scope.spawn(move || cluster.begin_round(objects, event));
            }
        });
        for play in plays.iter_mut().filter(|play| !play.differs) {
            let now = &play.sequence.rounds[round];
            play.transcript += &format!(
                " round {round}: {event:?}, {:?}, [ingress, egress] {:?}\n",
                now.service, now.policies
            );
        }
    }

    pub fn make_calls(&mut self, plays: &mut [Play], round: usize) {
        Barrier::with(self.clusters[0].namespace(Host::Open(0)), |barrier| {
            let turn = |play: &Play| play.sequence.seed / SERVICES;
            for step in 0..CALLS_PER_ROUND {
                thread::sleep(BETWEEN_CALLS);
                for plays in plays.chunk_by_mut(|play, next| turn(play) == turn(next)) {
                    for play in plays.iter_mut().filter(|play| !play.differs) {
                        play.call(&self.clusters, round, step);
                    }
                    barrier.wait();
                    for play in plays.iter_mut().filter(|play| !play.differs) {
                        for what in play.compare(&self.clusters, round, step) {
                            *self.counts.entry(what).or_default() += 1;
                        }
                    }
                    barrier.wait();
                }
            }
        });
    }
}

impl Play {
    fn objects(&self, cluster: &Cluster, round: usize, event: Event) -> Vec<Report> {
        let round = &self.sequence.rounds[round];
        let mut all = vec![
            self.lane
                .endpoints(&round.service, |host| cluster.addresses(host)),
        ];
        all.extend(self.lane.service(&round.service));
        if event != Event::NoPolicies {
            all.extend(self.lane.policies(round));
        }
        all
    }

    fn call(&mut self, clusters: &[Cluster; 2], round: usize, step: usize) {
        let (number, call) = self.sequence.rounds[round].calls[step];
        for (program, cluster) in self.programs.iter_mut().zip(clusters) {
            // With V2 a Service shares its backend's path MTU, as the manual lists. So each call learns it anew.
            cluster.forget_path_mtus();
            program.call(cluster, number, call);
        }
    }

    /// Returns what to count.
    fn compare(&mut self, clusters: &[Cluster; 2], round: usize, step: usize) -> Vec<&'static str> {
        let (number, call) = self.sequence.rounds[round].calls[step];
        let [v1, v2] =
            [0, 1].map(|side| self.programs[side].observe(&clusters[side], number, call));
        self.transcript += &format!("  socket {number}: {call:?}");
        if v1 == v2 {
            self.transcript += &format!(" -> {}\n", show(&v1));
            return v1.iter().map(|(what, _)| *what).collect();
        }
        let listed = if self.rejects_new
            && listed::rejects_reused_port(&self.sequence, round, step, &v1, &v2)
        {
            self.programs.iter_mut().for_each(Program::abandon_flows);
            Some("listed: a reused port is new")
        } else {
            listed::find(&self.sequence, round, step, &v1, &v2)
        };
        self.differs = listed.is_none();
        self.transcript += &format!(
            " {}\n    V1: {}\n    V2: {}\n",
            listed.unwrap_or("DIFFERS"),
            show(&v1),
            show(&v2)
        );
        listed.into_iter().collect()
    }
}

fn abandon_old_flows(plays: &mut [Play], since: &mut Instant) {
    if since.elapsed() > FLOWS_LAST {
        plays
            .iter_mut()
            .flat_map(|play| &mut play.programs)
            .for_each(Program::abandon_flows);
        *since = Instant::now();
    }
}

/// The transcripts of those that differ.
fn differing(plays: Vec<Play>) -> Vec<String> {
    let differing = plays.into_iter().filter(|play| play.differs);
    differing.map(|play| play.transcript).collect()
}

fn show(seen: &Seen) -> String {
    if seen.is_empty() {
        return "nothing".into();
    }
    Vec::from_iter(seen.iter().map(|(what, text)| format!("{what}: {text}"))).join("; ")
}
