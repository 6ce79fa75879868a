//! Obtains the output of a `berthd` command. Each command runs only once, and the journal then has
//! its output.

use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::step::{Answer, Planned, Step, refuse, take};
use crate::task::{Job, Place, Task};
use crate::volumes;

/// Returns the task's parsed output, or the error that `berthd` reported. `announcement` is printed
/// before the task runs.
///
/// Refuses if Kubernetes could not run the helper pod, because that shows nothing about the data.
pub fn run<T: DeserializeOwned>(
    facts: &Facts,
    task: Task,
    announcement: Option<String>,
    notes: &mut Vec<String>,
) -> Planned<Result<T, String>> {
    match facts.journal.result(&task) {
        Some(Ok(Answer::Printed(output))) => match T::deserialize(output) {
            Ok(output) => Ok(Ok(output)),
            Err(error) => refuse(
                format!(
                    "cannot parse the output of `berthd {}`: {error}",
                    task.job.arguments().join(" ")
                ),
                "use the berthctl of the servers' release",
            ),
        },
        Some(Ok(Answer::Failed(reason))) => Ok(Err(reason.clone())),
        Some(Err(refusal)) => Err(refusal.clone().into()),
        Some(Ok(Answer::Done | Answer::Declined)) | None => {
            let claim = match &task.place {
                Place::Volume { name, .. } => Some(volumes::claim_for(&facts.cluster, name)?),
                _ => None,
            };
            notes.extend(announcement);
            take(Step::Run {
                is_unrestricted: is_unrestricted(&facts.cluster, &task),
                task,
                claim,
            })
        }
    }
}

/// Returns true if the task only searches the disk of a reachable node. It must then run even if no
/// server may, or one tainted node would block the use of the data on all others.
///
/// The task for the plan keeps the servers' restrictions. So if the first server could not run
/// beside the chosen data, the command fails before it has replaced anything.
fn is_unrestricted(cluster: &Cluster, task: &Task) -> bool {
    let hostname = task.place.hostname().or_else(|| match &task.place {
        Place::Volume { name, .. } => cluster.volume(name)?.hostname.as_ref(),
        _ => None,
    });
    let mut nodes = cluster.nodes.iter();
    matches!(task.job, Job::Inspect | Job::ListBackups(_))
        && nodes.any(|node| node.is_reachable && Some(&node.hostname) == hostname)
}
