//! Plays the operator: tells the server of a [`World`] about pods, NetworkPolicies and Services. All of them are in the namespace "shop".

use std::net::IpAddr;
use std::sync::mpsc;
use std::thread;

use berth_client::{Client, FactsSession, FactsSource, Options, PolicyReporting};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::*;
use berth_testkit::namespace::Namespace;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::node::{Node, Running};
use super::packets::PORT;
use super::{World, addresses};
use crate::admin::patience;
use crate::chain::Pod;

/// That of the test plugin's pods.
pub const NAMESPACE: &str = "shop";
/// Every pod's name for [`PORT`] over TCP.
pub const PORT_NAME: &str = "http";

/// A source of facts. Dropping it is the operator's crash.
pub struct Kubernetes {
    session: FactsSession,
    /// Use it only in [`Self::runtime`], whose thread is on the server's host.
    pub client: Client,
    /// Runs until this is dropped.
    pub runtime: Handle,
    _alive: oneshot::Sender<()>,
}

impl World {
    /// Starts all agents again with `--network-policy`.
    pub fn switch_policies(&mut self, mode: &str) {
        for node in &mut self.nodes {
            node.agent.stop();
            node.agent.set_option("--network-policy", mode);
            node.restart_agent();
        }
    }

    /// Like [`Self::enforce`], and the same restart switches to DataPath V2. Each start with V2 loads the programs, which is costly.
    pub fn enforce_with_v2(&mut self) -> Kubernetes {
        for node in &mut self.nodes {
            node.agent.set_option("--data-path", "v2");
        }
        self.enforce()
    }

    /// Like [`Self::enforce`], for a test that writes kube-proxy's rules itself.
    pub fn enforce_beside_kube_proxy(&mut self) -> Kubernetes {
        self.nodes.iter().for_each(Node::pretend_kube_proxy);
        self.enforce()
    }

    /// Switches policies on, and reports a cluster that has none yet.
    pub fn enforce(&mut self) -> Kubernetes {
        self.switch_policies("enforce");
        Kubernetes::start(self, Vec::new())
    }
}

impl Kubernetes {
    /// Returns when the server knows the nodes with their addresses, the namespace and these facts, which may replace a node.
    pub fn start(world: &World, mut facts: Vec<Report>) -> Self {
        let nodes = world.nodes.iter().zip(1..);
        let nodes = nodes.map(|(node, number)| node_with(number, &addresses(&node.namespace), ""));
        facts.splice(..0, nodes);
        facts.push(Report::Namespace(NamespaceFact {
            name: NAMESPACE.into(),
            ..NamespaceFact::default()
        }));
        let (runtime, _alive) = runtime_in(&world.outside);
        let entered = runtime.enter();
        let client =
            Client::new(Options::endpoints(world.cluster.endpoints())).expect("an endpoint");
        let source = FactsSource::new("default", "test").with_policies(PolicyReporting {
            is_complete: true,
            mode: NetworkPolicyMode::Enforce,
        });
        let session = source.with_services(true).start(client.clone(), facts);
        drop(entered);
        let kubernetes = Self {
            session,
            client,
            runtime,
            _alive,
        };
        kubernetes.report([]);
        kubernetes
    }

    /// Returns at once.
    pub fn send(&self, facts: impl IntoIterator<Item = Report>) {
        facts.into_iter().for_each(|fact| self.session.report(fact));
    }

    /// Returns when the server knows them.
    pub fn report(&self, facts: impl IntoIterator<Item = Report>) {
        self.send(facts);
        let settled = self.runtime.block_on(self.session.settled(patience()));
        settled.expect("the server takes the facts");
    }

    /// Schedules a pod with the label `app` to a node, counted from 0, and starts it there.
    pub fn run(&self, world: &World, at: usize, name: &str, app: &str) -> Running {
        self.report([pod(at, name, &[("app", app)])]);
        world.nodes[at].run_with(Pod::new(name), &serde_json::Value::Null)
    }

    /// One call to the server.
    pub fn call<T: Send + 'static, F>(&self, ask: impl FnOnce(Client) -> F) -> T
    where
        F: Future<Output = Result<T, berth_client::Error>> + Send + 'static,
    {
        let answer = self.runtime.block_on(
            self.runtime
                .spawn(ask(self.client.clone().within(patience()))),
        );
        answer.expect("no panic").expect("the server answers")
    }

    /// What the policies say by the model.
    pub fn allows(&self, from: IpAddr, to: IpAddr, protocol: IpProtocol, port: u16) -> bool {
        let request = TraceRequest {
            from: from.to_string(),
            to: to.to_string(),
            protocol: protocol.into(),
            port: port.to_string(),
            ..TraceRequest::default()
        };
        self.call(async |client| client.trace(request).await)
            .allowed
    }

    /// Newest first.
    pub fn denials(&self) -> Vec<Denial> {
        let request = ListDenialsRequest::default();
        self.call(async |client| client.list_denials(request).await)
            .denials
    }
}

fn runtime_in(host: &Namespace) -> (Handle, oneshot::Sender<()>) {
    let ((started, handle), (alive, dropped)) = (mpsc::channel(), oneshot::channel());
    // A thread inherits its parent's network namespace.
    host.inside(move || {
        thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime");
            started.send(runtime.handle().clone()).expect("it waits");
            drop(runtime.block_on(dropped));
        })
    });
    (handle.recv().expect("it has started"), alive)
}

