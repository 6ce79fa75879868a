//! Passes the routes that the node announces to the BGP speaker, and optionally to a kernel routing
//! table that a routing daemon reads.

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
use berth_proto::v1::{BgpPeer, BgpSession, BgpState};
use ipnet::IpNet;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::timeout;

use parking_lot::Mutex;

/// How long to wait for the BGP speaker to stop. The limit is needed because a router may have
/// stopped reading from its connection.
const STOP_WITHIN: Duration = Duration::from_secs(1);

pub struct Bgp {
    node: String,
    /// The kernel routing table to export the routes to, or 0 if exporting is disabled.
    route_table: u32,
    config: Sender<Config>,
    /// The routes to write to the kernel routing table. `None` until `set` is first called.
    routes: Sender<Option<Arc<Routes>>>,
    sessions: Sender<Vec<BgpSession>>,
    unreadable_peers: Mutex<Vec<Problem>>,
}

/// Gives the BGP speaker access to the node's addresses and sockets, and receives its status
/// reports.
struct NodeHost {
    settings: Settings,
    speakers: Mutex<SpeakerWatch>,
    /// The status of each BGP session, sorted by peer name.
    sessions: Sender<Vec<BgpSession>>,
}

impl Bgp {
    /// Starts the BGP speaker on its own thread. That way a flood from a router cannot delay an
    /// ADD, and a busy agent cannot delay a BGP keepalive.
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
            // Wait for the first configuration before starting the speaker. The previous run saved
            // what it learned about other BGP speakers on this node. A speaker that starts with no
            // peers would delete that information.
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

    /// Updates the BGP speaker and the exported routing table. `peers` and `subnets` cover the
    /// whole cluster, and `routes` has all of this node's prefixes with their MEDs.
    ///
    /// Until this is first called, the routers and the exported table keep the routes from the
    /// agent's previous run.
    pub fn set(&self, peers: &[BgpPeer], subnets: &BTreeMap<IpNet, Outside>, routes: Routes) {
        let mut own = BTreeMap::new();
        let mut unreadable = Vec::new();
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

    /// Raises every route's MED to at least `lowest_med`, and ends the BGP sessions. Routers that
    /// support graceful restart keep the routes.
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

    /// Returns a problem for each BGP peer whose settings cannot be parsed. Such a peer has no
    /// session whose status could show the error.
    pub fn problems(&self) -> Vec<Problem> {
        self.unreadable_peers.lock().clone()
    }
}

pub fn is_established(session: &BgpSession) -> bool {
    session.state() == BgpState::Established
}

fn state_on_wire(state: State) -> BgpState {
    match state {
        State::Idle => BgpState::Idle,
        State::Connect => BgpState::Connect,
        State::OpenSent => BgpState::OpenSent,
        State::OpenConfirm => BgpState::OpenConfirm,
        State::Established => BgpState::Established,
    }
}

impl Host for NodeHost {
    /// Returns the next hops to announce on a BGP session. These are the IPv4 and IPv6 addresses of
    /// the interface that has the address `local`. If the session runs over loopback to a daemon on
    /// this node, the uplink's addresses are used instead.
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
            state: state_on_wire(status.state).into(),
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
