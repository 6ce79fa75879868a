//! Maintains source-based routes. They make sure that packets from an announced pod address leave
//! through the right router. An ADD does not need to wait for these routes, because they are
//! installed for a whole subnet before its first pod starts.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_datapath::source_routes::{BgpRouter, Input, SessionState, SourceRoutes};
use berth_datapath::{Problem, Topic};
use berth_proto::v1::BgpSession;
use tokio::time::{Instant, timeout};

use super::Parts;
use super::bgp::{is_established, peers};
use crate::runner::{Cause, Reconciler, Round};

/// How long to wait at startup for the servers to confirm the cluster state that we loaded from
/// disk. That saved state may be older than the routes in the kernel, so we prefer not to act on
/// it.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(3);
/// How long after the agent starts to keep the routes through a BGP peer whose session is not
/// established yet.
const ESTABLISHED_WITHIN: Duration = Duration::from_secs(60);
/// How long to keep the routes through a BGP peer after its session has ended. The BGP speaker
/// should have time to reconnect, even when it waits longer than usual because another program
/// listens on the BGP port.
const RECONNECTED_WITHIN: Duration = Duration::from_secs(15);

/// The state of the reconciler that keeps the source-based routes in line with the cluster's
/// settings and the BGP sessions.
struct SourceRouting {
    parts: &'static Parts,
    routes: SourceRoutes,
    /// The subnets and routers that the last round planned the routes from.
    input: Input,
    /// The time at which the reconciler first ran.
    started_at: Option<Instant>,
    /// For each BGP peer, the time at which its session was lost, or `None` while the session is
    /// up. A peer has no entry until its first session since the agent started.
    lost_at: BTreeMap<String, Option<Instant>>,
}

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let Parts {
        cluster,
        links,
        bgp,
        ..
    } = parts;
    let mut egress = SourceRouting {
        parts,
        routes: SourceRoutes::default(),
        input: Input::default(),
        started_at: None,
        lost_at: BTreeMap::new(),
    };
    let has_state = async {
        let mut updates = cluster.changed();
        drop(updates.wait_for(|()| cluster.mirror().revision > 0).await);
        let is_confirmed = updates.wait_for(|()| cluster.mirror().is_current);
        drop(timeout(CONFIRMED_WITHIN, is_confirmed).await);
    };
    let reconciler = Reconciler::new("route packets from announced addresses", move |round| {
        egress.reconcile(round);
        Ok(())
    });
    vec![
        reconciler
            .after(has_state)
            .on(Cause::Cluster, cluster.changed())
            .on(Cause::Signal, bgp.sessions())
            .on(Cause::Signal, parts.egress_claims.applied())
            .on(Cause::Pods, links.changed())
            .on_host(Topic::Links)
            .on_damaged_tables(),
    ]
}

impl SourceRouting {
    fn reconcile(&mut self, round: &mut Round) {
        self.started_at.get_or_insert_with(Instant::now);
        let is_needed = match &round.cause {
            Cause::Timer => true,
            Cause::Host(changes) => self.routes.uses_any(&changes.links),
            Cause::Pods => self.routes.depends_on_pods(),
            Cause::Cluster | Cause::Signal => !self.read().gives_same_routes(&self.input),
        };
        if !is_needed {
            return;
        }
        self.input = self.read();
        let is_active = !self.input.is_empty();
        let Parts { host, cluster, .. } = self.parts;
        let problems = self.routes.reconcile(host, &cluster.settings, &self.input);
        round.problems = problems.unwrap_or_else(|error| {
            let message = format!("packets from this node's announced addresses may leave by the wrong router: {error}");
            // Report the error only if the node announces something. A node that announces nothing
            // does not need nftables, and may not have it.
            Vec::from_iter(is_active.then(|| Problem::new(Reason::AnnouncementFailed, message)))
        });
        round.interval = is_active.then(|| self.routes.pause());
    }

    fn read(&mut self) -> Input {
        let Parts { cluster, bgp, .. } = self.parts;
        if cluster.mirror().state.outside.is_empty() {
            return Input::default();
        }
        let sessions = bgp.sessions().borrow().clone();
        let ranges = cluster.ranges();
        let mirror = cluster.mirror();
        let own = mirror
            .bgp_peers
            .iter()
            .filter(|peer| peers::selects(peer, &mirror.state.own_name));
        let routers = own.filter_map(|peer| {
            Some(BgpRouter {
                address: peer.peer_address.parse().ok()?,
                is_single_hop_ebgp: peer.my_asn != peer.peer_asn && !peer.ebgp_multi_hop,
                vswitches: peer.vswitches.clone(),
                session: self.state(&peer.name, &sessions),
            })
        });
        let mut input = Input::new(&mirror.state, &cluster.settings, &ranges, routers.collect());
        input
            .egress_addresses
            .extend(self.parts.egress_claims.addresses());
        input
    }

    fn state(&mut self, peer: &str, sessions: &[BgpSession]) -> SessionState {
        if sessions
            .iter()
            .any(|session| session.peer == peer && is_established(session))
        {
            self.lost_at.insert(peer.to_owned(), None);
            return SessionState::Established;
        }
        let deadline = match self.lost_at.get_mut(peer) {
            Some(lost_at) => *lost_at.get_or_insert_with(Instant::now) + RECONNECTED_WITHIN,
            None => self.started_at.unwrap_or_else(Instant::now) + ESTABLISHED_WITHIN,
        };
        if Instant::now() < deadline {
            SessionState::Restarting
        } else {
            SessionState::Down
        }
    }
}
