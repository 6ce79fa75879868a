//! Implements `kubectl berth recover` without a subcommand, which rebuilds the cluster from the
//! data of a surviving server.

use berth_conventions::output::note;
use berth_disks::{Candidate, choose};
use clap::ValueEnum;

use super::servers::{Progress, Servers};
use super::survivors::{self, Published, Survivor};
use super::task::{OLD_DATA, Task};
use super::{Options, Source, backups, copy};
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::text;
use berthctl_common::output::Document;
use berthctl_common::output::view::rebuild::{Dismissed, Plan};

const RESTORE: &str = "restore a backup with `kubectl berth restore`";

/// What to do if the operator has found a second ledger on the nodes, for example one left by an
/// earlier installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OtherLedger {
    /// Continue with that ledger's claims and history, in place of the present ledger
    Continue,
    /// Continue without that ledger; its folders stay on the nodes
    Dismiss,
}

/// Runs the whole recovery. It uses only Kubernetes until the servers are running again.
pub async fn run(
    options: Options,
    other_ledger: Option<OtherLedger>,
    connection: &Connection,
) -> Result<Box<dyn Document>, Error> {
    let servers = options.servers(connection)?;
    let published = Published::read(&servers)?;
    if other_ledger == Some(OtherLedger::Dismiss) {
        return dismiss(&servers, &published, &options);
    }
    let chosen = match &servers.progress {
        Some(Progress::Starting) => return options.resume(&servers, connection).await,
        Some(Progress::Stopped { survivor }) => survivor.clone(),
        None => None,
    };
    let is_other_ledger = other_ledger.is_some();
    let has_other_ledger = !published.undecided().is_empty()
        || published
            .folders()
            .iter()
            .any(|folder| folder.is_other_ledger);
    if is_other_ledger && !has_other_ledger && chosen.is_none() {
        return Err(no_other_ledger());
    }
    if servers.have_leader() && !is_other_ledger {
        return Err(Error::with_remedy(
            "the servers have a leader, so there is nothing to recover",
            "if you have just run a recovery, check its progress with `kubectl berth recover status`",
        ));
    }
    servers.check_stoppable()?;
    if servers.have_leader() {
        options.confirm_stopping_servers()?;
    } else if !options.plan {
        options
            .confirm("Stop the servers, so that their data can be read and a recovery planned?")?;
    }
    servers.stop(chosen.clone())?;
    let agreed = plan(&servers, &published, chosen.as_deref(), is_other_ledger).and_then(
        |(plan, source)| {
            if options.plan {
                return Ok((plan, None));
            }
            options.confirm_plan(&plan).map(|()| (plan, Some(source)))
        },
    );
    match agreed {
        Ok((_, Some(source))) => {
            options.replace_data(&servers, source)?;
            published.decide(&servers)?;
            options.start(&servers, connection).await
        }
        unchanged => {
            // The user only wanted a plan or declined it, or planning failed. So restart the
            // servers with their data unchanged.
            //
            // Do not restart them if an interrupted run has already chosen the data to recover
            // from. That run may have deleted their PersistentVolumeClaims, and the StatefulSet's
            // annotation must keep its choice.
            if chosen.is_none() {
                note("restarting the servers with their data unchanged");
                servers.scale(servers.replicas, None)?;
            }
            Ok(Box::new(unchanged?.0))
        }
    }
}

fn dismiss(
    servers: &Servers,
    published: &Published,
    options: &Options,
) -> Result<Box<dyn Document>, Error> {
    if options.plan {
        return Err(Error::with_remedy(
            "dismissing a ledger changes no data, so it has no plan",
            "omit --plan",
        ));
    }
    let dismissed = published.undecided();
    if dismissed.is_empty() {
        return Err(no_other_ledger());
    }
    published.decide(servers)?;
    Ok(Box::new(Dismissed { dismissed }))
}

fn no_other_ledger() -> Error {
    Error::with_remedy(
        "the operator knows of no other ledger that needs a decision",
        "see `kubectl berth check`",
    )
}

