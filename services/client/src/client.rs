//! The `Client` type. Its clones share the endpoints and connections, but each has its own deadline
//! and trace context.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

use crate::authorities::role_and_name;
use crate::certificates::OPTIONS;
use crate::ledger::LedgerTracker;
use crate::route::Route;
use crate::{Certificates, Error, HostsFile, Options};

/// A server that is not the leader replies with the leader's endpoint. This is the maximum number
/// of such endpoints to remember, in addition to the configured ones. A cluster has at most five
/// servers.
const HINTED_ROUTES_MAX: usize = 8;
/// The upper limit for a call's timeout. It is longer than anyone would wait, and small enough that
/// computing the deadline cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The gRPC header in which the CNI plugin sends the path of a pod's network namespace
/// (`CNI_NETNS`) to the agent. The servers ignore it.
pub const SANDBOX_HEADER: &str = "berth-netns";

/// A client for Berth's gRPC API. It is cheap to clone, and clones share their connections and the
/// last known leader.
///
/// Its methods correspond to those of `berth.v1`. Each may try several endpoints, and retry the
/// same one, until its deadline.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    pub(crate) time_limit: TimeLimit,
    pub(crate) traceparent: Option<AsciiMetadataValue>,
    /// The path of the pod's network namespace to send with each call. Set by
    /// [`Client::in_sandbox`].
    pub(crate) sandbox: Option<AsciiMetadataValue>,
    pub(crate) tracker: Option<Arc<dyn LedgerTracker>>,
    /// If set, the client calls only this endpoint, whether or not it is the leader.
    pinned: Option<Arc<Route>>,
}

#[derive(Clone, Copy)]
pub(crate) enum TimeLimit {
    Each(Duration),
    Until(Instant),
}

struct Shared {
    ways: RouteFactory,
    wait_for_server: bool,
    known: Mutex<KnownRoutes>,
}

struct RouteFactory {
    tunnels: BTreeMap<String, String>,
    hosts: HostsFile,
    certificates: Option<Certificates>,
}

struct KnownRoutes {
    given: Vec<Arc<Route>>,
    hinted: Vec<Arc<Route>>,
    /// The endpoint that responded last, which is usually the leader. It is tried first.
    preferred: Arc<Route>,
}

// === impl Client ===

impl Client {
    /// Creates a client, which validates the options and reads the TLS files. It does not connect
    /// until the first call.
    pub fn new(options: Options) -> Result<Self, Error> {
        let read = |files| Certificates::read(files, OPTIONS);
        let ways = RouteFactory {
            tunnels: options.tunnels,
            hosts: HostsFile::open(options.hosts_file.as_deref())?,
            certificates: options.tls.map(read).transpose()?,
        };
        let routes = options.endpoints.iter().map(|name| ways.route_to(name));
        let given: Vec<_> = routes.collect::<Result<_, _>>()?;
        let Some(first) = given.first() else {
            let reason =
                "at least one server URL is required, such as \"http://127.0.0.1:7400\"".to_owned();
            return Err(Error::Option {
                option: "endpoint",
                reason,
            });
        };
        let known = KnownRoutes {
            preferred: Arc::clone(first),
            given,
            hinted: Vec::new(),
        };
        // Ignore a `traceparent` that is not valid ASCII, as the W3C recommendation says.
        let traceparent = options.traceparent.and_then(|text| text.parse().ok());
        Ok(Self {
            shared: Arc::new(Shared {
                ways,
                wait_for_server: options.wait_for_server,
                known: Mutex::new(known),
            }),
            time_limit: TimeLimit::Each(options.deadline),
            traceparent,
            sandbox: None,
            tracker: None,
            pinned: None,
        })
    }

    /// Returns a clone whose calls must all finish by `deadline`. This suits a program that has one
    /// deadline for its whole run.
    pub fn until(&self, deadline: Instant) -> Self {
        let patience = TimeLimit::Until(deadline);
        Self {
            time_limit: patience,
            ..self.clone()
        }
    }

    /// Returns a clone in which each call has the timeout `deadline`.
    pub fn within(&self, deadline: Duration) -> Self {
        let patience = TimeLimit::Each(deadline);
        Self {
            time_limit: patience,
            ..self.clone()
        }
    }

    /// Returns a clone that sends this W3C `traceparent` with its calls.
    pub fn traced(&self, traceparent: &str) -> Self {
        let traceparent = traceparent.parse().ok();
        Self {
            traceparent,
            ..self.clone()
        }
    }

