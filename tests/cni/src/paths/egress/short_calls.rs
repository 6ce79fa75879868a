//! Makes TCP calls as a client without keep-alive does: one request, one answer, and the server
//! closes first. The node's conntrack keeps the source port of such a call for two minutes.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use berth_testkit::namespace::Namespace;
use rustix::net::sockopt::{Timeout, set_socket_timeout};

/// A server for short calls. It listens on a port of its own, so it is a new destination.
pub struct ShortCalls {
    listener: TcpListener,
    /// Where the server listens.
    pub address: SocketAddr,
    timeout: Duration,
}

impl ShortCalls {
    /// Starts to listen on `host`. A call fails if one of its steps takes longer than `timeout`.
    pub fn listen(host: &Namespace, address: IpAddr, timeout: Duration) -> Self {
        let listener = host.inside(|| TcpListener::bind((address, 0)));
        let listener = listener.expect("a free port");
        // Accepted sockets inherit this timeout.
        set_socket_timeout(&listener, Timeout::Recv, Some(timeout)).expect("a timeout");
        Self {
            address: listener.local_addr().expect("bound"),
            listener,
            timeout,
        }
    }

    /// Makes one call from the current thread's network namespace, and returns the source that the
    /// server saw. The thread works both ends, so a call's duration includes no wake-up of another
    /// thread.
    pub fn call(&self) -> io::Result<SocketAddr> {
        let mut client = TcpStream::connect_timeout(&self.address, self.timeout)?;
        client.set_read_timeout(Some(self.timeout))?;
        client.write_all(b"?")?;
        let (mut server, source) = self.listener.accept()?;
        server.read_exact(&mut [0])?;
        server.write_all(b"!")?;
        drop(server);
        client.read_exact(&mut [0])?;
        client.read_to_end(&mut Vec::new())?;
        Ok(source)
    }
}