/// The node with this number, counted from 1.
pub fn node(number: usize) -> Report {
    node_with(number, &[], "")
}

/// The same with the addresses of its node ports, and its zone unless that is empty.
pub fn node_with(number: usize, addresses: &[IpAddr], zone: &str) -> Report {
    let zone = (!zone.is_empty()).then(|| ("topology.kubernetes.io/zone".into(), zone.into()));
    Report::Node(NodeFact {
        name: format!("node-{number}"),
        addresses: addresses.iter().map(IpAddr::to_string).collect(),
        labels: zone.into_iter().collect(),
        ready: true,
        ..NodeFact::default()
    })
}

/// The pod of [`Pod::new`], on a node that is counted from 0.
pub fn pod(at: usize, name: &str, labels: &[(&str, &str)]) -> Report {
    let labels = labels.iter();
    Report::Pod(PodFact {
        namespace: NAMESPACE.into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        node: format!("node-{}", at + 1),
        labels: labels
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect(),
        ports: vec![NamedPort {
            name: PORT_NAME.into(),
            protocol: IpProtocol::Tcp.into(),
            number: PORT.into(),
        }],
        ..PodFact::default()
    })
}

/// For the pods with this `app`. None = the policy lacks that direction.
pub fn policy(
    name: &str,
    app: &str,
    ingress: Option<Vec<PolicyRule>>,
    egress: Option<Vec<PolicyRule>>,
) -> Report {
    Report::NetworkPolicy(NetworkPolicyFact {
        namespace: NAMESPACE.into(),
        name: name.into(),
        gone: false,
        pods: Some(selector(&[("app", "In", app)])),
        ingress: ingress.map(|rules| PolicyRules { rules }),
        egress: egress.map(|rules| PolicyRules { rules }),
    })
}

/// A pod of [`pod`] whose sockets must be left alone.
pub fn opted_out(mut fact: Report) -> Report {
    match &mut fact {
        Report::Pod(pod) => pod.socket_opt_out = "it has Istio's sidecar".into(),
        other => panic!("{other:?} is no pod"),
    }
    fact
}

/// A Service with this port for TCP and for UDP. Report it as [`Report::Service`].
pub fn service(name: &str, cluster_ips: &[IpAddr], port: u16) -> ServiceFact {
    let named = |protocol: IpProtocol| NamedServicePort {
        name: protocol.as_str_name().into(),
        protocol: protocol.into(),
        port: port.into(),
        node_port: 0,
    };
    ServiceFact {
        namespace: NAMESPACE.into(),
        name: name.into(),
        cluster_ips: cluster_ips.iter().map(IpAddr::to_string).collect(),
        ports: [IpProtocol::Tcp, IpProtocol::Udp].map(named).into(),
        load_balancer: Some(LoadBalancerFact::default()),
        ..ServiceFact::default()
    }
}

/// A slice of a [`service`], whose endpoints answer on [`PORT`]. Report it as [`Report::EndpointSlice`].
pub fn slice(name: &str, service: &str, endpoints: Vec<ServiceEndpoint>) -> EndpointSliceFact {
    let named = |protocol: IpProtocol| NamedPort {
        name: protocol.as_str_name().into(),
        protocol: protocol.into(),
        number: PORT.into(),
    };
    EndpointSliceFact {
        namespace: NAMESPACE.into(),
        name: name.into(),
        gone: false,
        service: service.into(),
        ports: [IpProtocol::Tcp, IpProtocol::Udp].map(named).into(),
        endpoints,
    }
}

/// A ready endpoint, on a node that is counted from 0.
pub fn endpoint(at: usize, address: IpAddr) -> ServiceEndpoint {
    ServiceEndpoint {
        address: address.to_string(),
        node: format!("node-{}", at + 1),
        ready: true,
        serving: true,
        ..ServiceEndpoint::default()
    }
}

/// The fact that an object was deleted.
pub fn gone(mut fact: Report) -> Report {
    match &mut fact {
        Report::Pod(pod) => pod.gone = true,
        Report::NetworkPolicy(policy) => policy.gone = true,
        Report::Service(service) => service.gone = true,
        Report::EndpointSlice(slice) => slice.gone = true,
        Report::Node(node) => node.gone = true,
        other => panic!("{other:?} is not of these kinds"),
    }
    fact
}

/// Of requirements with a key, an operator and one value.
pub fn selector(requirements: &[(&str, &str, &str)]) -> PolicySelector {
    let requirement = |(key, operator, value): &(&str, &str, &str)| PolicyRequirement {
        key: key.to_string(),
        operator: operator.to_string(),
        values: vec![value.to_string()],
    };
    PolicySelector {
        requirements: requirements.iter().map(requirement).collect(),
    }
}

/// The pods with this `app`.
pub fn app(value: &str) -> PolicyPeer {
    PolicyPeer {
        pods: Some(selector(&[("app", "In", value)])),
        ..PolicyPeer::default()
    }
}

/// Rules that allow these peers on every port.
pub fn only(peers: impl IntoIterator<Item = PolicyPeer>) -> Option<Vec<PolicyRule>> {
    let rule = |peer| PolicyRule {
        peers: vec![peer],
        ports: Vec::new(),
    };
    Some(peers.into_iter().map(rule).collect())
}
