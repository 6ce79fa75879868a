//! Encodes and decodes BGP messages. This is the only file that uses the zettabgp library, and
//! `OVERVIEW.md` lists the library's bugs that it works around.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use zettabgp::prelude::*;

use crate::config::{Community, Family};
use crate::error::{Code, Error};

const HEADER_BYTES: usize = 19;
/// The maximum size of a BGP message (RFC 4271).
const MESSAGE_BYTES_MAX: usize = 4096;
/// The maximum number of prefixes in one UPDATE message. With this limit, the message fits even if
/// all prefixes are IPv6 and it has `COMMUNITIES_MAX` large communities.
const PREFIXES_MAX: usize = 100;
/// The maximum number of communities on a route, so that an UPDATE stays within the message size
/// limit.
const COMMUNITIES_MAX: usize = 180;
/// The BGP graceful restart time, which is how long routers keep our routes after the session ends.
/// It is long enough to pull a new image during an upgrade. We keep it no longer than that, because
/// routers also keep the routes of a node that was shut down.
const RESTART_TIME_S: u16 = 300;
/// The reserved AS number that replaces a four-byte ASN in a two-byte field (RFC 6793).
const AS_TRANS: u16 = 23_456;
const AS_SEQUENCE: u8 = 2;
/// The type code and flags of the AS_PATH attribute. The next two constants give the same pair for
/// other attributes.
const AS_PATH: BgpAttrParams = BgpAttrParams {
    typecode: 2,
    flags: 0x40,
};
const AS4_PATH: BgpAttrParams = BgpAttrParams {
    typecode: 17,
    flags: 0xc0,
};
const LARGE_COMMUNITIES: BgpAttrParams = BgpAttrParams {
    typecode: 32,
    flags: 0xd0,
};
/// In a BGP OPEN message, the type code of the optional parameter that lists capabilities. The next
/// constants are the codes of the capabilities that we read.
const CAPABILITIES: u8 = 2;
const MULTIPROTOCOL: u8 = 1;
const GRACEFUL_RESTART: u8 = 64;
const FOUR_BYTE_ASN: u8 = 65;

/// A BGP message received from the router.
#[derive(Debug)]
pub enum Message {
    Open(Open),
    /// An UPDATE message. Its routes are not decoded, because this speaker learns no routes.
    Update,
    Notification(Code, String),
    Keepalive,
    /// A request to send one address family's routes again. `None` if the family is not IPv4 or
    /// IPv6 unicast.
    RouteRefresh(Option<Family>),
}

#[derive(Clone, Debug)]
pub struct Open {
    pub asn: u32,
    pub hold_time_s: u16,
    pub router_id: Ipv4Addr,
    pub families: BTreeSet<Family>,
    pub has_four_byte_asn: bool,
    pub graceful_restart: bool,
}

/// The BGP path attributes of an announcement.
pub struct Path<'a> {
    pub next_hop: IpAddr,
    pub med: u32,
    /// Our AS number for the AS_PATH. `None` for iBGP, where the path is empty.
    pub asn: Option<u32>,
    pub has_four_byte_asn: bool,
    pub local_pref: Option<u32>,
    pub communities: &'a BTreeSet<Community>,
}

/// Splits the TCP stream into BGP messages. It never buffers more than one message.
#[derive(Debug, Default)]
pub struct Decoder(Vec<u8>);

impl Decoder {
    /// Consumes bytes from `input`, and returns the next complete message. Returns `None` if the
    /// input ends before a message is complete.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Message>, Error> {
        if !self.fill(input, HEADER_BYTES) {
            return Ok(None);
        }
        let (kind, length) = header(&self.0)?;
        if !self.fill(input, length) {
            return Ok(None);
        }
        let message = decode(kind, &self.0[HEADER_BYTES..]);
        self.0.clear();
        message.map(Some)
    }

    fn fill(&mut self, input: &mut &[u8], length: usize) -> bool {
        let (taken, rest) = input.split_at(length.saturating_sub(self.0.len()).min(input.len()));
        self.0.extend_from_slice(taken);
        *input = rest;
        self.0.len() >= length
    }
}

