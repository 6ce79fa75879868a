//! Runs one task for each BGP peer. The task connects to the router, runs a session, and reconnects
//! when that ends.

use std::collections::BTreeSet;
use std::future::pending;
use std::io::ErrorKind::WouldBlock;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::select;
use tokio::sync::watch::Receiver;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, sleep_until};

use crate::config::{Config, Family, Peer};
use crate::error::{Code, Error};
use crate::host::Host;
use crate::rival::Precedence;
use crate::session::{Export, Session};
use crate::status::{Reporter, State, Status};
use crate::{offer, socket};

/// The first pause before reconnecting to a router. It doubles after each failure.
const RETRY_MIN: Duration = Duration::from_millis(250);
/// The longest pause before reconnecting to a router.
const RETRY_MAX: Duration = Duration::from_secs(8);
/// How often a running session checks whether the host's next-hop addresses have changed.
const NEXT_HOPS_EVERY: Duration = Duration::from_secs(10);
/// How often to check for another program that connects to the same router. The host holds such a
/// connection back for one second, to give us time to close our session. So we must notice it well
/// within that second.
const RIVALS_EVERY: Duration = Duration::from_millis(250);
/// The pause before trying again after yielding to another program.
const RETRY_BESIDE_RIVAL: Duration = Duration::from_secs(1);
/// The maximum number of bytes to read at once. Timers, output and other peers are served between
/// reads.
const READ_BYTES: usize = 16 * 1024;

/// Runs the BGP speaker, and applies each change of `config`. Returns when a configuration has
/// `is_final` set, or when the sender of `config` is dropped.
///
/// The speaker sends no Cease notification when it returns or is dropped. Routers therefore treat
/// its exit as a graceful restart.
pub async fn run(mut config: Receiver<Config>, host: Arc<dyn Host>) {
    let mut tasks = JoinSet::new();
    let mut running = BTreeSet::new();
    while !config.borrow_and_update().is_final {
        let names = BTreeSet::from_iter(config.borrow().peers.keys().cloned());
        host.retain(&names);
        for name in names
            .into_iter()
            .filter(|name| running.insert(name.clone()))
        {
            let task = PeerTask {
                name,
                config: config.clone(),
                host: host.clone(),
                has_restarted: true,
                precedence: Precedence::default(),
                refusals: 0,
            };
            tasks.spawn(task.run());
        }
        select! {
            changed = config.changed() => if changed.is_err() { return },
            Some(Ok(name)) = tasks.join_next() => { running.remove(&name); }
        }
    }
    while tasks.join_next().await.is_some() {}
}

struct PeerTask {
    name: String,
    config: Receiver<Config>,
    host: Arc<dyn Host>,
    /// True until this task has established its first session. It is sent to the router as the
    /// "restart state" bit of BGP graceful restart.
    has_restarted: bool,
    precedence: Precedence,
    /// How many times the router has refused the address families that we offered, since the last
    /// established session.
    refusals: usize,
}

struct Connection {
    stream: TcpStream,
    local: IpAddr,
    next_hops: Vec<IpAddr>,
    /// The address families that we needed or offered when the connection was opened. If we later
    /// need another family, we must open a new session.
    families: BTreeSet<Family>,
    session: Session,
}

impl PeerTask {
    /// Keeps a session with the peer until the peer is removed or the speaker stops, and then
    /// returns the peer's name.
    async fn run(mut self) -> String {
        while let Some(peer) = self.peer() {
            self.keep_connected(&peer).await;
            if self.peer().is_some() {
                // Pause before reconnecting, because FRR refuses a new session as a collision until
                // it has closed the old one.
                sleep(RETRY_MIN).await;
            }
        }
        self.host.report(&self.name, None);
        self.name
    }

    /// Returns this peer's current settings, or `None` if the peer was removed or the speaker is
    /// stopping.
    fn peer(&self) -> Option<Peer> {
        let config = self.config.borrow();
        let (peer, _) = config.peers.get(&self.name)?;
        (!config.is_final).then(|| peer.clone())
    }

    async fn until_changed(&mut self, peer: &Peer) {
        while self.peer().as_ref() == Some(peer) {
            if self.config.changed().await.is_err() {
                pending::<()>().await;
            }
        }
    }