    /// Returns a clone that sends the path of the pod's network namespace to the agent, in
    /// [`SANDBOX_HEADER`].
    pub fn in_sandbox(&self, path: &str) -> Self {
        // Omit a path that is not valid in a header. The agent then works without it.
        let sandbox = path.parse().ok();
        Self {
            sandbox,
            ..self.clone()
        }
    }

    /// Returns a client that tells the servers, with each call, how much of their database (the
    /// ledger) this node has seen. A server accepts the call only if its own ledger includes all of
    /// that.
    pub fn tracking(self, tracker: Arc<dyn LedgerTracker>) -> Self {
        Self {
            tracker: Some(tracker),
            ..self
        }
    }

    /// Returns each configured endpoint's name, with a client that calls only that endpoint and
    /// follows no leader hints. Use it to ask each server about its own state.
    pub fn each(&self) -> Vec<(String, Self)> {
        let given = self.shared.known().given.clone();
        let pinned = |route: Arc<Route>| {
            let name = route.name().to_owned();
            (
                name,
                Self {
                    pinned: Some(route),
                    ..self.clone()
                },
            )
        };
        given.into_iter().map(pinned).collect()
    }

    /// Returns a client that calls only this endpoint, and follows no leader hints.
    pub fn only(&self, endpoint: &str) -> Result<Self, Error> {
        let pinned = Some(self.shared.ways.route_to(endpoint)?);
        Ok(Self {
            pinned,
            ..self.clone()
        })
    }

    /// Returns the client's TLS certificates, if it has any, so that [`crate::renew`] can keep them
    /// up to date.
    pub fn certificates(&self) -> Option<Certificates> {
        self.shared.ways.certificates.clone()
    }

    /// Returns the role and name in the client's own certificate, such as "admin/eve". Returns
    /// `None` if it presents no certificate to its first endpoint.
    pub fn own_name(&self) -> Option<String> {
        let pem = self.routes().first()?.certificates()?.current();
        role_and_name(&pem.identity.as_ref()?.0)
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    pub(crate) fn wait_for_server(&self) -> bool {
        self.shared.wait_for_server
    }

    /// Returns the endpoints in the order in which to try them, starting with the one that
    /// responded last.
    pub(crate) fn routes(&self) -> Vec<Arc<Route>> {
        if let Some(route) = &self.pinned {
            return vec![Arc::clone(route)];
        }
        let known = self.shared.known();
        let others = known
            .given
            .iter()
            .chain(&known.hinted)
            .filter(|route| !Arc::ptr_eq(route, &known.preferred));
        std::iter::once(&known.preferred)
            .chain(others)
            .cloned()
            .collect()
    }

    /// Returns the route to `endpoint`, which the server `from` has named as the leader. Returns
    /// `None` if the client must not follow that hint.
    pub(crate) fn hinted(&self, from: &Route, endpoint: &str) -> Option<Arc<Route>> {
        if self.pinned.is_some() || !from.may_lead_to(endpoint) {
            return None;
        }
        let mut known = self.shared.known();
        let mut all = known.given.iter().chain(&known.hinted);
        if let Some(route) = all.find(|route| route.name() == endpoint) {
            return Some(Arc::clone(route));
        }
        let route = self.shared.ways.route_to(endpoint).ok()?;
        if known.hinted.len() == HINTED_ROUTES_MAX {
            known.hinted.remove(0);
        }
        known.hinted.push(Arc::clone(&route));
        Some(route)
    }

    /// Makes later calls try this endpoint first, because it has just responded.
    pub(crate) fn prefer(&self, route: &Arc<Route>) {
        if self.pinned.is_some() {
            return;
        }
        let mut known = self.shared.known();
        if !Arc::ptr_eq(&known.preferred, route) {
            known.preferred = Arc::clone(route);
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<_> = self
            .routes()
            .iter()
            .map(|route| route.name().to_owned())
            .collect();
        formatter.debug_tuple("Client").field(&names).finish()
    }
}

// === impl Ways ===

impl RouteFactory {
    fn route_to(&self, name: &str) -> Result<Arc<Route>, Error> {
        let called = self.tunnels.get(name).map_or(name, String::as_str);
        Route::new(name, called, &self.hosts, self.certificates.as_ref()).map(Arc::new)
    }
}

// === impl Shared ===

impl Shared {
    fn known(&self) -> MutexGuard<'_, KnownRoutes> {
        self.known.lock()
    }
}

// === impl Patience ===

impl TimeLimit {
    pub(crate) fn deadline(self, now: Instant) -> Instant {
        match self {
            Self::Each(duration) => now + duration.min(TIMEOUT_MAX),
            Self::Until(deadline) => deadline,
        }
    }
}