/// Returns the session parameters that the zettabgp library requires. Only the transport mode
/// matters to us. It sets the IP family of an UPDATE's classic (non-multiprotocol) fields, and
/// those are always IPv4.
fn parameters() -> BgpSessionParams {
    BgpSessionParams::new(
        0,
        0,
        BgpTransportMode::IPv4,
        Ipv4Addr::UNSPECIFIED,
        Vec::new(),
    )
}

fn header(bytes: &[u8]) -> Result<(BgpMessageType, usize), Error> {
    if bytes[..16] != [0xff; 16] {
        return Err(Error::Malformed(Code::BAD_MARKER, "no BGP header"));
    }
    let length = usize::from(getn_u16(&bytes[16..]));
    if !(HEADER_BYTES..=MESSAGE_BYTES_MAX).contains(&length) {
        return Err(wrong_length());
    }
    let kind = BgpMessageType::decode_from(bytes[18]);
    Ok((
        kind.map_err(|_| Error::Malformed(Code::BAD_TYPE, "an unknown type"))?,
        length,
    ))
}

fn wrong_length() -> Error {
    Error::Malformed(Code::BAD_LENGTH, "a wrong length")
}

fn read<M: BgpMessage + Default>(body: &[u8]) -> Result<M, Error> {
    let mut message = M::default();
    message
        .decode_from(&parameters(), body)
        .map_err(|_| wrong_length())?;
    Ok(message)
}

fn decode(kind: BgpMessageType, mut body: &[u8]) -> Result<Message, Error> {
    match kind {
        BgpMessageType::Open if body.first() != Some(&4) => Err(Error::Malformed(
            Code::BAD_VERSION,
            "a BGP version other than 4",
        )),
        BgpMessageType::Open => read_open(body)
            .map(Message::Open)
            .ok_or(Error::Malformed(Code::BAD_OPEN, "an invalid OPEN")),
        BgpMessageType::Update => match (field(&mut body, 2), field(&mut body, 2)) {
            (Some(_withdrawn), Some(_attributes)) => Ok(Message::Update),
            _ => Err(Error::Malformed(Code::BAD_UPDATE, "a truncated UPDATE")),
        },
        BgpMessageType::Notification => {
            let message: BgpNotificationMessage = read(body)?;
            Ok(Message::Notification(
                Code(message.error_code, message.error_subcode),
                message.error_text(),
            ))
        }
        BgpMessageType::Keepalive if body.is_empty() => Ok(Message::Keepalive),
        BgpMessageType::Keepalive => Err(wrong_length()),
        BgpMessageType::Routerefresh => {
            let asked = read::<BgpRouterefreshMessage>(body)?.capability();
            Ok(Message::RouteRefresh(asked.as_ref().and_then(family)))
        }
    }
}

/// Removes a length-prefixed field from the start of `bytes`, and returns its value.
fn field<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = bytes.split_off(..length_bytes)?.iter();
    bytes.split_off(..length.fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

fn unicast(family: Family) -> BgpCapability {
    match family {
        Family::Ipv4 => BgpCapability::SafiIPv4u,
        Family::Ipv6 => BgpCapability::SafiIPv6u,
    }
}

fn family(capability: &BgpCapability) -> Option<Family> {
    Family::ALL
        .into_iter()
        .find(|family| unicast(*family) == *capability)
}

fn read_open(body: &[u8]) -> Option<Open> {
    let head: BgpOpenMessage = read(body.get(..10)?).ok()?;
    let mut open = Open {
        asn: head.as_num,
        hold_time_s: head.hold_time,
        router_id: head.router_id,
        families: BTreeSet::new(),
        has_four_byte_asn: false,
        graceful_restart: false,
    };
    let capabilities = known_capabilities(&body[9..])?;
    if !capabilities.iter().any(|bytes| bytes[0] == MULTIPROTOCOL) {
        open.families.insert(Family::Ipv4);
    }
    for bytes in capabilities {
        match BgpCapability::from_buffer(bytes).ok()?.0 {
            Ok(BgpCapability::CapASN32(asn)) => (open.asn, open.has_four_byte_asn) = (asn, true),
            Ok(BgpCapability::CapGR { .. }) => open.graceful_restart = true,
            other => open.families.extend(other.ok().as_ref().and_then(family)),
        }
    }
    Some(open)
}

/// Returns the capabilities of an OPEN that we use, each including its code and length bytes.
/// `bytes` must start at the length of the optional parameters.
fn known_capabilities(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut bytes, length_bytes) = match bytes {
        // This is the extended format of RFC 9072, which has two-byte lengths.
        [1..=255, 255, extended @ ..] => (extended, 2),
        _ => (bytes, 1),
    };
    let mut options = field(&mut bytes, length_bytes)?;
    let mut known = Vec::new();
    while let Some(&kind) = options.split_off_first() {
        let mut list = field(&mut options, length_bytes)?;
        while kind == CAPABILITIES && !list.is_empty() {
            let length = 2 + usize::from(*list.get(1)?);
            known.push(list.split_off(..length)?);
        }
    }
    known.retain(|capability| {
        [MULTIPROTOCOL, GRACEFUL_RESTART, FOUR_BYTE_ASN].contains(&capability[0])
    });
    bytes.is_empty().then_some(known)
}

