//! Implements the hidden server and client commands that run inside the connectivity test's pods.
//! Because they are part of berthctl, the pods' image needs no shell or other tools.
//!
//! The server sends its name on one line to each new connection, and then echoes what it receives.
//!
//! The user's berthctl may be newer than the one in the image. So any new option or JSON field must
//! have a default.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde::{Deserialize, Serialize};

use berthctl_common::error::Error;
use berthctl_common::output::Document;

/// The timeout for a single connection attempt, read or write.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a failed probe is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(300);
/// The size of each chunk in the transfer test. It spans several packets at any MTU, but still fits
/// into a socket's buffer.
const CHUNK_BYTES: usize = 32 * 1024;
/// The total amount of data that the transfer test sends to the server and reads back.
const TRANSFER_BYTES: usize = 1024 * 1024;
/// The maximum length of the line in which the test server sends its name.
const GREETING_BYTES_MAX: u64 = 64;

/// Answer the probes of `berthctl connectivity`
#[derive(Debug, Args)]
pub struct Server {
    /// The name that the server sends to each client
    name: String,
    /// The TCP port to listen on. Without a port, the command only keeps its pod running
    #[arg(long)]
    port: Option<u16>,
}

/// Send the probes of `berthctl connectivity`
#[derive(Debug, Args)]
pub struct Client {
    /// The probes to send, each as a JSON object
    #[arg(value_parser = |json: &str| serde_json::from_str::<Probe>(json))]
    probes: Vec<Probe>,
}

/// One connectivity check that a test pod performs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The destination as HOST:PORT, or a DNS name to resolve.
    pub target: String,
    /// The condition for the probe to succeed.
    pub expect: Expect,
}

/// The condition that a connectivity probe must meet to succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expect {
    /// The target name resolves to an address.
    Address,
    /// A TCP connection to the target can be opened.
    Connection,
    /// The target replies with this server name, which proves that the intended pod was reached.
    Greeting(String),
    /// 1 MiB of data is sent to the target and echoed back unchanged.
    Transfer,
}

/// The result of each probe, in the order of the probes: an error message, or `None` if it
/// succeeded.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failures(pub Vec<Option<String>>);

impl Document for Failures {
    fn text(&self) -> String {
        let lines: Vec<&str> = self
            .0
            .iter()
            .map(|failure| failure.as_deref().unwrap_or("ok"))
            .collect();
        lines.join("\n")
    }
}

impl Server {
    /// Runs the test server forever. Returns only if it cannot listen on the port.
    pub fn run(self) -> Result<Box<dyn Document>, Error> {
        let Some(port) = self.port else {
            loop {
                thread::park();
            }
        };
        // Listen on IPv6, which also accepts IPv4 connections in a new network namespace. Fall back
        // to IPv4 in case the kernel has no IPv6 support.
        let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
            .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))
            .map_err(|error| {
                Error::with_remedy(
                    format!("cannot listen on port {port}: {error}"),
                    "choose another --port",
                )
            })?;
        serve(&listener, &self.name)
    }
}

fn serve(listener: &TcpListener, name: &str) -> ! {
    loop {
        if let Ok((stream, _)) = listener.accept() {
            let greeting = format!("{name}\n");
            // Ignore errors on the connection, because the client detects and reports them.
            thread::spawn(move || answer(&stream, &greeting).is_ok());
        }
    }
}

fn answer(mut stream: &TcpStream, greeting: &str) -> io::Result<u64> {
    configure(stream)?;
    stream.write_all(greeting.as_bytes())?;
    io::copy(&mut { stream }, &mut stream)
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(STEP_TIMEOUT))?;
    stream.set_write_timeout(Some(STEP_TIMEOUT))
}

