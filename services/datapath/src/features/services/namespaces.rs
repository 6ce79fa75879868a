//! Tracks the network namespaces for which Services are translated. The eBPF programs identify a
//! namespace by its cookie, an ID that the kernel never reuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};

use rustix::net::sockopt::socket_cookie;

use super::layout::{Cookie, NO_FALLBACK, PROBE, Probe};
use super::maps::Maps;
use crate::kernel::bpf;
use crate::model::error::{During, Error};
use crate::{Attachment, Namespace, Owner};

/// The display name for the node's own network namespace.
const NODE: &str = "the node";

#[derive(Debug)]
pub struct Namespaces {
    folder: PathBuf,
    node_cookie: Cookie,
    no_fallback: bpf::Map<Cookie, u32>,
    /// The pods that have not opted out of Service translation, each with the cookie (kernel ID) of
    /// its network namespace. The key includes the time of the CNI ADD, because the same container
    /// may be added again with a different namespace.
    pods: BTreeMap<(Owner, u64), (Attachment, Cookie)>,
}

impl Namespaces {
    /// Opens the maps and reads the cookie of the node's network namespace. Call this in that
    /// namespace, after the eBPF programs have been attached.
    pub fn new(folder: &Path) -> Result<Self, Error> {
        Ok(Self {
            folder: folder.to_owned(),
            node_cookie: cookie(folder)?,
            no_fallback: NO_FALLBACK.open(folder)?,
            pods: BTreeMap::new(),
        })
    }

    /// Updates the eBPF map of the network namespaces in which Services are translated. Afterwards
    /// the map lists:
    /// - the node,
    /// - each of `pods` that was already listed, and
    /// - each of `pods` for which `may_join` returns true.
    ///
    /// An error for one pod does not affect the others.
    pub fn set<'a>(
        &mut self,
        maps: &mut Maps,
        pods: impl Iterator<Item = &'a Attachment>,
        may_join: impl Fn(&Attachment) -> bool,
    ) -> Result<(), Error> {
        let mut known = std::mem::take(&mut self.pods);
        let mut outcome = Ok(());
        for pod in pods {
            let key = (pod.request.owner.clone(), pod.request.invoked_at_ms);
            if let Some(entry) = known.remove(&key) {
                self.pods.insert(key, entry);
            } else if let Some(namespace) = pod.namespace() {
                let found = namespace.run(|| cookie(&self.folder));
                match found.during("enter the pod's network namespace").flatten() {
                    Ok(cookie) => drop(self.pods.insert(key, (pod.clone(), cookie))),
                    Err(error) => outcome = Err(error),
                }
            }
        }
        self.write_no_fallback()
            .and(self.write(maps, may_join))
            .and(outcome)
    }

    fn write_no_fallback(&mut self) -> Result<(), Error> {
        let pods = self.pods.values().filter(|(pod, _)| !reaches_proxy(pod));
        let wanted = BTreeSet::from_iter(pods.map(|(_, cookie)| *cookie));
        let present = BTreeSet::from_iter(self.no_fallback.keys());
        present
            .difference(&wanted)
            .try_for_each(|cookie| self.no_fallback.remove(cookie))?;
        wanted
            .difference(&present)
            .try_for_each(|cookie| self.no_fallback.insert(cookie, &1))
    }

    /// Adds and removes entries in the eBPF map of translated namespaces. Unchanged entries are not
    /// rewritten, because an eBPF program could miss an entry while it is being replaced.
    fn write(&self, maps: &mut Maps, may_join: impl Fn(&Attachment) -> bool) -> Result<(), Error> {
        let present = BTreeSet::from_iter(maps.namespaces.keys());
        let pods = self
            .pods
            .values()
            .filter(|(pod, cookie)| present.contains(cookie) || may_join(pod));
        let mut missing =
            BTreeMap::from_iter(pods.map(|(pod, cookie)| (*cookie, &*pod.request.pod)));
        missing.insert(self.node_cookie, NODE);
        for cookie in present {
            if missing.remove(&cookie).is_none() {
                maps.namespaces.remove(&cookie)?;
            }
        }
        let mut missing = missing.into_iter();
        missing.try_for_each(|(cookie, name)| maps.namespaces.insert(&cookie, &bpf::name(name)))
    }

    /// Returns the pods that send all their traffic through a veth to the node.
    ///
    /// The other pods reach a Service through the node, but reach a backend directly. Translating
    /// at the socket would therefore change their outgoing interface and source address.
    pub fn veth_pods(&self) -> impl Iterator<Item = (Cookie, &Attachment)> {
        let pods = self.pods.values().map(|(pod, cookie)| (*cookie, pod));
        pods.filter(|(_, pod)| pod.request.mode.direct_mac().is_none())
    }

    /// Opens the network namespace that has this cookie. The calling thread must be in the node's
    /// namespace.
    pub fn by_cookie(&self, cookie: Cookie) -> Option<Namespace> {
        if cookie == self.node_cookie {
            return Namespace::current().ok();
        }
        let (pod, _) = self.pods.values().find(|(_, own)| *own == cookie)?;
        pod.namespace()
    }

    pub fn pods(&self) -> Vec<Attachment> {
        self.pods.values().map(|(pod, _)| pod.clone()).collect()
    }
}

/// Returns true if the pod's connections to Services pass through the node, where kube-proxy or
/// the Service table can handle them.
///
/// A pod that has its own path to an ENI normally bypasses the node. Such a pod reaches the proxy
/// only if it has routes that lead through the node.
pub fn reaches_proxy(pod: &Attachment) -> bool {
    let mut routes = pod.request.routes.iter();
    pod.request.mode.direct_mac().is_none()
        || routes.any(|route| route.via_node && route.to.addr() != crate::NODE_LOCAL_DNS)
}

/// Opens the node's network namespace, followed by those of the `pods` whose namespace still
/// exists.
pub fn open(pods: &[Attachment]) -> impl Iterator<Item = Namespace> {
    let pods = pods.iter().filter_map(Attachment::namespace);
    Namespace::current().into_iter().chain(pods)
}

/// Returns the cookie (kernel ID) of the calling thread's network namespace.
///
/// Safe Rust has no call that reads `SO_NETNS_COOKIE`. So this connects a UDP socket, which
/// triggers the eBPF `connect` program, and that program writes the cookie to a map. No packet is
/// sent.
fn cookie(folder: &Path) -> Result<Cookie, Error> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).during("open a socket")?;
    let probe = Probe {
        socket: socket_cookie(&socket).during("read a socket's cookie")?,
        namespace: 0,
    };
    PROBE.write(folder, probe)?;
    // Ignore the result of `connect`. The eBPF program runs before the kernel looks up a route, so
    // a failure does not matter.
    drop(socket.connect((Ipv4Addr::LOCALHOST, 0)));
    match PROBE.read(folder)?.namespace {
        0 => Err(Error::Config(
            "berth-agent runs outside the cgroup that --cgroup names, or cgroup v1 hides its sockets (before Linux 5.15); set the Helm \
             value network.cgroup to one that contains all of the node's pods and processes".into(),
        )),
        cookie => Ok(cookie),
    }
}
