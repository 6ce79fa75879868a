//! A port: bound early, so that one in use is found before anything else starts, and served later.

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

/// Out of descriptors, say: trying again at once would only burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections that the kernel queues. It drops further ones, and a probe would then lose a second.
const BACKLOG: i32 = 4_096;
/// Between two warnings that the port is full.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// HTTP/1 has no pings, so the kernel finds out that the reader of a quiet stream has vanished.
const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

/// Who connects, which decides how many may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Nodes and people. Each node has two connections.
    Clients,
    /// The other replicas of the cluster.
    Peers,
    /// Probes, scrapes and browsers.
    Http,
}

/// An address that is bound and not served yet.
pub struct Listener {
    listener: TcpListener,
    port: Port,
    /// Where it is bound; with the port, if 0 was asked for.
    pub address: SocketAddr,
}

/// With or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// An accepted connection, after its TLS handshake.
pub struct Connection {
    /// To read and write.
    pub socket: Box<dyn Socket>,
    /// Hold it for as long as the socket.
    pub slot: Slot,
    /// None in clear text, or if the acceptor asks for no certificate.
    pub credential: Option<Credential>,
    /// The address that was called.
    pub local: SocketAddr,
    /// Changes when the port shuts down, which waits until this is dropped.
    pub closing: watch::Receiver<()>,
}

impl Port {
    /// All ports together leave an eighth of the process's descriptors for its files and its own calls.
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
    /// "[::]" is every address of both families; on a machine without IPv6, every IPv4 address.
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

    /// A second handle of the port, which stays bound until both are dropped.
    pub fn try_clone(&self) -> io::Result<Self> {
        let socket = self.listener.as_fd().try_clone_to_owned()?;
        Ok(Self {
            listener: TcpListener::from_std(socket.into())?,
            ..*self
        })
    }

    /// Handles each connection in its own task, until `shutdown` is done and all have ended.
    pub async fn serve<F: Future<Output = ()> + Send>(
        self,
        acceptor: Option<Acceptor>,
        shutdown: impl Future<Output = ()>,
        handle: impl Fn(Connection) -> F + Clone + Send + 'static,
    ) {
        let (close, closing) = watch::channel(());
        let (acceptor, port) = (acceptor.map(Arc::new), self.port);
        let accept_all = async move {
            let (slots, mut warned_at) = (Slots::new(port.capacity()), None);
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
            let (address, connections) = (self.address, self.port.capacity());
            warn!(%address, connections, "connection limit reached on this port; closing the least active connections. Run `ss -tn` to see the clients");
        }
    }
}

/// None if the other side is not let in, or has gone.
async fn open(
    port: Port,
    stream: TcpStream,
    slot: Slot,
    acceptor: Option<Arc<Acceptor>>,
    mut closing: watch::Receiver<()>,
) -> Option<Connection> {
    let local = port.configure(&stream).ok()?;
    let (socket, credential): (Box<dyn Socket>, _) = match acceptor {
        None => (Box::new(stream), None),
        Some(acceptor) => {
            // Boxed, so that a handshake's memory is not kept for the connection's life.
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
        closing,
    })
}
