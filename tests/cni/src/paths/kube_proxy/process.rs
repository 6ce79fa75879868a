//! The real kube-proxy, and as much of an API server as it needs: lists and watches over plain HTTP.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::sync::Arc;
use std::{fs, thread};

use berth_proto::v1::NodeFact;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use parking_lot::{Condvar, Mutex};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::objects;
use crate::admin::until;
use crate::paths::{POD_CIDRS, addresses};

/// API version and kind.
type Kind = (&'static str, &'static str);

const NODE: Kind = ("v1", "Node");
const SERVICE: Kind = ("v1", "Service");
const SLICE: Kind = ("discovery.k8s.io/v1", "EndpointSlice");
const SERVICE_CIDR: Kind = ("networking.k8s.io/v1", "ServiceCIDR");

/// Runs until it is dropped. Its rules stay.
pub struct KubeProxy {
    child: Child,
    command: Command,
    node_name: String,
    /// The addresses in its Node object. kube-proxy exits if they change.
    node_addresses: Vec<IpAddr>,
    api: Arc<Api>,
    log: NamedTempFile,
}

#[derive(Default)]
struct Api {
    /// Watch events. A resource version is a count of them.
    events: Mutex<Vec<(Kind, Value)>>,
    changed: Condvar,
}

impl KubeProxy {
    /// In mode iptables, and with the pods' CIDRs, as kubeadm sets it up.
    pub fn with_defaults(node: &Namespace, name: &str) -> Self {
        Self::start(
            node,
            name,
            &[
                "--proxy-mode=iptables",
                "--cluster-cidr",
                &POD_CIDRS.join(","),
            ],
        )
    }

    /// Returns when its base chains exist.
    pub fn start(node: &Namespace, name: &str, flags: &[&str]) -> Self {
        let api = Arc::new(Api::default());
        let node_addresses = addresses(node);
        let fact = NodeFact {
            name: name.to_owned(),
            ..NodeFact::default()
        };
        api.put(NODE, false, objects::node(&fact, &node_addresses));
        let listener = node
            .inside(|| TcpListener::bind("127.0.0.1:6443"))
            .expect("a free port");
        let served = api.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let api = served.clone();
                thread::spawn(move || api.answer(&stream));
            }
        });
        let log = NamedTempFile::new().expect("a file");
        let mut command = Command::new("kube-proxy");
        command
            .args([
                "--master=http://127.0.0.1:6443",
                "--hostname-override",
                name,
            ])
            .args(flags)
            // These two would reach beyond the node's namespace.
            .args(["--conntrack-max-per-core=0", "--oom-score-adj=0"])
            .stderr(log.reopen().expect("it exists"));
        let child = node
            .inside(|| command.spawn())
            .expect("this test needs kube-proxy on the PATH");
        let proxy = Self {
            child,
            command,
            node_name: name.to_owned(),
            node_addresses,
            api,
            log,
        };
        for family in ["ip", "ip6"] {
            until("kube-proxy has made its chains", || {
                let chains = node.inside(|| run("nft", &["list", "chains", family]));
                [
                    "filter hook forward",
                    "filter hook input",
                    "filter hook output",
                    "nat hook prerouting",
                    "nat hook output",
                    "nat hook postrouting",
                ]
                .iter()
                .all(|hook| chains.contains(hook))
            });
        }
        proxy
    }

    /// Takes the Services, the EndpointSlices and its own Node among these facts.
    pub fn report(&self, facts: &[Report]) {
        for fact in facts {
            match fact {
                Report::Service(fact) => self.api.put(SERVICE, fact.gone, objects::service(fact)),
                Report::Node(fact) if fact.name == self.node_name => {
                    self.api
                        .put(NODE, false, objects::node(fact, &self.node_addresses));
                }
                Report::EndpointSlice(fact) => {
                    for family in ["IPv4", "IPv6"] {
                        self.api.put(SLICE, fact.gone, objects::slice(fact, family));
                    }
                }
                _ => {}
            }
        }
        self.api.changed.notify_all();
    }

    /// Ends the process. Its rules stay, and [`Self::report`] still works.
    pub fn kill(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }

    /// Starts a new process after [`Self::kill`], and returns at once.
    pub fn restart(&mut self, node: &Namespace) {
        self.child = node.inside(|| self.command.spawn()).expect("it ran before");
    }

    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Every sync deletes conntrack entries, so none may run between a round's calls.
    pub fn pause(&self) {
        let process = Pid::from_child(&self.child);
        kill_process(process, Signal::STOP).expect("it is ours");
        waitpid(Some(process), WaitOptions::UNTRACED).expect("it stops");
    }

    pub fn resume(&self) {
        kill_process(Pid::from_child(&self.child), Signal::CONT).expect("it is ours");
    }
}

impl Drop for KubeProxy {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!(
                "kube-proxy said:\n{}",
                fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }
}

impl Api {
    fn put(&self, kind: Kind, is_gone: bool, mut object: Value) {
        let mut events = self.events.lock();
        object["apiVersion"] = kind.0.into();
        object["kind"] = kind.1.into();
        object["metadata"]["resourceVersion"] = (events.len() + 1).to_string().into();
        // An informer adds a modified object that it does not know.
        let mut event = json!({"type": if is_gone { "DELETED" } else { "MODIFIED" }});
        event["object"] = object;
        events.push((kind, event));
    }

    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
        let is_asked = |kind: &Kind| head.contains(&format!("/{}s?", kind.1.to_lowercase()));
        let Some(kind) = [NODE, SERVICE, SLICE, SERVICE_CIDR]
            .into_iter()
            .find(is_asked)
        else {
            return stream.write_all(b"HTTP/1.0 404 Not Found\r\n\r\n");
        };
        stream.set_nodelay(true)?;
        stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n")?;
        if !head.contains("watch=true") {
            return stream.write_all(self.list(kind).to_string().as_bytes());
        }
        let version = head
            .split(['?', '&'])
            .find_map(|word| word.strip_prefix("resourceVersion=")?.parse().ok());
        self.watch(kind, version.unwrap_or(0), stream)
    }

    fn list(&self, kind: Kind) -> Value {
        let events = self.events.lock();
        let own = events.iter().filter(|(of, _)| *of == kind);
        let last = BTreeMap::from_iter(
            own.map(|(_, event)| (event["object"]["metadata"]["name"].as_str(), event)),
        );
        let present = last
            .into_values()
            .filter(|event| event["type"] != "DELETED");
        json!({
            "apiVersion": kind.0, "kind": format!("{}List", kind.1),
            "metadata": {"resourceVersion": events.len().to_string()},
            "items": Value::from_iter(present.map(|event| event["object"].clone())),
        })
    }

    fn watch(&self, kind: Kind, mut version: usize, mut stream: &TcpStream) -> io::Result<()> {
        loop {
            let mut events = self.events.lock();
            self.changed
                .wait_while(&mut events, |all| all.len() == version);
            let own = events[version..].iter().filter(|(of, _)| *of == kind);
            let text = String::from_iter(own.map(|(_, event)| format!("{event}\n")));
            version = events.len();
            drop(events);
            stream.write_all(text.as_bytes())?;
        }
    }
}
