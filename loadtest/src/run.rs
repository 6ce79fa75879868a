//! Runs one load test: it prepares the cluster, applies the load in rounds, checks the addresses,
//! and builds the report.

pub mod rounds;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use berth_client::Client;
use berth_conventions::output::note;

use crate::audit::Audit;
use crate::book::AddressBook;
use crate::churn::{self, BerthDriver, address_states};
use crate::cluster::block_on;
use crate::interrupt::{cancellable, with_grace};
use crate::processes::Watched;
use crate::report::{ADD, Correctness, Report, Round, System, elections};
use crate::scenario::{Allocate, Churn, Scenario, replay};
use crate::setup::{self, Keep, Prepared, Requirements};
use crate::target::BerthAdd;
use crate::{Cluster, Error, audit};
use rounds::{Timed, rounds};

/// After a signal, the final comparison with the servers' allocations gets this much time to
/// finish. It is short because SIGTERM is often followed by SIGKILL ten seconds later.
const AUDIT_WITHIN: Duration = Duration::from_secs(4);

/// The scenario to run, and the servers to run it against.
#[derive(Clone, Debug)]
pub struct Plan {
    pub scenario: Scenario,
    pub cluster: Cluster,
    /// The processes whose CPU time and memory are reported. The load tester itself and any local
    /// servers are always included.
    pub watched: Vec<Watched>,
}

/// Runs the plan on this thread until it ends or a signal arrives, and then cleans up. The clean-up
/// may be slow or fail, so `publish` is called with the report before it.
pub fn run<T>(plan: &Plan, publish: impl FnOnce(&Report) -> Result<T, Error>) -> Result<T, Error> {
    let report = run_once(plan, None, |round| note(&format!("  {}", round.line())));
    plan.cluster
        .finish(report.and_then(|report| publish(&report)))
}

/// Runs the plan repeatedly with more or fewer pods, to find the highest churn that meets the
/// thresholds. `publish` is called as in [`run`].
pub fn search<T>(
    plan: &Plan,
    trials_max: u32,
    publish: impl FnOnce(&Report) -> Result<T, Error>,
) -> Result<T, Error> {
    // Track the number of remaining trials, to estimate how many calls the whole search will make.
    // The user sees and confirms that estimate only once, before the first trial. So it assumes the
    // worst case, in which the load doubles in every trial.
    let mut trials_left = trials_max;
    let report = crate::search::search(&plan.scenario, trials_max, |scenario| {
        // Clean up after the previous trial now, rather than at its end. This way, the last trial
        // is cleaned up only after the report has been written.
        plan.cluster.finish(Ok(()))?;
        let multiple = 2_u64.saturating_pow(trials_left) - 1;
        trials_left = trials_left.saturating_sub(1);
        run_once(
            &Plan {
                scenario,
                ..plan.clone()
            },
            Some(multiple),
            |_| {},
        )
    });
    plan.cluster
        .finish(report.and_then(|report| publish(&report)))
}

/// Runs the scenario once, without cleaning up.
///
/// `search_multiple` is set during a search. This trial and all later ones will together make at
/// most that many times the calls of this trial.
fn run_once(
    plan: &Plan,
    search_multiple: Option<u64>,
    on_round: impl Fn(&Round),
) -> Result<Report, Error> {
    let mut watched = plan.watched.clone();
    let cluster = &plan.cluster;
    watched.extend(cluster.servers());
    watched.push(Watched::ourselves());
    block_on(async {
        match &plan.scenario {
            Scenario::Allocate(story) => allocate(story, cluster, &watched, on_round).await,
            Scenario::Churn(story) => {
                let report = run_churn(story, cluster, &watched, search_multiple).await?;
                report.rounds.iter().for_each(on_round);
                Ok(report)
            }
        }
    })
}

async fn allocate(
    scenario: &Allocate,
    cluster: &Cluster,
    watched: &[Watched],
    on_round: impl Fn(&Round),
) -> Result<Report, Error> {
    let open: u64 = scenario
        .open_loop_per_second
        .iter()
        .map(|rate| 2 * u64::from(*rate))
        .sum();
    let per_second = open + scenario.in_flight.len() as u64 * setup::FASTEST_PER_SECOND;
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &scenario.cidrs,
        nodes: scenario.nodes,
        warm_target: scenario.warm_target,
        cooling_ms: 0,
        seed: scenario.seed,
        facts: scenario.pod_facts.then(BerthAdd::pods_known_before),
        calls: per_second * (u64::from(scenario.seconds) + u64::from(scenario.warm_up_seconds)),
        keep: Keep::OnOwnCluster,
    };
    let prepared = Arc::new(cancellable(setup::prepare(cluster, wanted)).await??);
    let target = cancellable(BerthAdd::connect(Arc::clone(&prepared))).await??;
    let servers = election_clients(cluster, &prepared)?;
    let timed = Timed::new(scenario, target.clone(), ADD);
    let load = timed
        .monitor
        .watch(rounds(scenario, &timed, watched, on_round), || {
            address_states(&prepared)
        });
    let (rounds, elections) = elections::watch(&servers, prepared.term, load).await;
    let report = Report {
        request: ADD.to_owned(),
        payload_bytes: target.payload_bytes(),
        elections,
        ..timed.report(System::Berth, scenario, rounds?)
    };
    Ok(add_audit(report, cluster, &prepared, &target.into_book()).await)
}

