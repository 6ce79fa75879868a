//! Extracts the destination of the connection that a log event describes.
//!
//! Several masqueraded pods share their node's address. The servers compare the destination with
//! the node's recorded connections to find out which pod made this one.

use std::net::IpAddr;

use super::events::subslice_range;
use super::fields::Field;
use super::keys::{self, Key};
use berthctl_common::addresses;
use berthctl_common::options::peer::Peer;

/// The maximum number of destination addresses, and of ports, that the API accepts for one
/// connection.
const LISTED_MAX: usize = 8;
/// The ports below this number are well-known ports, which are assumed to belong to a server.
const WELL_KNOWN_BELOW: u16 = 1_024;
/// The first port of the ephemeral range, from which Linux assigns ports to clients.
const EPHEMERAL_FROM: u16 = 32_768;

/// The possible addresses and ports of a connection's destination. An empty list means that the log
/// event does not contain that information.
#[derive(Debug, Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OtherEnd {
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<u16>,
}

/// One endpoint of a connection. Its address or port is `None` if the log event does not contain
/// it.
#[derive(Clone, Copy, Default)]
struct End {
    address: Option<IpAddr>,
    port: Option<u16>,
}

/// Returns the destination that the address `own` connected to in this log event. The user's
/// `--peer` option takes precedence over the event's content.
///
/// Returns `None` if `own` is the server side of the connection. Only outgoing connections are
/// masqueraded, so the address then does not stand for a pod.
pub fn other_end(event: &[u8], columns: &[Field], own: IpAddr, peer: Peer) -> Option<OtherEnd> {
    let keyed = by_keys(event, columns, own);
    let destination = keyed[1];
    let guessed = guess(event, keyed, own);
    if peer == Peer::default() {
        return guessed;
    }
    // Treat `own` as the client if it is the first address in the event, not counting the `--peer`
    // address. A server's log names the client first. The port alone could mislead us, because some
    // clients use a low port, as NFS clients do.
    let mut hosts = addresses::hosts(event, 2).into_iter();
    let is_client = destination.address != Some(own)
        && hosts.find(|host| Some(*host) != peer.address) == Some(own);
    // If `--peer` gives only an address or only a port, take the other part from the event. Use
    // only an explicit destination key such as `dport=` for that. Other addresses and ports in the
    // event may belong to a proxy's backend.
    let is_same_end = destination.address != Some(own)
        && agree(peer.address, destination.address)
        && agree(peer.port, destination.port);
    let logged = if is_same_end {
        destination
    } else {
        End::default()
    };
    (is_client || guessed.is_some()).then(|| OtherEnd {
        addresses: Vec::from_iter(peer.address.or(logged.address)),
        ports: Vec::from_iter(peer.port.or(logged.port)),
    })
}

/// Returns the port that the log event shows for the address `own`. Returns `None` if there is no
/// such port, or there are several different ones.
pub fn own_port(event: &[u8], columns: &[Field], own: IpAddr) -> Option<u16> {
    let ends = [
        by_keys(event, columns, own),
        by_position(event),
        from_palo_alto_row(event),
    ]
    .concat();
    let own_ends = ends.iter().filter(|end| end.address == Some(own));
    let mut ports = Vec::from_iter(own_ends.filter_map(|end| end.port));
    keys::scan(event, columns, |key, Field { value, .. }| {
        if matches!(key, Key::Port) && host_before(event, value) == Some(own) {
            let digits = value.split(|byte| !byte.is_ascii_digit()).next();
            ports.extend(digits.and_then(port));
        }
    });
    let first = *ports.first()?;
    ports.iter().all(|port| *port == first).then_some(first)
}

fn agree<T: PartialEq>(given: Option<T>, logged: Option<T>) -> bool {
    given
        .zip(logged)
        .is_none_or(|(given, logged)| given == logged)
}

fn guess(event: &[u8], keyed: Vec<End>, own: IpAddr) -> Option<OtherEnd> {
    let ends = [keyed, by_position(event), from_palo_alto_row(event)].concat();
    let (own_ends, others): (Vec<&End>, Vec<&End>) =
        ends.iter().partition(|end| end.address == Some(own));
    let mut other = OtherEnd {
        addresses: Vec::new(),
        ports: others
            .iter()
            .filter_map(|end| end.port)
            .take(LISTED_MAX)
            .collect(),
    };
    let has_client_port =
        !other.ports.is_empty() && other.ports.iter().all(|port| *port >= EPHEMERAL_FROM);
    let is_service =
        |port: u16| port < WELL_KNOWN_BELOW || port < EPHEMERAL_FROM && has_client_port;
    if own_ends.iter().filter_map(|end| end.port).any(is_service) {
        return None;
    }
    if !other.ports.is_empty()
        || !own_ends.is_empty() && others.iter().any(|end| end.address.is_some())
    {
        other.addresses = addresses::hosts(event, LISTED_MAX);
        other
            .addresses
            .retain(|host| *host != own && host.is_ipv4() == own.is_ipv4());
    }
    Some(other)
}

