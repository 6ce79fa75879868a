//! Calls that carry their pod's name, and the line that the called host logs for each.

use std::io::{BufRead, BufReader, IoSliceMut, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{SystemTime, UNIX_EPOCH};

use berth_cni_tests::admin::patience;
use berth_cni_tests::paths::packets::repeated_syns;
use berth_testkit::namespace::Namespace;
use berth_testkit::polling::wait_for;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use nix::sys::time::{TimeSpec, TimeValLike};

/// One line of the called host's log.
#[derive(Debug)]
pub struct Line {
    pub wall_ms: u64,
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// The name that the call carried.
    pub name: String,
}

/// Both ends of a TCP connection.
pub struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// The repeated SYNs, which flows may count as calls.
    pub repeats: u64,
}

pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("after 1970").as_millis() as u64
}

impl Connection {
    pub fn open(from: &Namespace, to: &Namespace, at: SocketAddr) -> Self {
        // A process that another thread is just starting may still hold the last listener.
        let listener = to.inside(|| wait_for("the port is free", || TcpListener::bind(at).ok()));
        from.inside(|| {
            let before = repeated_syns();
            Self {
                client: TcpStream::connect_timeout(&at, patience()).expect("it connects"),
                server: listener.accept().expect("it arrives").0,
                repeats: repeated_syns() - before,
            }
        })
    }

    pub fn say(&mut self, name: &str) -> Line {
        self.client
            .write_all(format!("{name}\n").as_bytes())
            .expect("sent");
        self.server
            .set_read_timeout(Some(patience()))
            .expect("a timeout");
        let heard = BufReader::new(&self.server).lines().next();
        Line {
            wall_ms: now_ms(),
            client: self.server.peer_addr().expect("connected"),
            server: self.server.local_addr().expect("bound"),
            name: heard.expect("a line").expect("it arrives"),
        }
    }
}

/// Sends one datagram. The line has the kernel's time of its arrival, which a stalled test cannot shift.
pub fn datagram(from: &Namespace, to: &Namespace, at: SocketAddr, name: &str) -> Line {
    let receiver = to.inside(|| wait_for("the port is free", || UdpSocket::bind(at).ok()));
    setsockopt(&receiver, sockopt::ReceiveTimestampns, &true).expect("Linux has it");
    receiver.set_nonblocking(true).expect("a socket");
    let sender = from.inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)));
    sender
        .expect("a port")
        .send_to(name.as_bytes(), at)
        .expect("sent");
    let mut buffer = [0; 64];
    let (length, client) = wait_for("it arrives", || receiver.peek_from(&mut buffer).ok());
    let name = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let mut parts = [IoSliceMut::new(&mut buffer)];
    let mut control = nix::cmsg_space!(TimeSpec);
    let message = recvmsg::<()>(
        receiver.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    );
    let stamp = message.expect("it is there").cmsgs().expect("room").next();
    let Some(ControlMessageOwned::ScmTimestampns(time)) = stamp else {
        panic!("the datagram has no time")
    };
    Line {
        wall_ms: time.num_milliseconds() as u64,
        client,
        server: at,
        name,
    }
}
