//! Implements `berthctl trace`, which evaluates whether NetworkPolicies allow a connection.

use std::str::FromStr;

use berth_proto::v1::{self, IpProtocol};
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl trace shop/web-0 shop/db-0 --port 5432
  berthctl trace shop/web-0 10.0.0.2 --port 53/udp
  berthctl trace 203.0.113.9 shop/web-0 --port http
  berthctl trace shop/web-0 shop/svc/db --port 5432

This only evaluates the policies, and sends no packets. For a Service it evaluates each ready backend.
The exit status is 1 if the policies deny the connection.";

/// Show whether NetworkPolicies allow a connection, and which rule decides
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Trace {
    /// The source: a pod as NAMESPACE/NAME, or an IP address
    from: String,
    /// The destination: a pod as NAMESPACE/NAME, a Service as NAMESPACE/svc/NAME or by its DNS
    /// name, or an IP address
    to: String,
    /// The destination's port, by number or name: 5432, 53/udp, UDP/53, http. The default protocol
    /// is TCP
    #[arg(short, long)]
    port: Port,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

/// The parsed `--port` option: a port with an optional protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    protocol: IpProtocol,
    /// The port's number or name.
    port: String,
}

// === impl Trace ===

impl Trace {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::TraceRequest {
            cluster: self.cluster.unwrap_or_default(),
            from: self.from.trim().to_owned(),
            to: self.to.trim().to_owned(),
            protocol: self.port.protocol.into(),
            port: self.port.port,
        };
        Ok(Box::new(session.client().trace(request).await?))
    }
}

// === impl Port ===

impl FromStr for Port {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().to_ascii_lowercase();
        let words = text.split(['/', ':', ' ']).filter(|word| !word.is_empty());
        let (protocol, port) = match words.collect::<Vec<_>>()[..] {
            [port] => Some((IpProtocol::Unspecified, port)),
            [first, second] => protocol(second)
                .zip(Some(first))
                .or(protocol(first).zip(Some(second))),
            _ => None,
        }
        .ok_or("expected one port with an optional protocol (TCP, UDP or SCTP), such as 5432 or 53/udp")?;
        let is_name = port.contains(|letter: char| letter.is_ascii_lowercase())
            && port
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        if !is_name && !port.parse::<u16>().is_ok_and(|number| number > 0) {
            return Err("expected a port number from 1 to 65535, or a port name".to_owned());
        }
        let port = port.to_owned();
        Ok(Self { protocol, port })
    }
}

fn protocol(word: &str) -> Option<IpProtocol> {
    match word {
        "tcp" => Some(IpProtocol::Tcp),
        "udp" => Some(IpProtocol::Udp),
        "sctp" => Some(IpProtocol::Sctp),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::IpProtocol::{Sctp, Tcp, Udp, Unspecified};

    use super::Port;

    /// Promise: a port is read in the forms that kubectl, Docker and firewalls use; anything else is refused with the form to use.
    #[test]
    fn ports_are_read_as_people_type_them() {
        for (text, protocol, port) in [
            ("5432", Unspecified, "5432"),
            ("53/udp", Udp, "53"),
            (" UDP/53 ", Udp, "53"),
            ("tcp:80", Tcp, "80"),
            (":80", Unspecified, "80"),
            ("HTTP", Unspecified, "http"),
            ("s1-ap/SCTP", Sctp, "s1-ap"),
        ] {
            let port = port.to_owned();
            assert_eq!(text.parse(), Ok(Port { protocol, port }), "{text}");
        }
        for text in ["", "0", "65536", "80-90", "80,443", "8/icmp", "80/tcp/udp"] {
            assert!(text.parse::<Port>().is_err(), "{text}");
        }
    }
}
