//! The client itself: routes shared by its clones, and how long and under which trace each clone calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;

use crate::authorities::role_and_name;
use crate::certificates::OPTIONS;
use crate::ledger::LedgerTracker;
use crate::route::Route;
use crate::{Certificates, Error, HostsFile, Options};

/// Leaders that hints named beyond the given endpoints. A cluster has five members at most.
const HINTED_ROUTES_MAX: usize = 8;
/// Nobody waits for an answer for longer, and no clock comes to its end before.
const PATIENCE_MOST: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The gRPC header with the path of a pod's network namespace (`CNI_NETNS`), from the shim to the node's agent. Servers do not look
/// at it.
pub const SANDBOX_HEADER: &str = "berth-netns";

/// Calls Berth. Cheap to clone; clones share connections and the knowledge of who leads.
///
/// The methods are those of `berth.v1`. Each may try several endpoints and the same one again, within its deadline.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    pub(crate) patience: Patience,
    pub(crate) traceparent: Option<AsciiMetadataValue>,
    /// See [`Client::in_sandbox`].
    pub(crate) sandbox: Option<AsciiMetadataValue>,
    pub(crate) tracker: Option<Arc<dyn LedgerTracker>>,
    /// Asks this endpoint alone, leader or not.
    pinned: Option<Arc<Route>>,
}

#[derive(Clone, Copy)]
pub(crate) enum Patience {
    Each(Duration),
    Until(Instant),
}

struct Shared {
    ways: Ways,
    wait_for_server: bool,
    known: Mutex<Known>,
}

struct Ways {
    tunnels: BTreeMap<String, String>,
    hosts: HostsFile,
    certificates: Option<Certificates>,
}

struct Known {
    given: Vec<Arc<Route>>,
    hinted: Vec<Arc<Route>>,
    /// Who answered last; usually the leader.
    preferred: Arc<Route>,
}

// === impl Client ===

impl Client {
    /// Checks the options and reads the TLS files. Connects to nobody yet.
    pub fn new(options: Options) -> Result<Self, Error> {
        let read = |files| Certificates::read(files, OPTIONS);
        let ways = Ways {
            tunnels: options.tunnels,
            hosts: HostsFile::open(options.hosts_file.as_deref())?,
            certificates: options.tls.map(read).transpose()?,
        };
        let routes = options.endpoints.iter().map(|name| ways.to(name));
        let given: Vec<_> = routes.collect::<Result<_, _>>()?;
        let Some(first) = given.first() else {
            let reason =
                "at least one server URL is required, such as \"http://127.0.0.1:7400\"".to_owned();
            return Err(Error::Option {
                option: "endpoint",
                reason,
            });
        };
        let known = Known {
            preferred: Arc::clone(first),
            given,
            hinted: Vec::new(),
        };
        // What is not ASCII is not a traceparent; the recommendation says to ignore such.
        let traceparent = options.traceparent.and_then(|text| text.parse().ok());
        Ok(Self {
            shared: Arc::new(Shared {
                ways,
                wait_for_server: options.wait_for_server,
                known: Mutex::new(known),
            }),
            patience: Patience::Each(options.deadline),
            traceparent,
            sandbox: None,
            tracker: None,
            pinned: None,
        })
    }

    /// The same client, whose calls all end by `deadline`: for a program whose whole life has one.
    pub fn until(&self, deadline: Instant) -> Self {
        let patience = Patience::Until(deadline);
        Self {
            patience,
            ..self.clone()
        }
    }

    /// The same client, with `deadline` for each call.
    pub fn within(&self, deadline: Duration) -> Self {
        let patience = Patience::Each(deadline);
        Self {
            patience,
            ..self.clone()
        }
    }

    /// The same client, whose calls belong to this trace (W3C `traceparent`).
    pub fn traced(&self, traceparent: &str) -> Self {
        let traceparent = traceparent.parse().ok();
        Self {
            traceparent,
            ..self.clone()
        }
    }

    /// The same client, whose calls tell the node's agent where the pod's network namespace is ([`SANDBOX_HEADER`]).
    pub fn in_sandbox(&self, path: &str) -> Self {
        // A path that cannot be a header is not told: the agent then does without.
        let sandbox = path.parse().ok();
        Self {
            sandbox,
            ..self.clone()
        }
    }

    /// The same client, whose calls say which ledger its node has served. Only servers that continue this ledger answer them.
    pub fn tracking(self, tracker: Arc<dyn LedgerTracker>) -> Self {
        Self {
            tracker: Some(tracker),
            ..self
        }
    }

    /// One client per given endpoint, with its name, which asks that one alone and follows no hint: for what each replica
    /// says of itself.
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

    /// A client for this endpoint alone, which follows no hint.
    pub fn only(&self, endpoint: &str) -> Result<Self, Error> {
        let pinned = Some(self.shared.ways.to(endpoint)?);
        Ok(Self {
            pinned,
            ..self.clone()
        })
    }

    /// What it shows and trusts over https, for [`crate::renew`].
    pub fn certificates(&self) -> Option<Certificates> {
        self.shared.ways.certificates.clone()
    }

    /// Role and name in the certificate that it shows to its first endpoint: "admin/eve". None if it shows none.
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

    /// Whom to ask, in this order.
    pub(crate) fn routes(&self) -> Vec<Arc<Route>> {
        if let Some(route) = &self.pinned {
            return vec![Arc::clone(route)];
        }
        let known = self.shared.known();
        let others = known.given.iter().chain(&known.hinted);
        let others = others.filter(|route| !Arc::ptr_eq(route, &known.preferred));
        std::iter::once(&known.preferred)
            .chain(others)
            .cloned()
            .collect()
    }

    /// The route to a hinted leader. None if the hint must not be followed.
    pub(crate) fn hinted(&self, from: &Route, endpoint: &str) -> Option<Arc<Route>> {
        if self.pinned.is_some() || !from.may_lead_to(endpoint) {
            return None;
        }
        let mut known = self.shared.known();
        let mut all = known.given.iter().chain(&known.hinted);
        if let Some(route) = all.find(|route| route.name() == endpoint) {
            return Some(Arc::clone(route));
        }
        let route = self.shared.ways.to(endpoint).ok()?;
        if known.hinted.len() == HINTED_ROUTES_MAX {
            known.hinted.remove(0);
        }
        known.hinted.push(Arc::clone(&route));
        Some(route)
    }

    /// It answered: ask it first from now on.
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

impl Ways {
    fn to(&self, name: &str) -> Result<Arc<Route>, Error> {
        let called = self.tunnels.get(name).map_or(name, String::as_str);
        Route::new(name, called, &self.hosts, self.certificates.as_ref()).map(Arc::new)
    }
}

// === impl Shared ===

impl Shared {
    fn known(&self) -> MutexGuard<'_, Known> {
        // Nothing that runs under the lock can leave it half changed.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Patience ===

impl Patience {
    pub(crate) fn deadline(self, now: Instant) -> Instant {
        match self {
            Self::Each(duration) => now + duration.min(PATIENCE_MOST),
            Self::Until(deadline) => deadline,
        }
    }
}
