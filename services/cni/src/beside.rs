//! Calls that belong to another pod network: those of pods that were not chosen, and of sandboxes from before the install.
//!
//! The setting decides only an ADD. DEL and CHECK follow the sandbox's record, because the setting may have changed since.
//! Nothing here needs the agent, so the other network's pods start and end without it.

mod cache;
mod chain;
mod conf_dir;
mod lookup;
mod plugin;

use std::time::Duration;

use berth_conventions::beside::{Beside, Serve};
use berth_conventions::output::note;
use berth_proto::v1::{PodAnnotations, PodIdentity};
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::config::{self, Config, POD_ANNOTATIONS, SpecVersion, VALID_ATTACHMENTS};
use crate::environment::{Environment, Verb};
use crate::error::{Code, Error};
use crate::{gc, result};
use cache::Record;

/// An uninstalled network often leaves its conflist and program behind, so only time tells it from one that restarts.
const DEL_GRACE: Duration = Duration::from_secs(60);
/// A retired plugin that waits for its daemon must end before the runtime gives the whole DEL up.
const DEL_TIMEOUT: Duration = Duration::from_secs(20);

type Outcome = Result<Option<Value>, Error>;

/// Gives a call to the other network, to Berth (`own`), or to both. `own` gets the annotations that had to be looked up.
pub fn route(
    environment: &Environment,
    input: &Value,
    own: impl FnOnce(Option<PodAnnotations>) -> Outcome,
) -> Outcome {
    if !Config::is_main_plugin(input) || (plugin::is_nested() && environment.verb != Verb::Add) {
        return own(None);
    }
    let setting = Some(&input["beside"]).filter(|setting| !setting.is_null());
    let setting = setting.map(Beside::parse).transpose();
    if matches!(environment.verb, Verb::Del | Verb::Check) {
        // A mistake in the setting must not keep a pod from ending.
        return follow_record(environment, input, setting.ok().flatten().as_ref(), || {
            own(None)
        });
    }
    let Some(beside) = setting.map_err(Error::config)? else {
        return own(None);
    };
    let version = SpecVersion::read(input)?;
    match environment.verb {
        Verb::Add => {
            let pod = Arguments::parse(&environment.arguments)?.pod;
            let looked_up = look_up(environment, input, &beside, &pod);
            let annotations = looked_up.clone().or_else(|| config::annotations(input));
            let annotations = annotations.unwrap_or_default().own.into_iter().collect();
            if beside.chooses(&pod.namespace, &annotations) {
                return own(looked_up);
            }
            let result = add(environment, input, &beside)?;
            Ok(Some(result::convert(result, version)))
        }
        Verb::Status if beside.serve != Serve::All => {
            version.must_have("STATUS", SpecVersion::V1_1_0)?;
            let status = conf_dir::other_network(&beside).and_then(|chain| chain.status());
            status.map(|()| None).map_err(|error| Error {
                code: Code::NotAvailable,
                ..error
            })
        }
        Verb::Gc => {
            version.must_have("GC", SpecVersion::V1_1_0)?;
            // Neither network's failure keeps the other from collecting.
            collect(input, &beside).and(own(None))
        }
        _ => own(None),
    }
}

/// The pod's annotations, if the choice needs them and the runtime passes none. A failure must not stop the other network's
/// pods, so it leaves the pod unchosen, and the servers report it if it did ask.
fn look_up(
    environment: &Environment,
    input: &Value,
    beside: &Beside,
    pod: &PodIdentity,
) -> Option<PodAnnotations> {
    // The key's presence counts, since Go writes a pod without annotations as null.
    let are_passed = input["runtimeConfig"].get(POD_ANNOTATIONS).is_some();
    if are_passed || !beside.goes_by_annotations(&pod.namespace) {
        return None;
    }
    // A repeated ADD stays with the network that the DEL will reach.
    if Record::find(environment).is_some() {
        return None;
    }
    let found = lookup::annotations(input, pod.clone());
    if let Err(reason) = &found {
        note(&format!(
            "berth-cni: the pod gets the other network, because its annotations are unknown ({reason}); if it asks for Berth, \
             check the container node of this node's berth-agent, and re-create the pod"
        ));
    }
    found.ok()
}

fn add(environment: &Environment, input: &Value, beside: &Beside) -> Result<Value, Error> {
    if plugin::is_nested() {
        return Err(Error::config(
            "the other network's CNI configuration leads back to berth-cni; rename that file so that it sorts after the real network's",
        ));
    }
    let mut record = Record::new(environment, input, conf_dir::other_network(beside)?);
    // The record comes first, so that the DEL after a failed or killed ADD reaches the same plugins.
    record.write()?;
    let result = record.chain.add(record.capability_args())?;
    record.write_result(&result)?;
    Ok(result)
}

fn follow_record(
    environment: &Environment,
    input: &Value,
    beside: Option<&Beside>,
    own: impl FnOnce() -> Outcome,
) -> Outcome {
    let damaged = || {
        let chain = conf_dir::other_network(beside?).ok()?;
        Some(Record::new(environment, input, chain)).filter(Record::is_damaged)
    };
    let Some(mut record) = Record::find(environment).or_else(damaged) else {
        return own();
    };
    if environment.verb == Verb::Check {
        record
            .chain
            .check(record.capability_args(), record.result())?;
        return Ok(None);
    }
    delete(&mut record, beside)?;
    // After a plain takeover, an import may have put the pod into the ledger too.
    if beside.is_none() && record.delegated_by().is_none() {
        return own();
    }
    Ok(None)
}

/// A failure goes to the runtime while a retry can still free the lease.
fn delete(record: &mut Record, beside: Option<&Beside>) -> Result<(), Error> {
    let file = conf_dir::file_of(record.chain.name(), beside);
    let is_serving = file.is_some() && beside.is_some_and(|beside| beside.serve != Serve::All);
    let timeout = (!is_serving).then_some(DEL_TIMEOUT);
    if let Err(mut error) = record
        .chain
        .delete(record.capability_args(), record.result(), timeout)
    {
        if let Some(file) = file
            && (is_serving || record.failing_for().is_some_and(|time| time < DEL_GRACE))
        {
            error.message += &format!(
                "; if that network was uninstalled, remove {} from this node",
                file.display()
            );
            return Err(error);
        }
        note(&format!(
            "berth-cni: {error}; the pod ends anyway, because that network seems uninstalled. If it is not, release the pod's address there"
        ));
    }
    record.remove();
    Ok(())
}

/// The runtime lists only the attachments of Berth's network, so the other network's older ones are added.
fn collect(input: &Value, beside: &Beside) -> Outcome {
    let Ok(chain) = conf_dir::other_network(beside) else {
        return Ok(None);
    };
    let mut valid = gc::valid_attachments(config::valid_attachments(input).as_ref())?;
    valid.extend(cache::attachments(chain.name(), input["name"].as_str()));
    let valid = valid
        .iter()
        .map(|one| json!({"containerID": one.container_id, "ifname": one.interface}));
    let valid = Value::from_iter(valid);
    chain.collect(&Value::from_iter(
        VALID_ATTACHMENTS.map(|key| (key, valid.clone())),
    ))?;
    Ok(None)
}
