//! A TCP listener that is bound early and served later, so that a port which is already in use is
//! detected before anything else starts.

use crate::slots::{Slot, Slots};
use crate::{Acceptor, Credential};
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tracing::warn;

/// The pause after a failed `accept`, for example when the process is out of file descriptors.
/// Retrying immediately would only waste CPU time.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The number of pending connections that the kernel queues. It is large because the kernel drops
/// any further connection attempt, and the retry would delay a health probe by a second.
const BACKLOG: i32 = 4_096;
/// The minimum time between two warnings that a port has reached its connection limit.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// How long a connection on an HTTP port may be idle before the kernel sends TCP keepalives. HTTP/1
/// has no pings, so keepalives are the only way to notice that the client of an idle stream has
/// gone away.
const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

/// The kind of clients that a port serves, which determines its connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The gRPC port for nodes and administrators. Each node opens two connections.
    Clients,
    /// The port for the cluster's other server replicas.
    Peers,
    /// The HTTP port for health probes, metrics scrapes and browsers.
    Http,
}

/// A TCP port that is bound, but does not serve connections until `serve` is called.
pub struct Listener {
    listener: TcpListener,
    port: Port,
    /// The address that the listener is bound to. If port 0 was requested, this has the port that
    /// the kernel chose.
    pub address: SocketAddr,
}

/// A connection's byte stream, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// An accepted connection whose TLS handshake, if any, has completed.
pub struct Connection {
    /// The stream for reading from and writing to the client.
    pub socket: Box<dyn Socket>,
    /// This connection's place within the port's connection limit. Keep it for as long as the
    /// socket is open.
    pub slot: Slot,
    /// The client's certificate. `None` without TLS, or if the acceptor does not ask for a client
    /// certificate.
    pub credential: Option<Credential>,
    /// The local address that the client connected to.
    pub local: SocketAddr,
    /// The address that the client connected from.
    pub remote: SocketAddr,
    /// Notified when the listener starts to shut down. The listener then waits until this receiver
    /// is dropped.
    pub closing: watch::Receiver<()>,
}

impl Port {
    /// Returns the port's connection limit, which is a share of the process's limit on file
    /// descriptors. The shares are chosen so that an eighth of the descriptors remains for files
    /// and outgoing connections.
    fn capacity(self) -> usize {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let capacity = match self {
            Self::Clients => (files / 4 * 3).min(32_768),
            Self::Peers | Self::Http => (files / 16).min(1_024),
        };
        capacity.max(1) as usize
    }

    fn configure(self, stream: &TcpStream) -> io::Result<SocketAddr> {
        stream.set_nodelay(true)?;
        if self == Self::Http {
            sockopt::set_socket_keepalive(stream, true)?;
            sockopt::set_tcp_keepidle(stream, TCP_KEEPALIVE)?;
        }
        stream.local_addr()
    }
}

impl Listener {
    /// Binds a listener to `address`. The address "[::]" means all addresses of both IP families.
    /// On a machine without IPv6, it falls back to all IPv4 addresses.
    pub async fn bind(address: SocketAddr, port: Port) -> io::Result<Self> {
        let every = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port());
        let listener = match TcpListener::bind(address).await {
            Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => TcpListener::bind(every).await?,
            bound => bound?,
        };
        rustix::net::listen(&listener, BACKLOG)?;
        Ok(Self {
            address: listener.local_addr()?,
            listener,
            port,
        })
    }

    /// Returns a second handle to the same socket. The port stays bound until both handles are
    /// dropped.
    pub fn try_clone(&self) -> io::Result<Self> {
        let socket = self.listener.as_fd().try_clone_to_owned()?;
        Ok(Self {
            listener: TcpListener::from_std(socket.into())?,
            ..*self
        })
    }

    /// Accepts connections and runs `handle` for each in its own task. Returns once `shutdown` has
    /// completed and all connections have ended.
    pub async fn serve<F: Future<Output = ()> + Send>(
        self,
        acceptor: Option<Acceptor>,
        shutdown: impl Future<Output = ()>,
        handle: impl Fn(Connection) -> F + Clone + Send + 'static,
    ) {
        let (close, closing) = watch::channel(());
        let acceptor = acceptor.map(Arc::new);
        let port = self.port;
        let accept_all = async move {
            let slots = Slots::new(port.capacity());
            let mut warned_at = None;
            loop {
                let stream = self.accept().await;
                self.warn_if_full(&slots, &mut warned_at);
                let (slot, evicted) = slots.take().await;
                let opened = open(port, stream, slot, acceptor.clone(), closing.clone());
                let handle = handle.clone();
                let served = async move {
                    if let Some(connection) = opened.await {
                        handle(connection).await;
                    }
                };
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        () = served => {}
                        Ok(()) = evicted => {}
                    }
                });
            }
        };
        tokio::select! {
            () = shutdown => {}
            () = accept_all => {}
        }
        close.send_replace(());
        close.closed().await;
    }

    async fn accept(&self) -> TcpStream {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => return stream,
                Err(error) => warn!(%error, "cannot accept an incoming connection; trying again"),
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }

    fn warn_if_full(&self, slots: &Slots, warned_at: &mut Option<Instant>) {
        if slots.is_full() && warned_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *warned_at = Some(Instant::now());
            let address = self.address;
            let connections = self.port.capacity();
            warn!(%address, connections, "connection limit reached on this port; closing the least active connections. Run `ss -tn` to see the clients");
        }
    }
}

/// Configures a new connection, and performs its TLS handshake if there is an acceptor. Returns
/// `None` if the client is rejected or disconnects, or if the listener shuts down.
async fn open(
    port: Port,
    stream: TcpStream,
    slot: Slot,
    acceptor: Option<Arc<Acceptor>>,
    mut closing: watch::Receiver<()>,
) -> Option<Connection> {
    let local = port.configure(&stream).ok()?;
    let remote = stream.peer_addr().ok()?;
    let (socket, credential): (Box<dyn Socket>, _) = match acceptor {
        None => (Box::new(stream), None),
        Some(acceptor) => {
            // Box the handshake's future, so that its memory is freed afterwards instead of being
            // kept for the connection's lifetime.
            let (stream, credential) = tokio::select! {
                accepted = Box::pin(acceptor.accept(stream)) => accepted?,
                _ = closing.changed() => return None,
            };
            (Box::new(stream), credential)
        }
    };
    Some(Connection {
        socket,
        slot,
        credential,
        local,
        remote,
        closing,
    })
}
