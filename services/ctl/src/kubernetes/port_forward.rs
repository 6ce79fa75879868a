//! Opens a `kubectl port-forward` to each server, for machines that cannot reach the cluster's
//! network directly.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;

use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The port on which the servers accept clients.
const PORT: &str = ":7400";
/// How long to wait for the remaining port-forwards once the first one is open. This keeps a server
/// on an unresponsive node from delaying the command.
const OPEN_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait for the first port-forward to open. This is longer than `OPEN_WITHIN`, because
/// kubectl can be slow to start on a busy machine.
const FIRST_OPEN_WITHIN: Duration = Duration::from_secs(30);

/// The running `kubectl port-forward` processes for the servers. They are stopped when this value
/// is dropped.
#[derive(Debug)]
pub struct PortForwards {
    processes: Vec<Child>,
    /// Maps each server's endpoint inside the cluster to the local endpoint that forwards to it.
    pub tunnels: BTreeMap<String, String>,
}

// === impl PortForwards ===

impl PortForwards {
    /// Opens a port-forward to every server in `namespace`, using kubectl's current context. All
    /// servers are needed, because any of them may be the leader.
    pub fn open(namespace: &str) -> Result<Self, Error> {
        Self::through(&Kubectl::new(None), namespace)
    }

    /// Opens a port-forward to every server in `namespace`, using the context of `kubectl`.
    pub(crate) fn through(kubectl: &Kubectl, namespace: &str) -> Result<Self, Error> {
        let servers = servers(kubectl, namespace)?;
        let mut forwards = Self {
            processes: Vec::new(),
            tunnels: BTreeMap::new(),
        };
        let (sender, receiver) = mpsc::channel();
        for (name, endpoint) in &servers {
            let pod = format!("pod/{name}");
            let mut process =
                kubectl.start(&["port-forward", "--namespace", namespace, &pod, PORT])?;
            let stdout = process.stdout.take();
            forwards.processes.push(process);
            let sender = sender.clone();
            let endpoint = endpoint.clone();
            thread::spawn(move || {
                let lines = BufReader::new(stdout?).lines();
                // Read the local port from kubectl's output, which looks like "Forwarding from
                // 127.0.0.1:41234 -> 7400".
                for line in lines.map_while(Result::ok) {
                    if let Some(port) = port(&line) {
                        let here = format!("https://127.0.0.1:{port}");
                        sender.send((endpoint.clone(), Some(here))).ok()?;
                    }
                }
                // Report that kubectl has exited, so that the caller stops waiting for this server.
                // On a small cluster, some servers may not be running.
                sender.send((endpoint, None)).ok()
            });
        }
        drop(sender);
        let mut until = Instant::now() + FIRST_OPEN_WITHIN;
        let mut awaited = Vec::from_iter(servers.iter().map(|(_, endpoint)| endpoint));
        while !awaited.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            let Ok((endpoint, here)) = receiver.recv_timeout(left) else {
                break;
            };
            awaited.retain(|other| **other != endpoint);
            if let Some(here) = here {
                forwards.tunnels.insert(endpoint, here);
                until = until.min(Instant::now() + OPEN_WITHIN);
            }
        }
        if forwards.tunnels.is_empty() {
            return Err(Error::NothingFound {
                what: format!(
                    "cannot reach any Berth server in the namespace {namespace} with kubectl port-forward"
                ),
                next: format!("see `kubectl get pods --namespace {namespace}`"),
            });
        }
        Ok(forwards)
    }
}

impl Drop for PortForwards {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Ignore errors, because the process may have exited already.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

fn port(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("Forwarding from 127.0.0.1:")?;
    rest.split(' ').next()
}

/// Returns the name of each server's Service (`berth-0` and so on), with its endpoint inside the
/// cluster.
pub fn servers(kubectl: &Kubectl, namespace: &str) -> Result<Vec<(String, String)>, Error> {
    let services: Vec<Service> = kubectl.list(namespace, "services", &[])?;
    let endpoints = services.into_iter().filter_map(|service| {
        let name = service.metadata.name?;
        name.strip_prefix("berth-")?.parse::<u32>().ok()?;
        let address = service.spec?.cluster_ip?;
        let endpoint = berth_conventions::input::endpoint(&format!("https://{address}{PORT}"));
        Some((name, endpoint))
    });
    Ok(endpoints.collect())
}
