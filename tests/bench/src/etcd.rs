//! Runs an `allocate` scenario against etcd, with one create-if-absent transaction in place of each
//! ADD. The keys stay in etcd afterwards.

#[cfg(test)]
mod tests;
mod transaction;

use berth_client::Options;
use berth_conventions::output::note;
use berth_loadtest::cluster::block_on;
use berth_loadtest::interrupt::cancellable;
use berth_loadtest::report::timeline::AddressStates;
use berth_loadtest::report::{Report, Round, System, TRANSACTION, elections};
use berth_loadtest::run::rounds::{Timed, rounds};
use berth_loadtest::scenario::Allocate;
use berth_loadtest::{Error, Watched};

use transaction::EtcdCreate;

/// Runs the scenario's rounds. The report has the costs of `watched`, and of this process.
pub fn measure(
    scenario: &Allocate,
    servers: Options,
    watched: &[Watched],
) -> Result<Report, Error> {
    let watched = [watched, &[Watched::ourselves()]].concat();
    block_on(transact(scenario, servers, &watched))
}

async fn transact(
    scenario: &Allocate,
    servers: Options,
    watched: &[Watched],
) -> Result<Report, Error> {
    let endpoints = servers.endpoints.join(", ");
    let target = cancellable(EtcdCreate::connect(servers, std::process::id().into())).await??;
    let timed = Timed::new(scenario, target.clone(), TRANSACTION);
    let on_round = |round: &Round| note(&format!("  {}", round.line()));
    let load = timed
        .monitor
        .watch(rounds(scenario, &timed, watched, on_round), || async {
            AddressStates::new()
        });
    let (rounds, elections) =
        elections::watch(std::slice::from_ref(&target), target.term(), load).await;
    let mut report = timed.report(System::Etcd, scenario, rounds?);
    report
        .notes
        .push("nodes, cidrs, warm_target and pod_facts do not apply to etcd".to_owned());
    Ok(Report {
        version: target.version().to_owned(),
        replicas: target.members(),
        request: "create-if-absent transaction".to_owned(),
        payload_bytes: target.payload_bytes(),
        target: Some(endpoints),
        elections,
        ..report
    })
}
