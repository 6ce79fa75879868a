//! Forwards CNI calls to another pod network that runs on the same node. That network serves the
//! pods that are not selected for Berth, and the sandboxes that were created before Berth was
//! installed.
//!
//! The `beside` key in the CNI configuration decides which network gets an ADD. That key may change
//! later, so DEL and CHECK go to the network that was recorded for the sandbox at the ADD.
//!
//! This module does not need Berth's agent, so the other network's pods can start and stop while
//! the agent is down.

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

/// How long DELs may keep failing in the other pod network. After this time, we assume that the
/// network was uninstalled, and let the pod terminate.
///
/// An uninstalled network often leaves its conflist and binary behind, so it looks like a network
/// that is restarting. Only the duration of the failure tells the two apart.
const DEL_GRACE: Duration = Duration::from_secs(60);
/// The time limit for each plugin's DEL, if the other pod network no longer serves new pods. That
/// network's daemon may be gone, and its plugin may wait for the daemon forever. We must kill the
/// plugin before the runtime's own timeout aborts the whole DEL.
const DEL_TIMEOUT: Duration = Duration::from_secs(20);

type Outcome = Result<Option<Value>, Error>;

/// Sends a CNI call to the other pod network, to Berth, or to both. The callback `call_berth`
/// handles the call with Berth. It receives the pod's annotations if this function had to look them
/// up.
pub fn route(
    environment: &Environment,
    input: &Value,
    call_berth: impl FnOnce(Option<PodAnnotations>) -> Outcome,
) -> Outcome {
    if !Config::is_main_plugin(input) || (plugin::is_nested() && environment.verb != Verb::Add) {
        return call_berth(None);
    }
    let setting = Some(&input["beside"])
        .filter(|setting| !setting.is_null())
        .map(Beside::parse)
        .transpose();
    if matches!(environment.verb, Verb::Del | Verb::Check) {
        // Ignore an invalid `beside` setting here, because it must not prevent a pod from
        // terminating.
        return follow_record(environment, input, setting.ok().flatten().as_ref(), || {
            call_berth(None)
        });
    }
    let Some(beside) = setting.map_err(Error::config)? else {
        return call_berth(None);
    };
    let version = SpecVersion::read(input)?;
    match environment.verb {
        Verb::Add => {
            let pod = Arguments::parse(&environment.arguments)?.pod;
            let looked_up = look_up_annotations(environment, input, &beside, &pod);
            let annotations = looked_up
                .clone()
                .or_else(|| config::annotations(input))
                .unwrap_or_default()
                .own
                .into_iter()
                .collect();
            if beside.chooses(&pod.namespace, &annotations) {
                return call_berth(looked_up);
            }
            let result = add(environment, input, &beside)?;
            Ok(Some(result::convert(result, version)))
        }
        Verb::Status if beside.serve != Serve::All => {
            version.require("STATUS", SpecVersion::V1_1_0)?;
            let status = conf_dir::other_network(&beside).and_then(|chain| chain.status());
            status.map(|()| None).map_err(|error| Error {
                code: Code::NotAvailable,
                ..error
            })
        }
        Verb::Gc => {
            version.require("GC", SpecVersion::V1_1_0)?;
            // Run GC on both networks, even if it fails on one of them.
            collect_garbage(input, &beside).and(call_berth(None))
        }
        _ => call_berth(None),
    }
}

/// Fetches the pod's annotations, if they are needed to choose the pod's network and the runtime
/// did not pass them.
///
/// Returns `None` if the lookup fails, because a failure must not block the other network's pods.
/// The pod is then attached to the other network. If its annotations did ask for Berth, the Berth
/// servers report that as a problem.
fn look_up_annotations(
    environment: &Environment,
    input: &Value,
    beside: &Beside,
    pod: &PodIdentity,
) -> Option<PodAnnotations> {
    // Check that the key is present, whatever its value. Runtimes written in Go pass `null` for a
    // pod without annotations.
    let are_passed = input["runtimeConfig"].get(POD_ANNOTATIONS).is_some();
    if are_passed || !beside.depends_on_annotations(&pod.namespace) {
        return None;
    }
    // If an earlier ADD for this sandbox went to the other network, this ADD must go there too. The
    // later DEL will be sent to the network that was recorded then.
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

/// Runs an ADD through the other network's plugins, and records the network and the result for the
/// later DEL.
fn add(environment: &Environment, input: &Value, beside: &Beside) -> Result<Value, Error> {
    if plugin::is_nested() {
        return Err(Error::config(
            "the other network's CNI configuration leads back to berth-cni; rename that file so that it sorts after the real network's",
        ));
    }
    let mut record = Record::new(environment, input, conf_dir::other_network(beside)?);
    // Write the record before running the plugins, so that the DEL after a failed or killed ADD
    // reaches the same plugins.
    record.write()?;
    let result = record.chain.add(record.capability_args())?;
    record.write_result(&result)?;
    Ok(result)
}

/// Sends a DEL or CHECK to the network that is recorded for the sandbox. Calls Berth (`call_berth`)
/// if no other network is recorded.
fn follow_record(
    environment: &Environment,
    input: &Value,
    beside: Option<&Beside>,
    call_berth: impl FnOnce() -> Outcome,
) -> Outcome {
    let damaged = || {
        let chain = conf_dir::other_network(beside?).ok()?;
        Some(Record::new(environment, input, chain)).filter(Record::is_damaged)
    };
    let Some(mut record) = Record::find(environment).or_else(damaged) else {
        return call_berth();
    };
    if environment.verb == Verb::Check {
        record
            .chain
            .check(record.capability_args(), record.result())?;
        return Ok(None);
    }
    delete(&mut record, beside)?;
    // This sandbox was created before Berth was installed, and Berth has since replaced the other
    // network completely. The sandbox's address may have been imported into Berth, so send the DEL
    // to Berth too.
    if beside.is_none() && record.delegated_by().is_none() {
        return call_berth();
    }
    Ok(None)
}

/// Runs the DEL on the other network's plugins, and removes the sandbox's record.
///
/// A failure is returned to the runtime as long as a retry may still free the pod's address. If the
/// network seems to be uninstalled, the failure is only logged.
fn delete(record: &mut Record, beside: Option<&Beside>) -> Result<(), Error> {
    let file = conf_dir::find_config_file(record.chain.name(), beside);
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

/// Forwards a GC to the other pod network. A GC removes every attachment that is not in its list of
/// valid ones.
///
/// The runtime lists only the attachments that it created through Berth's network. So we add the
/// other network's older attachments to the list, to keep them from being removed.
fn collect_garbage(input: &Value, beside: &Beside) -> Outcome {
    let Ok(chain) = conf_dir::other_network(beside) else {
        return Ok(None);
    };
    let mut valid = gc::valid_attachments(config::valid_attachments(input).as_ref())?;
    valid.extend(cache::attachments(chain.name(), input["name"].as_str()));
    let valid = valid
        .iter()
        .map(|attachment| json!({"containerID": attachment.container_id, "ifname": attachment.interface}));
    let valid = Value::from_iter(valid);
    chain.collect(&Value::from_iter(
        VALID_ATTACHMENTS.map(|key| (key, valid.clone())),
    ))?;
    Ok(None)
}