    /// Connects to the peer, and reconnects with backoff after each failure, until its settings
    /// change or it is removed.
    async fn keep_connected(&mut self, peer: &Peer) {
        let host = self.host.clone();
        let name = self.name.clone();
        let mut reporter = Reporter::new(&name, |status| host.report(&name, Some(status)));
        let mut backoff = pauses(RETRY_MIN);
        loop {
            let mut connection = None;
            let outcome = self.attempt(peer, &mut connection, &mut reporter).await;
            if reporter.is_stable() {
                backoff = pauses(RETRY_MIN);
            }
            match &outcome {
                Err(Error::Notified {
                    code: Code::BAD_CAPABILITY,
                    ..
                }) => self.refusals += 1,
                Err(Error::NewFamily) => backoff = pauses(RETRY_MIN),
                Err(error) if error.is_rival() => backoff = pauses(RETRY_BESIDE_RIVAL),
                _ => {}
            }
            let code = match &outcome {
                Ok(()) => self.cease(peer),
                Err(error) => {
                    reporter.fail(error.clone(), Instant::now());
                    error.code()
                }
            };
            if let Some((connection, code)) = connection.zip(code) {
                socket::close(connection.stream, &connection.session.close(code)).await;
            }
            select! {
                () = sleep(backoff.next().unwrap_or(RETRY_MAX)) => {}
                () = self.until_changed(peer) => return,
            }
        }
    }

    /// Returns the Cease code to send after the peer was changed or removed. Returns `None` if the
    /// router should keep our routes for the next session.
    fn cease(&self, old: &Peer) -> Option<Code> {
        match self.config.borrow().peers.get(&self.name) {
            Some((new, _)) => (!old.restarts_as(new)).then_some(Code::RECONFIGURED),
            None => Some(Code::DECONFIGURED),
        }
    }

    /// Connects to the peer and runs one session. Returns `Ok` if the peer was changed or removed,
    /// or has received the final routes. The connection is left in `slot` for the caller to close.
    async fn attempt(
        &mut self,
        peer: &Peer,
        slot: &mut Option<Connection>,
        reporter: &mut Reporter<impl Fn(Status)>,
    ) -> Result<(), Error> {
        let local = peer
            .source
            .or_else(|| self.host.source(peer.address.ip()))
            .ok_or_else(|| Error::Unreachable("there is no route to it".into()))?;
        let Some(stream) = self.connect(peer, local).await? else {
            return Ok(());
        };
        let next_hops = self.host.next_hops(local).unwrap_or_else(|| vec![local]);
        let Some(mut export) = self.export(peer, &next_hops) else {
            return Ok(());
        };
        let offered = offer::after_refusals(&export.families, Family::of(local), self.refusals);
        let families = &export.families | &offered;
        export.families = offered;
        let session = Session::open(peer, export, self.has_restarted, Instant::now())?;
        let connection = slot.insert(Connection {
            stream,
            local,
            next_hops,
            families,
            session,
        });
        self.drive(peer, connection, reporter).await
    }

    /// Opens the TCP connection, and gives up if another program competes for the session. Returns
    /// `None` if the peer was changed or removed in the meantime.
    async fn connect(&mut self, peer: &Peer, local: IpAddr) -> Result<Option<TcpStream>, Error> {
        let mut connecting = pin!(socket::connect(peer, local, self.host.socket_priority()));
        let mut is_first = true;
        loop {
            let rival = self.host.rival(&self.name, local, peer.address, is_first);
            self.precedence.check(rival, local, false, Instant::now())?;
            select! {
                connected = &mut connecting => return connected.map(Some),
                () = self.until_changed(peer) => return Ok(None),
                () = sleep(RIVALS_EVERY) => is_first = false,
            }
        }
    }