/// A buffer of encoded BGP messages that are waiting to be sent.
#[derive(Debug, Default)]
pub struct Encoder(pub Vec<u8>);

impl Encoder {
    /// Encodes an OPEN message. Graceful restart's forwarding state (F) bit is always set, because
    /// the kernel keeps forwarding while the speaker is down.
    pub fn open(&mut self, open: &Open, has_restarted: bool) -> Result<(), Error> {
        let families = open.families.iter().copied().map(unicast);
        let mut caps = Vec::from_iter(families.clone().chain([BgpCapability::CapRR]));
        caps.extend(
            open.has_four_byte_asn
                .then_some(BgpCapability::CapASN32(open.asn)),
        );
        caps.extend(open.graceful_restart.then(|| {
            BgpCapability::CapGR {
                restart_time: RESTART_TIME_S,
                restart_state: has_restarted,
                afis: families
                    .flat_map(|family| BgpCapGR::new_from_cap(family, true))
                    .collect(),
            }
        }));
        let message = BgpOpenMessage {
            as_num: open.asn,
            hold_time: open.hold_time_s,
            router_id: open.router_id,
            caps,
        };
        self.write(BgpMessageType::Open, &message)
    }

    pub fn keepalive(&mut self) {
        self.frame(BgpMessageType::Keepalive, &[]);
    }

    pub fn notification(&mut self, Code(code, subcode): Code) {
        self.frame(BgpMessageType::Notification, &[code, subcode]);
    }

    /// Encodes UPDATE messages that announce the prefixes. They must be in the same IP family as
    /// the path's next hop.
    pub fn announce(&mut self, path: &Path<'_>, prefixes: &[IpNet]) -> Result<(), Error> {
        if path.communities.len() > COMMUNITIES_MAX {
            return Err(Error::Encode("it is too long".into()));
        }
        prefixes.chunks(PREFIXES_MAX).try_for_each(|prefixes| {
            let mut update = BgpUpdateMessage::new();
            let addrs = nlri(Family::of(path.next_hop), prefixes);
            match path.next_hop {
                IpAddr::V4(_) => update.updates = addrs,
                IpAddr::V6(hop) => update.attrs.push(BgpAttrItem::MPUpdates(BgpMPUpdates {
                    nexthop: BgpAddr::V6(hop),
                    addrs,
                })),
            }
            update.attrs.extend(attributes(path));
            self.write(BgpMessageType::Update, &update)
        })
    }

    pub fn withdraw(&mut self, family: Family, prefixes: &[IpNet]) -> Result<(), Error> {
        prefixes
            .chunks(PREFIXES_MAX)
            .try_for_each(|prefixes| self.unreachable(family, prefixes))
    }

    pub fn end_of_rib(&mut self, family: Family) -> Result<(), Error> {
        self.unreachable(family, &[])
    }