/// Chooses the surviving data to recover from, and builds the plan. `chosen` is the data that an
/// interrupted run has already selected, if any.
fn plan(
    servers: &Servers,
    published: &Published,
    chosen: Option<&str>,
    is_other_ledger: bool,
) -> Result<(Plan, Source), Error> {
    let mut plan = Plan {
        replicas: servers.replicas,
        ..Plan::default()
    };
    let place = if let Some(place) = chosen {
        plan.source = format!("{place}, which an earlier, interrupted run of this command chose");
        place.to_owned()
    } else {
        let survivors = survivors::inspect(servers, published, is_other_ledger)?;
        let lineage = copy::lineage(servers)?.filter(|_| !is_other_ledger);
        let mut candidates = Vec::from_iter(survivors.iter().map(|found| found.candidate.clone()));
        let best = best(&survivors, &choose(&candidates, lineage.as_ref()))?;
        // Also look for backups if the chosen server's data could be much older than they are. That
        // can only happen if the server had left the cluster or was still joining it.
        if lineage.is_some() && !(best.is_in_use && best.candidate.summary.has_whole_history) {
            candidates.extend(backups::beside_recovery(servers));
        }
        plan.newer = choose(&candidates, lineage.as_ref()).unused;
        plan.source = describe(&best.candidate);
        let others = survivors.iter().filter(|other| other.place != best.place);
        plan.alternatives = others.map(|other| describe(&other.candidate)).collect();
        best.place.clone()
    };
    // Allow recovery even if part of the history is missing. The plan tells the user if that is the
    // case.
    let mut arguments =
        Vec::from(["recover", "force", OLD_DATA, "--without-history"].map(str::to_owned));
    arguments.extend(copy::flag(servers)?.filter(|_| !is_other_ledger));
    let task = Task {
        arguments: [&arguments[..], &["--plan".into()]].concat(),
        ..survivors::task_on(servers, &place)?
    };
    plan.recovery = task
        .run(servers)?
        .map_err(|reason| Error::with_remedy(reason, RESTORE))?;
    arguments.push(format!(
        "--confirm={}",
        text(&plan.recovery["former_cluster_id"])
    ));
    let source = Source {
        arguments,
        node: None,
        survivor: Some(place),
        ignores_copy: is_other_ledger,
    };
    Ok((plan, source))
}

fn best<'a>(survivors: &'a [Survivor], choice: &berth_disks::Plan) -> Result<&'a Survivor, Error> {
    if !choice.majority.is_empty() && choice.majority.iter().all(|at| survivors[*at].is_in_use) {
        return Err(Error::with_remedy(
            "a majority of the servers still have their data, so they can elect a leader without a recovery",
            "check the servers' logs to find out why they have no leader",
        ));
    }
    choice.source.map(|at| &survivors[at]).ok_or_else(|| {
        let causes = [
            &["no server has usable data".to_owned()],
            &choice.unused[..],
        ]
        .concat();
        Error::with_remedy(causes.join("; "), RESTORE)
    })
}

fn describe(candidate: &Candidate) -> String {
    let lack = if candidate.summary.has_whole_history {
        ""
    } else {
        ", without the older history"
    };
    format!("{} ({}{lack})", candidate.label, candidate.summary)
}

#[cfg(test)]
mod tests {
    use berth_disks::Plan;

    use super::{Survivor, best};

    /// Promise: no cluster is given up whose servers still have a majority's data. Control: folders that no claim leads to are recovered.
    #[test]
    fn a_needless_recovery_is_refused() {
        let refusal = |is_in_use, choice: &Plan| {
            let survivor = Survivor {
                place: String::new(),
                is_in_use,
                candidate: Default::default(),
            };
            best(&[survivor], choice)
                .err()
                .map(|error| error.to_string())
        };
        let majority = Plan {
            majority: vec![0],
            source: Some(0),
            unused: Vec::new(),
        };
        assert!(
            refusal(true, &majority)
                .expect("refused")
                .contains("majority")
        );
        assert_eq!(refusal(false, &majority), None);
        assert!(
            refusal(true, &Plan::default())
                .expect("refused")
                .contains("kubectl berth restore")
        );
    }
}
