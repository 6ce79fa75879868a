//! Hands the node's routes to its BGP peers, and to the kernel table that a routing daemon reads.

mod export;
pub mod peers;

pub(super) use export::{reconcilers, remove};

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{io, thread};

use berth_bgp::{Config, Host, Rival, Routes, State, Status};
use berth_datapath::speakers::{OWN_PRIORITY, Peering, SpeakerWatch, source_address};
use berth_datapath::{Outside, Problem, Settings, Uplink};
use berth_proto::v1::{BgpPeer, BgpSession};
use ipnet::IpNet;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::timeout;

use crate::mutex::Mutex;

/// For a router that does not read.
const STOP_WITHIN: Duration = Duration::from_secs(1);

pub struct Bgp {
    node: String,
    /// 0 = none.
    route_table: u32,
    config: Sender<Config>,
    /// For the table. None until the first `set`.
    routes: Sender<Option<Arc<Routes>>>,
    sessions: Sender<Vec<BgpSession>>,
    unreadable_peers: Mutex<Vec<Problem>>,
}

/// The node as the speaker sees it.
struct NodeHost {
    settings: Settings,
    speakers: Mutex<SpeakerWatch>,
    /// Sorted by peer.
    sessions: Sender<Vec<BgpSession>>,
}

impl Bgp {
    /// The speaker has its own thread, so that a router's flood delays no ADD, and a busy agent delays no keepalive.
    pub fn open(node: &str, settings: Settings, route_table: u32) -> io::Result<Self> {
        let bgp = Self {
            node: node.to_owned(),
            route_table,
            config: Sender::default(),
            routes: Sender::default(),
            sessions: Sender::default(),
            unreadable_peers: Mutex::default(),
        };
        let host = Arc::new(NodeHost {
            settings,
            speakers: Mutex::default(),
            sessions: bgp.sessions.clone(),
        });
        let mut config = bgp.config.subscribe();
        let speaker = async move {
            // Without peers, it would delete what the last run has learned of other speakers.
            if config.changed().await.is_ok() {
                berth_bgp::run(config, host).await;
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        thread::Builder::new()
            .name("bgp".into())
            .spawn(move || runtime.block_on(speaker))?;
        Ok(bgp)
    }

    /// Takes all peers and announced subnets of the cluster, and all of this node's prefixes with their MEDs. Until the first call,
    /// routers and the table keep the routes of the last run.
    pub fn set(&self, peers: &[BgpPeer], subnets: &BTreeMap<IpNet, Outside>, routes: Routes) {
        let (mut own, mut unreadable) = (BTreeMap::new(), Vec::new());
        for peer in peers.iter().filter(|peer| peers::selects(peer, &self.node)) {
            match peers::read(peer, subnets) {
                Some(read) => drop(own.insert(peer.name.clone(), read)),
                None => unreadable.push(peers::unreadable(peer)),
            }
        }
        *self.unreadable_peers.lock() = unreadable;
        let routes = Arc::new(routes);
        let is_first = self.routes.borrow().is_none();
        self.routes
            .send_if_modified(|known| known.replace(routes.clone()) != *known);
        let new = Config {
            peers: own,
            routes,
            is_final: false,
        };
        self.config.send_if_modified(|config| {
            !config.is_final && (replace(config, new) != *config || is_first)
        });
    }

    /// Raises all lower MEDs to this one, and ends the sessions. Routers with graceful restart keep the routes.
    pub async fn stop(&self, lowest_med: u32) {
        self.config.send_modify(|config| {
            config.is_final = true;
            for med in Arc::make_mut(&mut config.routes).values_mut() {
                *med = lowest_med.max(*med);
            }
        });
        drop(timeout(STOP_WITHIN, self.config.closed()).await);
    }

    pub fn sessions(&self) -> Receiver<Vec<BgpSession>> {
        self.sessions.subscribe()
    }

    pub fn route_table(&self) -> u32 {
        self.route_table
    }

    /// The peers whose settings cannot be read. No session reports them.
    pub fn problems(&self) -> Vec<Problem> {
        self.unreadable_peers.lock().clone()
    }
}

pub fn is_established(session: &BgpSession) -> bool {
    session.state == format!("{:?}", State::Established)
}

impl Host for NodeHost {
    /// The session's own address, and the other family's on the same link. A daemon on this node gets the uplink's.
    fn next_hops(&self, local: IpAddr) -> Option<Vec<IpAddr>> {
        if let Ok(uplink) = Uplink::find(&self.settings)
            && (local.is_loopback() || uplink.addresses.contains(&local))
        {
            return Some(uplink.addresses);
        }
        let settings = Settings {
            uplink: None,
            node_ips: vec![local],
            ..self.settings.clone()
        };
        Some(Uplink::find(&settings).ok()?.addresses)
    }

    fn source(&self, router: IpAddr) -> Option<IpAddr> {
        source_address(&self.settings, router)
    }

    fn socket_priority(&self) -> Option<u32> {
        Some(OWN_PRIORITY)
    }

    fn rival(
        &self,
        peer: &str,
        local: IpAddr,
        router: SocketAddr,
        is_thorough: bool,
    ) -> Option<Rival> {
        let peering = Peering { local, router };
        let mut speakers = self.speakers.lock();
        speakers.watch(peer, peering);
        if speakers.has_speaker(peering) {
            Some(Rival::Speaker)
        } else if speakers.has_dialer(peering) || is_thorough && peering.has_other_socket() {
            Some(Rival::Connection)
        } else {
            speakers.listener(peering).map(Rival::Listener)
        }
    }

    fn retain(&self, peers: &BTreeSet<String>) {
        self.speakers.lock().retain(peers);
    }

    fn report(&self, peer: &str, status: Option<Status>) {
        let session = status.map(|status| BgpSession {
            node: String::new(),
            peer: peer.to_owned(),
            state: format!("{:?}", status.state),
            since_wall_ms: status
                .since
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis() as u64,
            routes: status.routes as u32,
            graceful_restart: status.graceful_restart,
            error: status.error.unwrap_or_default(),
        });
        self.sessions.send_modify(|all| {
            all.retain(|other| other.peer != peer);
            all.extend(session);
            all.sort_by(|a, b| a.peer.cmp(&b.peer));
        });
    }
}
