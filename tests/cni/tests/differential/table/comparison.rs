//! Calls a Service in every way in both clusters, and finds the differences.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use berth_cni_tests::paths::kube_proxy::KubeProxy;
use berth_cni_tests::paths::services::SERVICE_PORT;

use super::calls::{Dial, Outcome, Outcomes, Protocol, Source};
use super::cluster::{CALLERS, Cluster, HealthAnswer, Host, NODE_HEALTH_PORT};
use super::listed;
use super::service::Service;

/// Backends are chosen at random, so two sets of outcomes may differ only because they are still
/// incomplete. Such calls are repeated up to this many times. With three calls each time, the
/// chance to miss one of four backends is below 10^-14.
const SAMPLES_MAX: usize = 40;
const TARGETS: [Target; 6] = [
    Target::ClusterIp,
    Target::UnknownPort,
    Target::ExternalIp,
    Target::Balancer,
    Target::NodePort(0),
    Target::NodePort(1),
];

/// The destination of a call. It may be an address that the Service does not have in this round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    ClusterIp,
    /// The cluster IP, with a port that the Service lacks.
    UnknownPort,
    ExternalIp,
    Balancer,
    /// The node port on the node with this index.
    NodePort(usize),
}

#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub caller: Host,
    pub target: Target,
    pub protocol: Protocol,
    /// 0 stands for IPv4, and 1 for IPv6.
    pub family: usize,
}

pub enum Difference {
    Call {
        call: Call,
        proxied: Outcomes,
        table: Outcomes,
    },
    Health {
        address: SocketAddr,
        proxied: Option<HealthAnswer>,
        table: Option<HealthAnswer>,
    },
}

pub struct Comparison {
    pub proxied: Cluster,
    pub table: Cluster,
    /// How often each kind of agreement and each listed difference was seen.
    pub counts: BTreeMap<&'static str, usize>,
}

/// The outcomes that one call has had so far in each cluster.
struct Sample {
    call: Call,
    proxied: Outcomes,
    table: Outcomes,
}

impl Comparison {
    pub fn new(proxied: Cluster, table: Cluster) -> Self {
        Self {
            proxied,
            table,
            counts: BTreeMap::new(),
        }
    }

    pub fn compare(&mut self, service: &Service) -> Vec<Difference> {
        // After a sync, kube-proxy deletes the conntrack entries of datagrams on their way to
        // another node's node port. That would lose their answers.
        self.proxied.proxies().iter().for_each(KubeProxy::pause);
        let calls = all_calls(service);
        let proxied = make_calls(&mut self.proxied, service, &calls);
        let table = make_calls(&mut self.table, service, &calls);
        let all = calls.into_iter().zip(proxied).zip(table);
        let mut samples = Vec::from_iter(all.map(|((call, proxied), table)| Sample {
            call,
            proxied,
            table,
        }));
        for Sample { call, proxied, .. } in samples.iter().filter(|_| service.has_affinity) {
            assert!(
                proxied.len() == 1,
                "kube-proxy ignores affinity: {call:?} got {proxied:?} from {service:?}"
            );
        }
        self.complete(service, &mut samples);
        self.proxied.proxies().iter().for_each(KubeProxy::resume);
        let mut differences = self.compare_health_ports(service);
        for sample in samples {
            if sample.agrees(service) {
                sample.kinds(service).for_each(|kind| self.count(kind));
            } else if let Some(name) =
                listed::find(service, sample.call, &sample.proxied, &sample.table)
            {
                self.count(name);
            } else {
                differences.push(Difference::Call {
                    call: sample.call,
                    proxied: sample.proxied,
                    table: sample.table,
                });
            }
        }
        differences
    }

    /// Repeats the calls whose outcomes may differ only by chance.
    fn complete(&mut self, service: &Service, samples: &mut [Sample]) {
        let is_answered =
            |outcomes: &Outcomes| outcomes.iter().any(|outcome| outcome.backend().is_some());
        for _ in 0..SAMPLES_MAX {
            let mut open = Vec::from_iter(samples.iter_mut().filter(|sample| {
                !sample.agrees(service)
                    && (is_answered(&sample.proxied) || is_answered(&sample.table))
            }));
            if open.is_empty() {
                return;
            }
            let calls = Vec::from_iter(open.iter().map(|sample| sample.call));
            let free = if service.has_affinity {
                &service.without_affinity()
            } else {
                service
            };
            let proxied = make_calls(&mut self.proxied, free, &calls);
            let table = make_calls(&mut self.table, service, &calls);
            for ((sample, proxied), table) in open.iter_mut().zip(proxied).zip(table) {
                sample.proxied.extend(proxied);
                sample.table.extend(table);
            }
        }
    }

