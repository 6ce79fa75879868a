//! Runs a scenario with real pods, using only the Kubernetes API. It therefore works with any
//! network plugin.

mod api;
mod driver;
mod namespace;
mod plan;
#[cfg(test)]
mod tests;
mod tracker;

use std::rc::Rc;
use std::time::Duration;

use crate::cluster::{confirm, names};
use crate::interrupt::{self, cancellable};
use crate::report::{Report, System};
use crate::scenario::Churn;
use crate::{Error, churn};
use api::Api;
pub use api::Connection;
use driver::PodDriver;
use namespace::Namespace;
use plan::Plan;

/// The options that determine where and how the real pods run.
#[derive(Debug)]
pub struct Options {
    pub connection: Connection,
    /// The pods' image, or `None` to use the nodes' pause image.
    pub image: Option<String>,
    /// A label selector for the nodes to use. Empty selects all nodes.
    pub node_selector: String,
    /// How long a pod may take to get its address, or to be deleted.
    pub pod_timeout: Duration,
    /// True if the plan is carried out without asking for confirmation.
    pub yes: bool,
}

/// Runs the scenario in a new namespace, and deletes the namespace afterwards. The deletion may be
/// slow or fail, so `publish` is called with the report before it.
pub fn run<T>(
    scenario: &Churn,
    options: &Options,
    publish: impl FnOnce(&Report) -> Result<T, Error>,
) -> Result<T, Error> {
    block_on(async {
        let api = Api::connect(&options.connection).await?;
        let nodes = api
            .list("/api/v1/nodes", &options.node_selector, "")
            .await
            .map_err(api.cannot("list the nodes"))?
            .items;
        let plan = Plan::new(scenario, &nodes, options.image.as_deref()).map_err(Error::Refused)?;
        let namespace = Namespace::new(&api, names::temporary());
        interrupt::install()?;
        confirm(&plan.text(&api.cluster, &namespace.name), options.yes).await?;
        // Do not make this call cancellable. If a signal cancelled it, the API server could still
        // create the namespace after the clean-up had tried to remove it.
        namespace.create().await?;
        let report = tokio::select! {
            biased;
            never = namespace.keep_alive() => match never {},
            report = play(&api, &namespace, &plan, options.pod_timeout) => report,
        };
        let outcome = report.and_then(|report| publish(&report));
        let removed = namespace.remove().await;
        if let (Err(error), Err(_)) = (&outcome, &removed) {
            berth_conventions::output::note(&format!("berth-loadtest: {error}"));
        }
        removed.and(outcome)
    })
}

/// Removes the namespaces that finished runs have left behind.
pub fn clean(
    connection: &Connection,
    dry_run: bool,
    print_line: impl Fn(&str),
) -> Result<(), Error> {
    block_on(async {
        let api = Api::connect(connection).await?;
        let found = namespace::find(&api).await?;
        if found.is_empty() {
            print_line(&format!(
                "No load test has left a namespace at {}.\n",
                api.cluster
            ));
        }
        let mut removals = Vec::new();
        for (namespace, is_in_use) in &found {
            match (is_in_use, dry_run) {
                (true, _) => print_line(&format!(
                    "Keeping the namespace {}: its run is still going.\n",
                    namespace.name
                )),
                (false, true) => {
                    print_line(&format!("Would remove the namespace {}.\n", namespace.name))
                }
                (false, false) => removals.push(namespace.remove()),
            }
        }
        futures::future::join_all(removals)
            .await
            .into_iter()
            .collect()
    })
}

async fn play(
    api: &Api,
    namespace: &Namespace,
    plan: &Plan,
    timeout: Duration,
) -> Result<Report, Error> {
    let version = cancellable(api.get("", "version"))
        .await?
        .map_err(api.cannot("read the version"))?;
    cancellable(namespace.prepare()).await??;
    let driver = Rc::new(PodDriver::new(api, namespace, plan, timeout));
    cancellable(driver.check()).await??;
    let mut report = tokio::select! {
        biased;
        error = driver.follow() => return Err(error),
        report = churn::play(&plan.churn, Rc::clone(&driver), System::Kubernetes, &[]) => report?,
    };
    report.target = Some(api.cluster.clone());
    report.version = api::string(&version["gitVersion"]).to_owned();
    report.request = format!(
        "real pods of {} on {} node(s)",
        plan.image,
        plan.nodes.len()
    );
    report.notes.push("ADD is the time from creating a pod until its status has an address, and DEL from deleting it until it is gone".to_owned());
    report
        .notes
        .extend(plan.notes.iter().cloned().chain(driver.notes()));
    Ok(report)
}

fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)
}
