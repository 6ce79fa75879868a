//! Runs one task for each peer, which connects, drives a session, and connects again.

use std::collections::BTreeSet;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind::WouldBlock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::select;
use tokio::sync::watch::Receiver;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, sleep_until};

use crate::config::{Config, Family, Peer};
use crate::error::{Code, Error};
use crate::session::{Export, Session};
use crate::socket;
use crate::status::{Reporter, State, Status};

const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);
const NEXT_HOPS_EVERY: Duration = Duration::from_secs(10);
/// Timers, output and other peers get their turn after each read.
const READ_BYTES: usize = 16 * 1024;

/// What the speaker needs of the program that runs it.
pub trait Host: Send + Sync + 'static {
    /// For a session from the address `local`: this host's addresses as the router reaches them. None = unknown for now.
    fn next_hops(&self, local: IpAddr) -> Option<Vec<IpAddr>>;

    /// Called at each change. None = the peer was removed.
    fn report(&self, peer: &str, status: Option<Status>);
}

/// Follows `config` until it is final or its sender is dropped. Ending or dropping this sends no Cease, so routers see a restart.
pub async fn run(mut config: Receiver<Config>, host: Arc<dyn Host>) {
    let (mut tasks, mut running) = (JoinSet::new(), BTreeSet::new());
    while !config.borrow_and_update().is_final {
        let names = Vec::from_iter(config.borrow().peers.keys().cloned());
        for name in names
            .into_iter()
            .filter(|name| running.insert(name.clone()))
        {
            let task = PeerTask {
                name,
                config: config.clone(),
                host: host.clone(),
                has_restarted: true,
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
    /// No session was established yet.
    has_restarted: bool,
}

struct Connection {
    stream: TcpStream,
    local: IpAddr,
    next_hops: Vec<IpAddr>,
    session: Session,
}

impl PeerTask {
    /// Returns the peer's name once it is removed.
    async fn run(mut self) -> String {
        while let Some(peer) = self.peer() {
            self.keep_connected(&peer).await;
            if self.peer().is_some() {
                // Until FRR has closed the old session, it refuses a new one as a collision.
                sleep(RETRY_MIN).await;
            }
        }
        self.host.report(&self.name, None);
        self.name
    }

    /// None = the peer was removed, or the speaker ends.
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

    /// Until the peer is changed or removed.
    async fn keep_connected(&mut self, peer: &Peer) {
        let (host, name) = (self.host.clone(), self.name.clone());
        let mut reporter = Reporter::new(&name, |status| host.report(&name, Some(status)));
        let mut backoff = RETRY_MIN;
        loop {
            let mut connection = None;
            let outcome = self.attempt(peer, &mut connection, &mut reporter).await;
            if reporter.is_stable() {
                backoff = RETRY_MIN;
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
                () = sleep(jitter(backoff)) => backoff = RETRY_MAX.min(backoff * 2),
                () = self.until_changed(peer) => return,
            }
        }
    }

    /// None = the router should keep the routes for the next session.
    fn cease(&self, old: &Peer) -> Option<Code> {
        match self.config.borrow().peers.get(&self.name) {
            Some((new, _)) => (!old.restarts_as(new)).then_some(Code::RECONFIGURED),
            None => Some(Code::DECONFIGURED),
        }
    }

    /// Ok = the peer was changed or removed, or has the final routes. The connection is left in `slot`, for the caller to close.
    async fn attempt(
        &mut self,
        peer: &Peer,
        slot: &mut Option<Connection>,
        reporter: &mut Reporter<impl Fn(Status)>,
    ) -> Result<(), Error> {
        let (stream, local) = select! {
            connected = socket::connect(peer) => connected?,
            () = self.until_changed(peer) => return Ok(()),
        };
        let next_hops = self.host.next_hops(local).unwrap_or_else(|| vec![local]);
        let Some(export) = self.export(peer, &next_hops) else {
            return Ok(());
        };
        let session = Session::open(peer, export, self.has_restarted, Instant::now())?;
        let connection = slot.insert(Connection {
            stream,
            local,
            next_hops,
            session,
        });
        self.drive(peer, connection, reporter).await
    }

    async fn drive(
        &mut self,
        peer: &Peer,
        connection: &mut Connection,
        reporter: &mut Reporter<impl Fn(Status)>,
    ) -> Result<(), Error> {
        let mut look_at = Instant::now() + NEXT_HOPS_EVERY;
        loop {
            connection.exchange()?;
            if connection.session.is_finished() {
                return Ok(());
            }
            let progress = connection.session.progress();
            self.has_restarted &= progress.state != State::Established;
            reporter.progress(progress, connection.session.is_stable(Instant::now()));
            yield_now().await;
            select! {
                biased;
                Ok(()) = self.config.changed() => {}
                () = sleep_until(look_at.into()) => {
                    look_at = Instant::now() + NEXT_HOPS_EVERY;
                    if let Some(next_hops) = self.host.next_hops(connection.local) {
                        connection.next_hops = next_hops;
                    }
                }
                () = connection.ready(look_at) => continue,
            }
            match self.export(peer, &connection.next_hops) {
                Some(export) => connection.session.set_export(export),
                None => return Ok(()),
            }
        }
    }

    /// None = the peer was changed or removed.
    fn export(&self, peer: &Peer, next_hops: &[IpAddr]) -> Option<Export> {
        let config = self.config.borrow();
        let (_, attributes) = config
            .peers
            .get(&self.name)
            .filter(|(now, _)| now == peer)?;
        // Many routers have one session for each family.
        let family = |peer: &Peer| Family::of(peer.address.ip());
        let families = config
            .peers
            .values()
            .map(|(other, _)| other)
            .filter(|other| other.peer_asn == peer.peer_asn)
            .map(family);
        Some(Export {
            routes: config.routes.clone(),
            is_final: config.is_final,
            attributes: attributes.clone(),
            next_hops: next_hops.to_vec(),
            optional: families.filter(|other| *other != family(peer)).collect(),
        })
    }
}

impl Connection {
    /// Writes once and reads once, without waiting.
    fn exchange(&mut self) -> Result<(), Error> {
        let (now, mut buffer) = (Instant::now(), [0; READ_BYTES]);
        // If it fails, reading fails too, but only after the NOTIFICATION that has the reason.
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

    /// Waits until `exchange` has something to do. `idle_until` is for a session without timers.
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

/// Between three quarters and all of it, so that the nodes do not return to a router all at once.
fn jitter(time: Duration) -> Duration {
    time * (75 + (RandomState::new().hash_one(time) % 26) as u32) / 100
}