    async fn drive(
        &mut self,
        peer: &Peer,
        connection: &mut Connection,
        reporter: &mut Reporter<impl Fn(Status)>,
    ) -> Result<(), Error> {
        let mut next_hops_at = Instant::now() + NEXT_HOPS_EVERY;
        let mut rivals_at = Instant::now() + RIVALS_EVERY;
        loop {
            connection.exchange()?;
            if connection.session.is_finished() {
                return Ok(());
            }
            let progress = connection.session.progress();
            if progress.state == State::Established {
                self.has_restarted = false;
                self.refusals = 0;
            }
            reporter.progress(progress, connection.session.is_stable(Instant::now()));
            yield_now().await;
            select! {
                biased;
                () = sleep_until(rivals_at.into()) => {
                    let now = Instant::now();
                    rivals_at = now + RIVALS_EVERY;
                    let rival = self.host.rival(&self.name, connection.local, peer.address, false);
                    self.precedence.check(rival, connection.local, connection.session.is_synced(), now)?;
                    continue;
                }
                Ok(()) = self.config.changed() => {}
                () = sleep_until(next_hops_at.into()) => {
                    next_hops_at = Instant::now() + NEXT_HOPS_EVERY;
                    if let Some(next_hops) = self.host.next_hops(connection.local) {
                        connection.next_hops = next_hops;
                    }
                }
                () = connection.ready(next_hops_at) => continue,
            }
            match self.export(peer, &connection.next_hops) {
                Some(export)
                    if !export.is_final && !export.families.is_subset(&connection.families) =>
                {
                    return Err(Error::NewFamily);
                }
                Some(export) => connection.session.set_export(export),
                None => return Ok(()),
            }
        }
    }

    /// Builds the routes and attributes to announce to this peer. Returns `None` if the peer was
    /// changed or removed.
    fn export(&self, peer: &Peer, next_hops: &[IpAddr]) -> Option<Export> {
        let config = self.config.borrow();
        let (_, attributes) = config
            .peers
            .get(&self.name)
            .filter(|(now, _)| now == peer)?;
        let own = Family::of(peer.address.ip());
        // An IP family is optional for this peer if another peer takes care of it. That other peer
        // must be in the same AS, be connected over that family, and receive the same subnets. Many
        // routers use a separate session for each family.
        let is_optional = |family: &Family| {
            *family != own
                && config.peers.values().any(|(other, its)| {
                    other.peer_asn == peer.peer_asn
                        && Family::of(other.address.ip()) == *family
                        && attributes
                            .subnets_of(*family)
                            .all(|subnet| its.carries(subnet))
                })
        };
        let optional = Family::ALL.into_iter().filter(is_optional).collect();
        let families = attributes
            .subnets
            .iter()
            .map(|subnet| Family::of(subnet.addr()));
        Some(Export {
            routes: config.routes.clone(),
            is_final: config.is_final,
            attributes: attributes.clone(),
            next_hops: next_hops.to_vec(),
            families: offer::needed(families.collect(), &optional, own),
            optional,
        })
    }
}

impl Connection {
    /// Performs one non-blocking write and one non-blocking read, and then runs the session's
    /// timers.
    fn exchange(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        let mut buffer = [0; READ_BYTES];
        // Ignore a write error. Reading will fail too, but only after it has returned any
        // NOTIFICATION that gives the reason.
        if !self.session.output().is_empty()
            && let Ok(length) = self.stream.try_write(self.session.output())
        {
            self.session.sent(length, now);
        }
        match self.stream.try_read(&mut buffer) {
            Ok(length @ 1..) => self.session.receive(&buffer[..length], now)?,
            Err(error) if error.kind() == WouldBlock => {}
            _ => return Err(Error::Closed(self.local)),
        }
        self.session.poll(now)
    }

    /// Waits until the socket is ready or a session timer is due. A session without timers waits at
    /// most until `idle_until`.
    async fn ready(&self, idle_until: Instant) {
        let interest = match self.session.output() {
            [] => Interest::READABLE,
            _ => Interest::READABLE | Interest::WRITABLE,
        };
        select! {
            _ = self.stream.ready(interest) => {}
            () = sleep_until(self.session.deadline().unwrap_or(idle_until).into()) => {}
        }
    }
}

/// Returns the pauses before reconnecting, which double from `first` up to [`RETRY_MAX`]. Each is
/// shortened by up to a quarter at random, so that the nodes do not all reconnect at once.
fn pauses(first: Duration) -> impl Iterator<Item = Duration> {
    ExponentialBuilder::new()
        .with_min_delay(first)
        .with_max_delay(RETRY_MAX)
        .without_max_times()
        .build()
        .map(|pause| pause * fastrand::u32(75..=100) / 100)
}