    fn compare_health_ports(&mut self, service: &Service) -> Vec<Difference> {
        let mut differences = Vec::new();
        for address in self.node_addresses(&service.families, service.health_port()) {
            let proxied = self.proxied.ask_health(address, "/healthz");
            let table = self.table.ask_health(address, "/healthz");
            if proxied != table {
                differences.push(Difference::Health {
                    address,
                    proxied,
                    table,
                });
            } else if let Some(answer) = table {
                self.count(if answer.status == "200" {
                    "health 200"
                } else {
                    "health 503"
                });
            }
        }
        differences
    }

    /// Compares the status codes of the nodes' own health port. Returns a line for each difference.
    pub fn compare_node_health(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for address in self.node_addresses(&[0, 1], NODE_HEALTH_PORT) {
            for path in ["/healthz", "/livez"] {
                let [proxied, table] = [&self.proxied, &self.table].map(|cluster| {
                    cluster
                        .ask_health(address, path)
                        .map(|answer| answer.status)
                });
                if proxied != table {
                    lines.push(format!(
                        "{address}{path}: kube-proxy {proxied:?}, table {table:?}\n"
                    ));
                }
            }
        }
        lines
    }

    /// The nodes have the same addresses in both clusters.
    fn node_addresses(&self, families: &[usize], port: u16) -> Vec<SocketAddr> {
        let nodes = [0, 1].map(|at| self.table.sockets.addresses(Host::Node(at)));
        let of_family = |family: &usize| nodes.map(|both| SocketAddr::new(both[*family], port));
        families.iter().flat_map(of_family).collect()
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }
}

impl Sample {
    /// With affinity, each cluster picks its own backend. The table must then keep to one backend,
    /// and kube-proxy must be able to pick that one too.
    fn agrees(&self, service: &Service) -> bool {
        if service.has_affinity {
            self.table.len() == 1 && self.table.is_subset(&self.proxied)
        } else {
            self.table == self.proxied
        }
    }

    fn kinds(&self, service: &Service) -> impl Iterator<Item = &'static str> {
        let several = if service.has_affinity {
            "affinity among several backends"
        } else {
            "several backends"
        };
        let kinds = self.table.iter().map(|outcome| match outcome {
            Outcome::Answered { source, .. } if *source == Source::Of(self.call.caller) => {
                "source kept"
            }
            Outcome::Answered { .. } => "source replaced",
            Outcome::Refused => "refused",
            Outcome::Silent => "silent",
            Outcome::NotPermitted => "not permitted",
            Outcome::Failed(_) => "another error",
        });
        kinds.chain((self.proxied.len() > 1).then_some(several))
    }
}

fn all_calls(service: &Service) -> Vec<Call> {
    let mut calls = Vec::new();
    for caller in CALLERS {
        for target in TARGETS {
            for &family in &service.families {
                let both = [Protocol::Tcp, Protocol::Udp];
                calls.extend(both.map(|protocol| Call {
                    caller,
                    target,
                    protocol,
                    family,
                }));
            }
        }
    }
    calls
}

fn make_calls(cluster: &mut Cluster, service: &Service, calls: &[Call]) -> Vec<Outcomes> {
    let dials = Vec::from_iter(calls.iter().map(|call| {
        let (addresses, port) = match call.target {
            Target::ClusterIp => (service.cluster_ips(), SERVICE_PORT),
            Target::UnknownPort => (service.cluster_ips(), SERVICE_PORT + 1),
            Target::ExternalIp => (service.external_ips(), SERVICE_PORT),
            Target::Balancer => (service.balancer_ips(), SERVICE_PORT),
            Target::NodePort(at) => (
                cluster.sockets.addresses(Host::Node(at)),
                service.node_port(),
            ),
        };
        Dial {
            caller: call.caller,
            address: SocketAddr::new(addresses[call.family], port),
            protocol: call.protocol,
        }
    }));
    cluster.sockets.call(&dials)
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call {
                call,
                proxied,
                table,
            } => {
                let Call {
                    caller,
                    target,
                    protocol,
                    family,
                } = call;
                let family = ["IPv4", "IPv6"][*family];
                write!(
                    f,
                    "{caller:?} to {target:?}, {protocol:?} {family}: kube-proxy {proxied:?}, table {table:?}"
                )
            }
            Self::Health {
                address,
                proxied,
                table,
            } => {
                write!(
                    f,
                    "health port {address}: kube-proxy {proxied:?}, table {table:?}"
                )
            }
        }
    }
}
