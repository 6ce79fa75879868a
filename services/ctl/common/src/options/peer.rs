//! Parses the `--peer` option. The option identifies a masqueraded (source-NATed) connection by its
//! destination address or port.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use berth_address::parse;

/// The destination of a connection as given with `--peer`: an address, a port, or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    pub address: Option<IpAddr>,
    pub port: Option<u16>,
}

impl FromStr for Peer {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let both = text.parse::<SocketAddr>().ok();
        let address = both
            .map(|both| both.ip().to_canonical())
            .or(parse::address(text).ok());
        let port =
            both.map(|both| both.port())
                .or(text.strip_prefix(':').unwrap_or(text).parse().ok());
        if address.is_none() && port.is_none() || port == Some(0) {
            return Err(
                "give an address, a port or both, such as 203.0.113.9:443 or [2001:db8::9]:443",
            );
        }
        Ok(Self { address, port })
    }
}