async fn run_churn(
    story: &Churn,
    cluster: &Cluster,
    watched: &[Watched],
    search_multiple: Option<u64>,
) -> Result<Report, Error> {
    let story = &mut story.clone();
    let is_measurement = search_multiple.is_none() && story.has_only_short_forms();
    story.thresholds.forbid_full_subnets();
    let forecast = churn::forecast(story)?;
    let wanted = Requirements {
        prefix: setup::PREFIX,
        cidrs: &story.cidrs,
        nodes: story.nodes,
        warm_target: story.warm_target,
        cooling_ms: replay::cooling_ms(story),
        seed: story.seed,
        facts: Some(Vec::new()),
        calls: story
            .pod_starts()
            .saturating_mul(2)
            .saturating_mul(search_multiple.unwrap_or(1)),
        keep: if is_measurement {
            Keep::OnOwnCluster
        } else {
            Keep::Nothing
        },
    };
    let prepared = cancellable(setup::prepare_in_zones(cluster, wanted, story.zones())).await??;
    let servers = election_clients(cluster, &prepared)?;
    let driver = Rc::new(cancellable(BerthDriver::connect(prepared)).await??);
    let load = churn::play(story, Rc::clone(&driver), System::Berth, watched);
    let (report, elections) = elections::watch(&servers, driver.prepared.term, load).await;
    let mut report = Report {
        elections,
        ..report?
    };
    report.request = "pods' ADD and DEL".to_owned();
    report.payload_bytes = driver.payload_bytes();
    let cidrs: Vec<_> = driver
        .prepared
        .subnets
        .iter()
        .map(|subnet| subnet.cidr.as_str())
        .collect();
    report.judge_forecast(forecast, &cidrs);
    report.notes.extend(story.address_warnings());
    Ok(add_audit(report, cluster, &driver.prepared, &driver.book.take()).await)
}

/// Returns the clients with which elections are detected. There is one for each configured
/// endpoint. One more follows the leader, even to a server that is not among those endpoints.
fn election_clients(cluster: &Cluster, prepared: &Prepared) -> Result<Vec<Client>, Error> {
    let client = cluster.client()?;
    let given = prepared
        .options
        .endpoints
        .iter()
        .filter_map(|endpoint| client.only(endpoint).ok());
    Ok(given.chain([prepared.client.clone()]).collect())
}

/// Completes the report. It adds details about the servers, and compares the tester's own record of
/// addresses (`book`) with the servers' list of allocations.
async fn add_audit(
    mut report: Report,
    cluster: &Cluster,
    prepared: &Prepared,
    book: &AddressBook,
) -> Report {
    let kind = if cluster.servers().is_empty() {
        "cluster"
    } else {
        "the local cluster"
    };
    report.target = Some(format!(
        "{kind} {} at {}",
        prepared.cluster_id,
        prepared.options.endpoints.join(", ")
    ));
    let failed = |error| Audit {
        error: Some(error),
        ..Audit::default()
    };
    let audit = match with_grace(
        AUDIT_WITHIN,
        audit::list(&prepared.client, &prepared.container_id_prefix()),
    )
    .await
    {
        Ok(Ok(mut listed)) => {
            if report.interrupted {
                // Ignore the addresses of allocations whose ADD or DEL got no answer. Those calls
                // may still take effect while the list is being read, and move an address to
                // another allocation. The address could then appear on two pages, and look like a
                // duplicate.
                for line in listed
                    .iter_mut()
                    .filter(|line| book.is_doubtful(&line.container_id))
                {
                    line.addresses.clear();
                }
            }
            audit::compare(book, &listed)
        }
        Ok(Err(error)) => failed(error.to_string()),
        Err(_) => {
            report.set_interrupted(0);
            failed(format!(
                "the servers did not list their allocations within {} s of the interruption",
                AUDIT_WITHIN.as_secs()
            ))
        }
    };
    report.set_correctness(Correctness::new(
        book.counts().clone(),
        book.faults().to_vec(),
        audit,
    ));
    report.version = prepared.version.clone();
    report.replicas = prepared.members;
    if let Some(tester) = &mut report.tester {
        // Read the peak memory again, because the comparison needs more memory than the load did.
        tester.resident_peak_bytes = Watched::ourselves().peak_bytes().unwrap_or(0);
    }
    report
}
