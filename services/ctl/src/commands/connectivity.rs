//! Implements `berthctl connectivity`, which starts test pods in a temporary namespace and tests
//! each network path between them.

mod cluster;
mod networks;
pub mod paths;
pub mod probe;
mod report;
mod workload;

use std::thread;
use std::time::Duration;

use berth_conventions::output::note;
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::commands::connectivity::report::Report;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::time;
use cluster::Cluster;
use paths::Path;
use workload::Workload;

const EXAMPLES: &str = "\
Examples:
  kubectl berth connectivity
  berthctl connectivity --node worker-1 --node worker-7 --outside 203.0.113.9:443

This needs kubectl, and permission to create a namespace with host-network pods; `berthctl login` is not needed. The test pods run
the berth-agent image. Each path is retried until it works or --timeout expires. The exit status is 1 if any path fails.";

/// How many times to try deleting the test namespace. Retries are needed because a second Ctrl-C
/// also kills the kubectl process that performs the deletion.
const DELETE_ATTEMPTS: usize = 3;

/// Test the cluster's network with temporary pods; runs `kubectl`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Connectivity {
    /// The kubectl context to use [default: the current one]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Berth's namespace [default: the one with the DaemonSet berth-agent]
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Test on this node; name one or two [default: two ready workers, in different zones if
    /// possible]
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Also open a TCP connection from a pod to this host outside the cluster; may be repeated
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    outside: Vec<String>,
    /// How long the pods may take to start
    #[arg(long, default_value = "2min", value_parser = time::parse_distance, value_name = "TIME")]
    start_timeout: Duration,
}

impl Connectivity {
    /// Runs the connectivity test, using only kubectl and no Berth server. `timeout` limits how
    /// long each network path is retried.
    pub async fn run(self, timeout: Duration) -> Result<Box<dyn Document>, Error> {
        let kubectl = Kubectl::new(self.context.clone());
        let cluster = Cluster::read(&kubectl, self.namespace.as_deref(), &self.nodes)?;
        // Catch signals from here on, so that an interrupt cannot end the program before it has
        // deleted the test namespace.
        let interrupted = interruption()?;
        let workload = Workload::new(kubectl, cluster.networks);
        let outcome = match workload.create_namespace() {
            Ok(()) => {
                let workload = workload.clone();
                let (done, outcome) = oneshot::channel();
                // Use a plain thread rather than `spawn_blocking`, because the runtime would wait
                // for a blocking task even after an interrupt.
                thread::spawn(move || done.send(self.test(&cluster, &workload, timeout)).is_ok());
                tokio::select! {
                    biased;
                    () = interrupted => Err(unfinished()),
                    outcome = outcome => outcome.unwrap_or_else(|_| Err(unfinished())),
                }
            }
            // Creating the namespace with the fixed name failed, so it may belong to another test
            // that is still running. Return without the cleanup, which would delete it.
            Err(error) if workload.namespace == networks::NAMESPACE => {
                return Err(Error::with_remedy(
                    error.to_full_message(),
                    "if the namespace exists and no other test runs, run `kubectl delete namespace berth-connectivity`",
                ));
            }
            Err(error) => Err(error),
        };
        clean_up(&workload);
        Ok(Box::new(outcome?))
    }

    fn test(
        &self,
        cluster: &Cluster,
        workload: &Workload,
        timeout: Duration,
    ) -> Result<Report, Error> {
        let nodes: Vec<String> = cluster.nodes().map(|node| node.name.clone()).collect();
        note(&format!(
            "starting test pods on {} in the namespace {}",
            nodes.join(", "),
            workload.namespace
        ));
        let addresses = workload.start(cluster, self.start_timeout)?;
        let mut paths = paths::plan(cluster, &addresses, &self.outside);
        let mut by_pod: Vec<Vec<&mut Path>> = Vec::new();
        for path in paths.iter_mut().filter(|path| path.probe.is_some()) {
            match by_pod.iter_mut().find(|group| group[0].pod == path.pod) {
                Some(group) => group.push(path),
                None => by_pod.push(vec![path]),
            }
        }
        thread::scope(|scope| {
            let run = |group| scope.spawn(move || workload.probe(group, timeout));
            let running: Vec<_> = by_pod.into_iter().map(run).collect();
            running
                .into_iter()
                .try_for_each(|handle| handle.join().unwrap_or_else(|_| Err(unfinished())))
        })?;
        Ok(Report::new(nodes, paths))
    }
}

/// Installs handlers for SIGINT, SIGTERM and SIGHUP, so that they no longer end the process.
/// Returns a future that completes when the first of these signals arrives.
pub(super) fn interruption() -> Result<impl Future<Output = ()>, Error> {
    let catch = |kind| {
        signal(kind).map_err(|error| {
            Error::with_remedy(
                format!("cannot install a signal handler: {error}"),
                "try again",
            )
        })
    };
    let mut interrupt = catch(SignalKind::interrupt())?;
    let mut terminate = catch(SignalKind::terminate())?;
    let mut hangup = catch(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

fn clean_up(workload: &Workload) {
    let mut deleted = workload.delete_namespace();
    for _ in 1..DELETE_ATTEMPTS {
        deleted = deleted.or_else(|_| workload.delete_namespace());
    }
    if let Err(error) = deleted {
        let reason = error.to_full_message();
        let namespace = &workload.namespace;
        note(&format!(
            "berthctl: {reason}; if the namespace exists, run: kubectl delete namespace {namespace}"
        ));
    }
}

fn unfinished() -> Error {
    Error::with_remedy(
        "the test was interrupted",
        "run the test again to get a result",
    )
}

fn host_and_port(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_host = |host: &str| match host.strip_prefix('[') {
        Some(_) => text.parse::<std::net::SocketAddr>().is_ok(),
        None => !host.is_empty() && !host.contains([':', '/', ' ']),
    };
    match text.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<std::num::NonZeroU16>().is_ok() => Ok(text.to_owned()),
        _ => Err("give a host and a TCP port, such as 203.0.113.9:443, [2001:db8::9]:443 or example.org:443".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::host_and_port;

    /// Promise: `--outside` takes a name or an address with its port, and nothing else.
    #[test]
    fn an_outside_host_needs_a_port() {
        for good in ["203.0.113.9:443", "[2001:db8::9]:443", "example.org:80"] {
            assert_eq!(host_and_port(good).as_deref(), Ok(good));
        }
        for bad in [
            "203.0.113.9",
            "2001:db8::9",
            "[x]:80",
            "https://example.org:443",
            ":80",
            "a:0",
            "a:70000",
        ] {
            assert!(host_and_port(bad).is_err(), "{bad}");
        }
    }
}
