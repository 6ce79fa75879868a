//! Runs `kubectl berth check` inside a server's pod with `kubectl exec`. This is the fallback if
//! the user has no working login. Logging in requires the operator, which may be down.
//!
//! This is safe, because Kubernetes controls who may exec into the pod, and can audit it. The check
//! uses the server's own certificate, which only permits reading, and its key stays in the pod. We
//! could sign a certificate locally instead, but that would copy the CA's key to the user's
//! machine.

use berth_client::Error as CallError;
use berth_context::Files;
use berth_conventions::output::{note, print};
use clap::ArgMatches;
use clap::parser::ValueSource;
use k8s_openapi::api::core::v1::Pod;

use super::pod::{SERVERS, is_ready, name, namespace};
use super::{List, plugin};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The message that `kubectl exec` prints to stderr if the remote command ran but failed.
const EXITED: &str = "command terminated with exit code";

/// Returns true if the command is a plain `kubectl berth check` that failed for lack of a working
/// login, so that it can be retried inside a server's pod.
pub fn can_help(matches: &ArgMatches, error: &Error) -> bool {
    let Some(("check", check)) = matches.subcommand() else {
        return false;
    };
    // With any of these options, the user needs a real login, so do not run the check in a server's
    // pod. For example, `--watch` would keep running in the pod after the user had stopped kubectl.
    let needs_login = ["repair", "watch", "context", "tls_ca", "tls_cert"]
        .iter()
        .any(|id| check.value_source(id) > Some(ValueSource::DefaultValue));
    let is_locked_out = matches!(
        error,
        Error::Context(_)
            | Error::Kubectl { .. }
            | Error::NothingFound { .. }
            | Error::Call(
                CallError::Distrusted { .. }
                    | CallError::Option { .. }
                    | CallError::Unreachable { .. }
            )
    );
    is_locked_out
        && !needs_login
        && check.subcommand().is_none()
        && plugin::is_plugin()
        && plugin::needs_port_forward(matches)
}

/// Runs the current command line in the first server pod that Kubernetes can reach, and prints its
/// output. Returns true if the check passed.
pub fn check(cause: &Error) -> Result<bool, Error> {
    note(&format!(
        "checking from a server's pod, because: {}",
        cause.to_full_message()
    ));
    let kubectl = Kubectl::new(None);
    let mut servers = servers(&kubectl)?;
    servers.sort_by_key(|pod| !is_ready(pod));
    for pod in &servers {
        let arguments = exec_arguments(pod);
        let output = kubectl.output(&Vec::from_iter(arguments.iter().map(String::as_str)), b"")?;
        let notes = String::from_utf8_lossy(&output.stderr);
        if output.status.success() || notes.contains(EXITED) {
            notes
                .lines()
                .filter(|line| !line.starts_with(EXITED))
                .for_each(note);
            print(&String::from_utf8_lossy(&output.stdout)).map_err(Error::Output)?;
            return Ok(output.status.success());
        }
        note(&format!("{}: {}", name(pod), notes.trim()));
    }
    Err(Error::with_remedy(
        "cannot run the check in any server's pod",
        "see that one runs and that you may create pods/exec in its namespace, or use `kubectl berth login`",
    ))
}

fn exec_arguments(pod: &Pod) -> Vec<String> {
    let server = name(pod);
    let mut arguments = vec![
        "exec".to_owned(),
        server.to_owned(),
        format!("--namespace={}", namespace(pod)),
        "--container=berthd".to_owned(),
        "--".to_owned(),
        "berthctl".to_owned(),
        "--endpoint=https://127.0.0.1:7400".to_owned(),
        format!("--tls-ca=/etc/berth/{server}/client-ca.pem"),
        format!("--tls-cert=/etc/berth/{server}/client.pem"),
        format!("--tls-key=/etc/berth/{server}/client.key"),
    ];
    let typed = std::env::args_os().skip(1);
    arguments.extend(typed.map(|word| word.to_string_lossy().into_owned()));
    arguments
}

/// Finds the servers' pods. Searches the namespace of the last login first, then all namespaces,
/// and then kubectl's current namespace.
pub(super) fn servers(kubectl: &Kubectl) -> Result<Vec<Pod>, Error> {
    let saved = Files::of_user()
        .and_then(|files| files.namespace())
        .ok()
        .map(|name| format!("--namespace={name}"));
    let mut reason = "there are none".to_owned();
    for scope in saved
        .as_deref()
        .into_iter()
        .chain(["--all-namespaces", "--all-namespaces=false"])
    {
        let pods = match kubectl.read::<List<Pod>>(&["get", "pods", scope, SERVERS]) {
            Ok(found) => found.items,
            Err(error) => {
                reason = error.to_full_message();
                continue;
            }
        };
        // If several namespaces have matching pods, do not pick one. Any tenant can give a pod the
        // labels of Berth's servers.
        if pods.iter().any(|pod| namespace(pod) != namespace(&pods[0])) {
            reason = "several namespaces have some".to_owned();
        } else if !pods.is_empty() {
            return Ok(pods);
        }
    }
    Err(Error::with_remedy(
        format!("cannot find the pods of Berth's servers: {reason}"),
        "check kubectl's context, and choose Berth's namespace with `kubectl config set-context --current --namespace NAME`",
    ))
}