impl Client {
    /// Runs all probes in parallel, and retries each until it succeeds or `timeout` has passed.
    /// Retries are needed because a node takes a moment to set up a new Service.
    pub fn run(self, timeout: Duration) -> Box<dyn Document> {
        let deadline = Instant::now() + timeout;
        let failures = thread::scope(|scope| {
            let running: Vec<_> = self
                .probes
                .iter()
                .map(|probe| scope.spawn(move || probe.retry_until(deadline)))
                .collect();
            let join = |handle: thread::ScopedJoinHandle<'_, _>| {
                handle
                    .join()
                    .unwrap_or(Some("the probe crashed; run the test again".to_owned()))
            };
            running.into_iter().map(join).collect()
        });
        Box::new(Failures(failures))
    }
}

impl Probe {
    fn retry_until(&self, deadline: Instant) -> Option<String> {
        loop {
            let error = self.attempt().err()?;
            if Instant::now() + RETRY_AFTER >= deadline {
                return Some(match error.kind() {
                    io::ErrorKind::WouldBlock => {
                        "the TCP connection was established, but the test data does not arrive"
                            .to_owned()
                    }
                    _ => error.to_string(),
                });
            }
            thread::sleep(RETRY_AFTER);
        }
    }

    fn attempt(&self) -> io::Result<()> {
        match &self.expect {
            Expect::Address => (self.target.as_str(), 0).to_socket_addrs().map(drop),
            Expect::Connection => self.connect().map(drop),
            Expect::Greeting(name) => match greeting(&self.connect()?)? {
                received if received == *name => Ok(()),
                received => Err(io::Error::other(format!(
                    "expected a reply from the test pod {name}, but got {received:?}"
                ))),
            },
            Expect::Transfer => transfer(&self.connect()?),
        }
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = Err(io::Error::other(
            "the host name does not resolve to any address",
        ));
        for address in self.target.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, STEP_TIMEOUT));
        }
        let stream = stream?;
        configure(&stream)?;
        Ok(stream)
    }
}

/// Reads the line in which the test server sends its name. Dropping the `BufReader` afterwards
/// loses no data, because the server sends nothing more until the client writes.
fn greeting(stream: &TcpStream) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(stream.take(GREETING_BYTES_MAX)).read_line(&mut line)?;
    Ok(line.trim_end().to_owned())
}

fn transfer(mut stream: &TcpStream) -> io::Result<()> {
    greeting(stream)?;
    let sent: Vec<u8> = (0..=u8::MAX).cycle().take(CHUNK_BYTES).collect();
    let mut echoed = vec![0; CHUNK_BYTES];
    for _ in 0..TRANSFER_BYTES / CHUNK_BYTES {
        stream.write_all(&sent)?;
        stream.read_exact(&mut echoed)?;
        if echoed != sent {
            return Err(io::Error::other(
                "the test data was corrupted in transit: the test pod returned different bytes than were sent to it",
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use berth_testkit_core::polling::PATIENCE;

    use super::*;

    fn failure(listener: &TcpListener, expect: Expect, timeout: Duration) -> Option<String> {
        let target = listener.local_addr().expect("an address").to_string();
        Probe { target, expect }.retry_until(Instant::now() + timeout)
    }

    /// Promise: a probe passes only if the right pod answers, and a transfer only if the data comes back.
    #[test]
    fn only_the_right_answer_passes() {
        let listen = || TcpListener::bind("127.0.0.1:0").expect("a port");
        let (right, mute) = (listen(), listen());
        let serving = right.try_clone().expect("a copy");
        thread::spawn(move || serve(&serving, "far"));
        assert_eq!(
            failure(&right, Expect::Greeting("far".into()), PATIENCE),
            None
        );
        assert_eq!(failure(&right, Expect::Transfer, PATIENCE), None);
        let wrong = failure(&right, Expect::Greeting("near".into()), Duration::ZERO);
        assert!(wrong.is_some_and(|why| why.contains("expected a reply from the test pod near")));
        assert_eq!(failure(&mute, Expect::Connection, PATIENCE), None);
        let stalled = failure(&mute, Expect::Transfer, Duration::ZERO);
        assert!(stalled.is_some_and(|why| why.contains("does not arrive")));
    }
}