    fn unreachable(&mut self, family: Family, prefixes: &[IpNet]) -> Result<(), Error> {
        let mut update = BgpUpdateMessage::new();
        let addrs = nlri(family, prefixes);
        match family {
            Family::Ipv4 => update.withdraws = addrs,
            Family::Ipv6 => update.attrs.push(BgpAttrItem::MPWithdraws(addrs.into())),
        }
        self.write(BgpMessageType::Update, &update)
    }

    fn write(&mut self, kind: BgpMessageType, message: &impl BgpMessage) -> Result<(), Error> {
        let mut body = [0; MESSAGE_BYTES_MAX - HEADER_BYTES];
        let length = message
            .encode_to(&parameters(), &mut body)
            .map_err(|error| Error::Encode(error.to_string()))?;
        self.frame(kind, &body[..length]);
        Ok(())
    }

    fn frame(&mut self, kind: BgpMessageType, body: &[u8]) {
        self.0.extend([0xff; 16]);
        self.0
            .extend(((HEADER_BYTES + body.len()) as u16).to_be_bytes());
        self.0.push(kind.encode());
        self.0.extend(body);
    }
}

fn nlri(family: Family, prefixes: &[IpNet]) -> BgpAddrs {
    let mut ipv4 = Vec::new();
    let mut ipv6 = Vec::new();
    for prefix in prefixes {
        match prefix.network() {
            IpAddr::V4(address) => ipv4.push(BgpAddrV4::new(address, prefix.prefix_len())),
            IpAddr::V6(address) => ipv6.push(BgpAddrV6::new(address, prefix.prefix_len())),
        }
    }
    match family {
        Family::Ipv4 => BgpAddrs::IPV4U(ipv4),
        Family::Ipv6 => BgpAddrs::IPV6U(ipv6),
    }
}

/// Builds the path attributes of an UPDATE, in the order of their type codes.
fn attributes(path: &Path<'_>) -> impl Iterator<Item = BgpAttrItem> {
    let mut standard = Vec::new();
    let mut large = Vec::new();
    for community in path.communities {
        match *community {
            Community::Standard([high, low]) => standard.push(BgpCommunity::from(high, low)),
            Community::Large(parts) => large.extend(parts.into_iter().flat_map(u32::to_be_bytes)),
        }
    }
    let (as_path, as4_path) = as_paths(path);
    let all = [
        Some(BgpAttrItem::Origin(BgpOrigin::new(BgpAttrOrigin::Igp))),
        Some(raw(AS_PATH, as_path)),
        path.next_hop
            .is_ipv4()
            .then(|| BgpAttrItem::NextHop(BgpNextHop::new(path.next_hop))),
        Some(BgpAttrItem::MED(BgpMED::new(path.med))),
        path.local_pref
            .map(|value| BgpAttrItem::LocalPref(BgpLocalpref::new(value))),
        (!standard.is_empty())
            .then(|| BgpAttrItem::CommunityList(BgpCommunityList::from_vec(standard))),
        as4_path.map(|value| raw(AS4_PATH, value)),
        (!large.is_empty()).then(|| raw(LARGE_COMMUNITIES, large)),
    ];
    all.into_iter().flatten()
}

/// Encodes the AS_PATH attribute. Also encodes AS4_PATH if our ASN needs four bytes and the router
/// supports only two (RFC 6793).
fn as_paths(path: &Path<'_>) -> (Vec<u8>, Option<Vec<u8>>) {
    let Some(asn) = path.asn else {
        return (Vec::new(), None);
    };
    let sequence = |asn: &[u8]| [&[AS_SEQUENCE, 1][..], asn].concat();
    let wide = sequence(&asn.to_be_bytes());
    match u16::try_from(asn) {
        _ if path.has_four_byte_asn => (wide, None),
        Ok(narrow) => (sequence(&narrow.to_be_bytes()), None),
        Err(_) => (sequence(&AS_TRANS.to_be_bytes()), Some(wide)),
    }
}

fn raw(params: BgpAttrParams, value: Vec<u8>) -> BgpAttrItem {
    BgpAttrItem::Unknown(BgpAttrUnknown { params, value })
}