/// Extracts a connection's endpoints from keys such as `src=` and `dport=`. Returns the source,
/// then the destination, and then any ports whose key does not say which side they belong to.
fn by_keys(event: &[u8], columns: &[Field], own: IpAddr) -> Vec<End> {
    let mut ends = vec![End::default(); 2];
    keys::scan(event, columns, |key, Field { name, value, .. }| {
        let word = value
            .split(|byte| b" \t,;".contains(byte))
            .next()
            .unwrap_or_default();
        let digits = word
            .split(|byte| b"\"\\}".contains(byte))
            .next()
            .unwrap_or_default();
        match key {
            Key::Source | Key::Originator => {
                ends[0].address = ends[0].address.or_else(|| address(word))
            }
            Key::Destination => ends[1].address = ends[1].address.or_else(|| address(word)),
            Key::SourcePort => ends[0].port = ends[0].port.or_else(|| port(digits)),
            Key::DestinationPort => ends[1].port = ends[1].port.or_else(|| port(digits)),
            Key::Port
                if name.eq_ignore_ascii_case(b"port") && host_before(event, value) == Some(own) => {
            }
            Key::Port => ends.push(End {
                address: None,
                port: port(digits),
            }),
            _ => {}
        }
    });
    ends
}

/// Returns the address that comes directly before a plain `port` key, because the port belongs to
/// that address. For example, sshd logs `from 10.0.3.7 port 40000`.
fn host_before(event: &[u8], value: &[u8]) -> Option<IpAddr> {
    let before = event.get(..subslice_range(event, value).start)?;
    let mut words = before.rsplit(|byte| b" \t,;|=\"\\".contains(byte));
    address(words.find(|word| !matches!(*word, b"" | b":" | b"port" | b"port:"))?)
}

/// Extracts a connection's endpoints by their position in the event. It recognizes two patterns:
/// - an address with an attached port, such as `10.0.3.7:80`
/// - two addresses and two ports in four adjacent fields, as in flow logs
fn by_position(event: &[u8]) -> Vec<End> {
    let words = event.split(|byte| !byte.is_ascii_alphanumeric() && !b".:/(#[]".contains(byte));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let mut ends = Vec::from_iter(words.iter().filter_map(|word| with_port(word)));
    for four in words.windows(4) {
        let orders = [[0, 2, 1, 3], [0, 1, 2, 3]].map(|order| order.map(|place| four[place]));
        ends.extend(orders.into_iter().find_map(pair).into_iter().flatten());
    }
    ends
}

/// Extracts the source and destination from a row of a Palo Alto firewall log. These logs have no
/// header row. So we find the cell with the log type, such as "TRAFFIC", and count from there.
fn from_palo_alto_row(event: &[u8]) -> Vec<End> {
    let cells = event.split(|byte| *byte == b',');
    let cells = Vec::from_iter(cells.skip_while(|cell| !matches!(*cell, b"TRAFFIC" | b"THREAT")));
    let ends = pair([4, 21, 5, 22].map(|place| cells.get(place).copied().unwrap_or_default()));
    ends.into_iter().flatten().collect()
}

/// Parses four words as a source address, a source port, a destination address and a destination
/// port.
fn pair(words: [&[u8]; 4]) -> Option<[End; 2]> {
    let end = |at: usize| {
        Some(End {
            port: Some(port(words[at + 1])?),
            address: Some(address(words[at])?),
        })
    };
    Some([end(0)?, end(2)?])
}

/// Parses an address with an attached port, such as `10.0.3.7:80`, `[fd00::7]:80`, Cisco's
/// `inside:10.0.3.7/443` or tcpdump's `10.0.3.7.80:`.
fn with_port(word: &[u8]) -> Option<End> {
    let last_digit = word.iter().rposition(u8::is_ascii_digit)?;
    let separator = word[..last_digit]
        .iter()
        .rposition(|byte| !byte.is_ascii_digit())?;
    let number = port(&word[separator + 1..=last_digit])?;
    let host = address(&word[..separator]).filter(|host| Some(*host) == address(word))?;
    // After a slash, accept the number as a port only if it is too large to be a prefix length.
    (word[separator] != b'/' || number > 32 && (host.is_ipv4() || number > 128)).then_some(End {
        address: Some(host),
        port: Some(number),
    })
}

fn address(word: &[u8]) -> Option<IpAddr> {
    let mut first = None;
    addresses::scan(word, |address| first = first.or(Some(address)));
    first
}

fn port(word: &[u8]) -> Option<u16> {
    str::from_utf8(word)
        .ok()?
        .parse()
        .ok()
        .filter(|port| *port != 0)
}
