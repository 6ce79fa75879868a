//! `kubectl port-forward` to each server, for machines that do not reach the cluster's network.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::kubernetes::json::items;
use crate::kubernetes::kubectl::Kubectl;

/// The servers' port for clients.
const PORT: &str = ":7400";
/// A server whose node does not answer must not hold up the others.
const OPEN_WITHIN: Duration = Duration::from_secs(5);
/// On a busy machine, even the first tunnel can take longer than that.
const FIRST_OPEN_WITHIN: Duration = Duration::from_secs(30);

/// Open for as long as the value lives.
#[derive(Debug)]
pub struct PortForwards {
    processes: Vec<Child>,
    /// Each server's endpoint in the cluster, and the one on this machine.
    pub tunnels: BTreeMap<String, String>,
}

// === impl PortForwards ===

impl PortForwards {
    /// To every server, because only one of them leads.
    pub fn open(namespace: &str) -> Result<Self, Error> {
        Self::through(&Kubectl::new(None), namespace)
    }

    /// The same in any of kubectl's contexts.
    pub(crate) fn through(kubectl: &Kubectl, namespace: &str) -> Result<Self, Error> {
        let servers = servers(kubectl, namespace)?;
        let mut forwards = Self {
            processes: Vec::new(),
            tunnels: BTreeMap::new(),
        };
        let (tell, told) = mpsc::channel();
        for (name, endpoint) in &servers {
            let pod = format!("pod/{name}");
            let mut process =
                kubectl.start(&["port-forward", "--namespace", namespace, &pod, PORT])?;
            let said = process.stdout.take();
            forwards.processes.push(process);
            let (tell, endpoint) = (tell.clone(), endpoint.clone());
            thread::spawn(move || {
                let lines = BufReader::new(said?).lines();
                // "Forwarding from 127.0.0.1:41234 -> 7400"
                for line in lines.map_while(Result::ok) {
                    if let Some(port) = port(&line) {
                        let here = format!("https://127.0.0.1:{port}");
                        tell.send((endpoint.clone(), Some(here))).ok()?;
                    }
                }
                // On a small cluster some servers do not run, and must not be waited for.
                tell.send((endpoint, None)).ok()
            });
        }
        drop(tell);
        let mut until = Instant::now() + FIRST_OPEN_WITHIN;
        let mut awaited = Vec::from_iter(servers.iter().map(|(_, endpoint)| endpoint));
        while !awaited.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            let Ok((endpoint, here)) = told.recv_timeout(left) else {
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
            // It may have ended by itself.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

fn port(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("Forwarding from 127.0.0.1:")?;
    rest.split(' ').next()
}

/// Each server's Service, berth-0 and so on, and its endpoint in the cluster.
pub fn servers(kubectl: &Kubectl, namespace: &str) -> Result<Vec<(String, String)>, Error> {
    let found = kubectl.json(&["get", "services", "--namespace", namespace])?;
    let services = items(&found["items"]);
    let own = services.filter_map(|service| {
        let name = service["metadata"]["name"].as_str()?;
        name.strip_prefix("berth-")?.parse::<u32>().ok()?;
        let address = service["spec"]["clusterIP"].as_str()?;
        let endpoint = berth_conventions::input::endpoint(&format!("https://{address}{PORT}"));
        Some((name.to_owned(), endpoint))
    });
    Ok(own.collect())
}
