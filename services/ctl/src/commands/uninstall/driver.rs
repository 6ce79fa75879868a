//! Runs an uninstall: reads the objects, asks the planner for the next step, and takes it. The
//! tests run the same loop against a simulated cluster.

use berth_conventions::installation;
use berth_conventions::output::note;

use super::chart::Chart;
use super::facts::{Answer, Facts, Outcome, Progress, Step};
use super::inventory::Inventory;
use super::names::{self, Name, Part};
use super::object::Object;
use super::plan::next_step;
use super::record::Record;
use super::report;
use berthctl_common::error::Error;

/// The effects of an uninstall on Kubernetes and on the terminal.
pub trait Cluster {
    /// Reads the objects with these names, Helm's records, Berth's namespace and pods, and the
    /// Nodes.
    fn read(&mut self, names: &[Name], progress: &Progress) -> Result<Vec<Object>, Error>;

    fn take(&mut self, step: &Step, facts: &Facts) -> Result<Answer, Error>;
}

/// The options with which the user has started the uninstall.
pub struct Request<'a> {
    /// The namespace in which Berth is or was installed.
    pub namespace: &'a str,
    pub purges: bool,
    /// The image that cleans the nodes, instead of the installation's.
    pub image: Option<&'a str>,
}

/// Runs the uninstall to its end. Returns the state of the nodes, and notes for the user.
pub fn run(
    cluster: &mut impl Cluster,
    chart: &Chart,
    request: &Request<'_>,
) -> Result<(Outcome, Vec<String>), Error> {
    let names = names::all(chart, request.namespace);
    let objects = cluster.read(&names, &Progress::default())?;
    let mut facts = first_facts(Inventory::new(request.namespace, objects, &names), request)?;
    let mut notes = report::describe_untouched(&facts);
    let outcome = take_steps(cluster, &mut facts, &names);
    // Stop deleting the nodes' data after a failure. The next run starts that again.
    if outcome.is_err()
        && facts.progress.purge_namespace.is_some()
        && let Some(deletion) = facts.inventory.deletion(|part, _| part == Part::Purge)
        && let Err(error) = cluster.take(&Step::Delete(deletion), &facts)
    {
        note(&format!("berthctl: {error}"));
    }
    let outcome = outcome?;
    notes.extend(report::describe_end(&facts, &outcome));
    Ok((outcome, notes))
}

fn first_facts(inventory: Inventory, request: &Request<'_>) -> Result<Facts, Error> {
    let stored = inventory.own(&[Part::Record]).find_map(Record::stored_in);
    let stored = stored.and_then(|parsed| {
        let name = installation::CONFIG_MAP;
        let warn = |error: &_| note(&format!("ignoring the damaged ConfigMap {name}: {error}"));
        parsed.inspect_err(warn).ok()
    });
    let stored = stored.filter(|record| record.namespace.as_ref() == Some(&inventory.home));
    let mut record = Record::describe(&inventory, stored.as_ref()).map_err(Error::Json)?;
    if let Some(image) = request.image {
        record.container.image = Some(image.to_owned());
        // The annotation describes the installed image, and says nothing about this one.
        if let Some(annotations) = &mut record.pod_metadata.annotations {
            annotations.remove(super::ownership::VERSION_ANNOTATION);
        }
    }
    Ok(Facts {
        purges: request.purges,
        is_record_stored: stored.as_ref() == Some(&record),
        record,
        inventory,
        progress: Progress::default(),
    })
}

fn take_steps(
    cluster: &mut impl Cluster,
    facts: &mut Facts,
    names: &[Name],
) -> Result<Outcome, Error> {
    loop {
        let step = match next_step(facts) {
            Step::Done(outcome) => return Ok(outcome),
            Step::Refuse { what, next } => return Err(Error::with_remedy(what, next)),
            step => step,
        };
        let answer = cluster.take(&step, facts)?;
        if matches!((&step, &answer), (Step::Confirm(_), Answer::Declined)) {
            return Err(Error::with_remedy(
                "the uninstall was not confirmed, so nothing was changed",
                "answer yes on a terminal, or add --yes",
            ));
        }
        let is_outdated = step.outdates_inventory();
        facts.progress.record(step, answer);
        if is_outdated {
            let objects = cluster.read(names, &facts.progress)?;
            facts.inventory = Inventory::new(&facts.inventory.home, objects, names);
        }
    }
}
