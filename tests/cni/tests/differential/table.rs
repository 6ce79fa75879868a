//! Gives the same Services to a cluster with kube-proxy and to one with Berth's table, and compares
//! what callers see.

mod calls;
mod cluster;
mod comparison;
mod listed;
mod service;

use berth_testkit::{is_long_run, repetitions};

use calls::Outcome;
use cluster::{Cluster, Host};
use comparison::{Comparison, Difference};
use service::{Endpoint, Kind, ROUNDS, Service};

const SHORT_RUN: u64 = 24;
const LONG_RUN: u64 = 480;
/// The number of Services that exist at the same time.
const BATCH: usize = 24;
/// A run that has not seen each of these has compared too little.
const EXPECTED: [&str; 8] = [
    "refused",
    "silent",
    "several backends",
    "source kept",
    "source replaced",
    "affinity among several backends",
    "health 200",
    "health 503",
];

/// Promise: pods, nodes and outside hosts get the same outcomes, backends, source addresses and
/// health answers from Berth's table as from kube-proxy, except as the manual lists.
/// Negative controls: a wrong outcome, backend, source address, affinity or health answer is found.
#[test]
fn callers_see_the_same_as_with_kube_proxy() {
    let _alone = crate::run_alone();
    let seeds = crate::choose_seeds(repetitions(SHORT_RUN, LONG_RUN));
    let modes = match std::env::var("BERTH_PROXY_MODE") {
        Ok(mode) => vec![mode],
        Err(_) if is_long_run() => vec!["iptables".into(), "nftables".into()],
        Err(_) => vec!["iptables".into()],
    };
    for mode in modes {
        let mut comparison =
            Comparison::new(Cluster::with_kube_proxy(&mode), Cluster::with_table());
        let report = seeds
            .chunks(BATCH)
            .find_map(|batch| play(&mut comparison, batch));
        if let Some(report) = report {
            // Else the failure would bury the report under the agents' logs.
            drop(comparison);
            panic!(
                "the table differs from mode {mode}; BERTH_SEED plays one seed alone:\n{report}"
            );
        }
        let counts = &comparison.counts;
        println!(
            "{} Services agree with mode {mode}; seen: {counts:#?}",
            seeds.len()
        );
        for what in EXPECTED.iter().filter(|_| seeds.len() as u64 >= SHORT_RUN) {
            assert!(counts.get(what) >= Some(&10), "too few of \"{what}\"");
        }
        wrong_services_are_found(&mut comparison);
    }
}

/// Plays all rounds of these seeds. Returns a report on the first round that has differences.
fn play(comparison: &mut Comparison, seeds: &[u64]) -> Option<String> {
    let histories = Vec::from_iter(seeds.iter().map(|seed| service::draw(*seed)));
    (0..ROUNDS).find_map(|round| {
        let services = Vec::from_iter(histories.iter().map(|history| history[round].clone()));
        // Each node is being deleted in one round.
        let deleted_node = (round < 2).then_some(round);
        comparison.proxied.apply(&services, deleted_node);
        comparison.table.apply(&services, deleted_node);
        let mut report = String::from_iter(comparison.compare_node_health());
        for (service, seed) in services.iter().zip(seeds) {
            let differences = comparison.compare(service);
            if !differences.is_empty() {
                report += &format!("seed {seed}, round {round}: {service:?}\n");
                report.extend(differences.iter().map(|found| format!("  {found}\n")));
            }
        }
        (!report.is_empty()).then_some(report)
    })
}

/// Gives Berth Services that each differ from kube-proxy's in one setting.
fn wrong_services_are_found(comparison: &mut Comparison) {
    let on_first_node = [0, 1].map(|at| Endpoint::ready(Host::Pod { node: 0, at }));
    let right = [0, 1, 2, 3].map(|number| Service {
        number,
        families: vec![0],
        exists: true,
        kind: Kind::LoadBalancer,
        external_local: true,
        has_affinity: number == 3,
        source_ranges: vec!["10.79.8.0/24"],
        endpoints: on_first_node.to_vec(),
        ..Service::default()
    });
    let mut wrong = right.clone();
    wrong[0].endpoints.pop();
    wrong[1].source_ranges.clear();
    wrong[2].external_local = false;
    wrong[3].has_affinity = false;
    comparison.proxied.apply(&right, None);
    comparison.table.apply(&wrong, None);
    let [backends, ranges, policy, affinity] = right.map(|service| comparison.compare(&service));

    let has_call = |found: &[Difference], is_wanted: fn(&[&Outcome], &[&Outcome]) -> bool| {
        found.iter().any(|difference| match difference {
            Difference::Call { proxied, table, .. } => {
                is_wanted(&Vec::from_iter(proxied), &Vec::from_iter(table))
            }
            Difference::Health { .. } => false,
        })
    };
    assert!(
        has_call(&backends, |proxied, table| proxied.len() == 2
            && table.len() == 1),
        "a missing backend went unnoticed"
    );
    assert!(
        backends
            .iter()
            .any(|found| matches!(found, Difference::Health { .. })),
        "a wrong count of endpoints at the health port went unnoticed"
    );
    assert!(
        has_call(&ranges, |proxied, _| proxied == [&Outcome::Silent]),
        "an ignored source range went unnoticed"
    );
    assert!(
        has_call(&policy, |proxied, table| proxied.len() == 2
            && table.len() == 2),
        "a wrong source address went unnoticed"
    );
    assert!(
        has_call(&affinity, |_, table| table.len() == 2),
        "a missing affinity went unnoticed"
    );
}
