//! Keeps one pod calling the partner in the background, and records the first failure.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::egress::ShortCalls;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::packets::{connect, receive};
use berth_testkit::namespace::Namespace;

use crate::flows::truth::witness::now_ms;

/// The pause between two rounds on the open sockets.
const PAUSE: Duration = Duration::from_millis(10);
/// Only one of this many rounds also makes new calls, so that they use less than half of a block.
const NEW_CALLS_EVERY: u64 = 20;
/// A packet that has not arrived after this time counts as lost.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The traffic of one pod in one IP family. It stops when this value is dropped.
pub struct Traffic {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Progress {
    rounds: AtomicU64,
    failure: OnceLock<String>,
    should_stop: AtomicBool,
}

/// Both ends of everything that the pod uses.
struct Sockets {
    /// The source address that the partner must see.
    source: IpAddr,
    connection: (TcpStream, TcpStream),
    short_calls: ShortCalls,
    udp_client: UdpSocket,
    udp_server: UdpSocket,
}

impl Traffic {
    /// Opens a TCP connection and a UDP socket to `partner` on `host`, and starts to use them.
    pub fn start(pod: &Running, host: &Namespace, partner: SocketAddr, source: IpAddr) -> Self {
        let own = pod.addresses[usize::from(partner.is_ipv6())];
        let sockets = Sockets {
            source,
            connection: connect(pod, host, partner),
            short_calls: ShortCalls::listen(host, partner.ip(), TIMEOUT),
            udp_client: pod.inside(|| bind_udp(own)).expect("a socket"),
            udp_server: host.inside(|| bind_udp(partner.ip())).expect("a socket"),
        };
        let namespace = PathBuf::from(pod.path());
        let progress = Arc::<Progress>::default();
        let shared = Arc::clone(&progress);
        let thread = thread::spawn(move || {
            Namespace::enter_path(&namespace);
            while !shared.should_stop.load(Ordering::Relaxed) {
                let began_wall_ms = now_ms();
                if let Err(failure) = sockets.play_round(shared.rounds.load(Ordering::Relaxed)) {
                    shared.failure.get_or_init(|| {
                        format!("{own}, in the round that began at {began_wall_ms}: {failure}")
                    });
                    return;
                }
                shared.rounds.fetch_add(1, Ordering::Relaxed);
                thread::sleep(PAUSE);
            }
        });
        Self {
            progress,
            thread: Some(thread),
        }
    }

    /// Waits until every kind of call has been made once more, and returns the first failure since
    /// the start.
    pub fn check(&self) -> Result<(), String> {
        let Progress {
            rounds, failure, ..
        } = &*self.progress;
        let awaited = rounds.load(Ordering::Relaxed) + NEW_CALLS_EVERY;
        until("the traffic goes on", || {
            failure.get().is_some() || rounds.load(Ordering::Relaxed) > awaited
        });
        failure.get().cloned().map_or(Ok(()), Err)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.progress.should_stop.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Sockets {
    fn play_round(&self, round: u64) -> Result<(), String> {
        let judge = |what: &str, outcome: io::Result<SocketAddr>| match outcome {
            Ok(seen) if seen.ip().to_canonical() == self.source => Ok(()),
            Ok(seen) => Err(format!("{what} came from {seen}")),
            Err(error) => Err(format!("{what} failed: {error}")),
        };
        judge(
            "the open UDP socket",
            self.exchange_datagrams(&self.udp_client),
        )?;
        judge("the open connection", self.exchange_bytes())?;
        if round.is_multiple_of(NEW_CALLS_EVERY) {
            judge("a new UDP socket", self.ask_from_new_socket())?;
            judge("a new connection", self.short_calls.call())?;
        }
        Ok(())
    }

    fn exchange_bytes(&self) -> io::Result<SocketAddr> {
        let (client, server) = &self.connection;
        for [mut sender, mut receiver] in [[client, server], [server, client]] {
            receiver.set_read_timeout(Some(TIMEOUT))?;
            sender.write_all(&[7])?;
            receiver.read_exact(&mut [0])?;
        }
        server.peer_addr()
    }

    /// Sends a datagram and its answer. Neither is repeated, so a single lost packet is noticed.
    fn exchange_datagrams(&self, client: &UdpSocket) -> io::Result<SocketAddr> {
        client.send_to(&[7], self.udp_server.local_addr()?)?;
        let (_, source) = receive(&self.udp_server, &mut [0]).map_err(lost("request"))?;
        self.udp_server.send_to(&[7], source)?;
        receive(client, &mut [0]).map_err(lost("answer"))?;
        Ok(source)
    }

    fn ask_from_new_socket(&self) -> io::Result<SocketAddr> {
        self.exchange_datagrams(&bind_udp(self.udp_client.local_addr()?.ip())?)
    }
}

fn lost(datagram: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("the {datagram} did not arrive: {error}"))
}

fn bind_udp(address: IpAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((address, 0))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}
