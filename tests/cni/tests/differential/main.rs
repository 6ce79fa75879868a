//! Programs see the same with DataPath V2 as with V1, and the same with Berth's table for Services
//! as with the real kube-proxy. See README.md.

mod barrier;
mod closing;
mod cluster;
mod listed;
mod lockstep;
mod objects;
mod ports;
mod program;
mod sequence;
mod settings;
mod table;
mod witness;

use std::time::Instant;

use berth_testkit::repetitions;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, Signal, getrlimit, setrlimit};

use lockstep::Lockstep;
use sequence::{BATCH, Event, Host, ROUNDS, SERVICES, Service};

const SHORT_RUN: u64 = 40;
/// So many sequences of the short run meet the settings.
const SHORT_REPLAY: usize = 10;
const SHORT_SETTINGS: usize = 10;
const LONG_RUN: u64 = 1_000;
/// A run that lacks one of these has compared too little, or has not used eBPF.
const EXPECTED: [&str; 10] = [
    "accepted by",
    "received by",
    "client reads",
    "server reads",
    "recvfrom",
    "getpeername",
    "TCP_MAXSEG",
    "settings met by fast packets",
    "fast to a pod",
    "fast to the tunnel",
];

/// Promise: through endpoint changes, policies, restarts and the nodes' settings, socket calls have the same results on both data paths,
/// and closed connections leave the same in conntrack, except as the manual lists.
/// Negative controls: wrong backends in eBPF are found, and so is a rule that the agent has not seen.
#[test]
fn programs_see_the_same_on_both_paths() {
    let _alone = run_alone();
    let seeds = choose_seeds(repetitions(SHORT_RUN, LONG_RUN));
    let count = seeds.len() as u64;
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("up to the hard limit");

    let began = Instant::now();
    let mut lockstep = Lockstep::start();
    lockstep.clusters.iter().for_each(closing::check);
    an_ignored_rule_is_found(&mut lockstep);
    wrong_backends_are_found(&mut lockstep);
    for batch in seeds.chunk_by(|one, next| one / BATCH == next / BATCH) {
        println!(
            "{:.0?}: playing {} seeds from {}",
            began.elapsed(),
            batch.len(),
            batch[0]
        );
        let mut transcripts = lockstep.run(batch);
        println!("{:.0?}: again with the nodes' settings", began.elapsed());
        let again = &batch[..batch.len().min(repetitions(SHORT_REPLAY, usize::MAX))];
        let mut drawn = settings::draw(batch[0]);
        // A single seed may come from the long run, so it meets all settings.
        if setting("BERTH_SEED").is_none() {
            drawn.truncate(repetitions(SHORT_SETTINGS, usize::MAX));
        }
        for some in drawn.chunks(ROUNDS / 2) {
            transcripts.extend(lockstep.run_with(again, some));
        }
        if !transcripts.is_empty() {
            // Else the failure would bury the transcripts under the agents' logs.
            drop(lockstep);
            panic!(
                "V2 differs from V1; BERTH_SEED plays one seed alone:\n{}",
                transcripts.join("\n")
            );
        }
    }
    let counts = &lockstep.counts;
    println!("{count} sequences agree; seen: {counts:#?}");
    for what in EXPECTED.iter().filter(|_| count >= SHORT_RUN) {
        assert!(counts.get(what) >= Some(&10), "too few of \"{what}\"");
    }
}

/// Waits until no other test of this program runs. A process that another test started would hold
/// copies of the sockets for a moment, and delay their closing.
fn run_alone() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock()
}

/// Returns the seeds that `BERTH_SEED` and `BERTH_SEEDS` ask for, or else `usual_count` seeds.
fn choose_seeds(usual_count: u64) -> Vec<u64> {
    let first = setting("BERTH_SEED");
    let count = setting("BERTH_SEEDS").unwrap_or(first.map_or(usual_count, |_| 1));
    Vec::from_iter((first.unwrap_or(0)..).take(count as usize))
}

fn setting(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.trim().parse().expect("a number"))
}

/// The rule comes and goes while V2's agent is stopped, so open connections stay fast and pass it.
fn an_ignored_rule_is_found(lockstep: &mut Lockstep) {
    let rule = settings::stateless_drop();
    let mut plays = lockstep.prepare(&Vec::from_iter(
        (0..BATCH).filter(|seed| seed % SERVICES < 6),
    ));
    lockstep.begin_round(&mut plays, 0, Event::NoPolicies);
    lockstep.make_calls(&mut plays, 0);
    plays.retain(|play| !play.differs);
    lockstep.clusters[1].signal_agent(rule.node, Signal::STOP);
    lockstep.configure(&mut plays, rule.node, &rule.add);
    lockstep.make_calls(&mut plays, 1);
    lockstep.configure(&mut plays, rule.node, &rule.remove);
    lockstep.clusters[1].signal_agent(rule.node, Signal::CONT);
    let found = plays
        .iter()
        .any(|play| play.differs && play.transcript.contains("V2: server reads"));
    assert!(found, "the negative control's ignored rule went unnoticed");
}

/// Berth gets another backend than kube-proxy, in both clusters. That shows only where eBPF translates.
fn wrong_backends_are_found(lockstep: &mut Lockstep) {
    let mut plays = lockstep.prepare(&Vec::from_iter(
        (0..BATCH).filter(|seed| seed % SERVICES < 6),
    ));
    lockstep.begin_round(&mut plays, 0, Event::NoPolicies);
    for cluster in &mut lockstep.clusters {
        cluster.kubernetes.report(plays.iter().map(|play| {
            let wrong = Service {
                ready: Some(Host::Open(0)),
                terminating: None,
                ..play.sequence.rounds[0].service
            };
            play.lane.endpoints(&wrong, |host| cluster.addresses(host))
        }));
        cluster.settle();
    }
    lockstep.make_calls(&mut plays, 0);
    let found = plays
        .iter()
        .any(|play| play.differs && play.transcript.contains("V2: accepted by: Open(0)"));
    assert!(
        found,
        "the negative control's wrong backends went unnoticed"
    );
    lockstep.counts.clear();
}
