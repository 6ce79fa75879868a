//! BGP peers: the routers to which nodes announce pod addresses.

use crate::event::Writer;
use crate::id::{BgpPeerName, NodeName, Revision, VSwitchName};
use crate::outcome::Refusal;
use crate::stored::{self, Output, Raw, Value, stored};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The maximum length of a BGP password, which is the kernel's `TCP_MD5SIG_MAXKEYLEN`.
const PASSWORD_BYTES_MAX: usize = 80;
/// Maps the names of the well-known BGP communities 65535:N to their N. They are defined in RFC
/// 1997, 3765, 7999 and 8326.
const WELL_KNOWN: [(&str, u16); 7] = [
    ("graceful-shutdown", 0),
    ("blackhole", 666),
    ("no-export", 0xff01),
    ("no-advertise", 0xff02),
    ("no-export-subconfed", 0xff03),
    ("local-as", 0xff03),
    ("no-peer", 0xff04),
];

stored! {
    /// A BGP router, and the settings that nodes use for their sessions with it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BgpPeer {
        /// The peer's unique name.
        pub name: BgpPeerName = 1,
        /// The AS number that the nodes use.
        pub my_asn: u32 = 2,
        pub peer_asn: u32 = 3,
        pub peer_address: IpAddr = 4,
        /// The router's TCP port. In a command, 0 selects the default port.
        pub peer_port: u16 = 5,
        /// The local address from which a node connects. If `None`, the kernel chooses it.
        pub source_address: Option<IpAddr> = 6,
        /// The BGP hold time. In a command, 0 selects the default.
        pub hold_time_s: u16 = 7,
        /// The interval between keepalive messages. If it is 0, a third of the hold time is used.
        pub keepalive_time_s: u16 = 8,
        /// The TCP MD5 password. Rows in the history omit it, so use [`Self::has_password`] to
        /// check whether one is set. The password is also left out of the row's hash. Otherwise,
        /// anyone who can read the history could test guesses against that hash.
        pub password: Option<Password> = 9 => unhashed,
        /// The revision that set the password, or 0 if there is no password. The ledger fills this
        /// in.
        pub password_since: Revision = 10,
        pub ebgp_multi_hop: bool = 11,
        /// The nodes that connect to this peer. If `None`, all nodes do.
        pub nodes: Option<NodeNames> = 12,
        /// The BGP communities to attach to announced routes. The ledger stores them sorted.
        pub communities: Vec<Community> = 13,
        /// The `LOCAL_PREF` attribute of announced routes. Allowed only for iBGP.
        pub local_pref: Option<u32> = 14,
        /// The BGP router ID, which is an IPv4 address. If `None`, each node derives its own.
        pub router_id: Option<IpAddr> = 15,
        pub graceful_restart: bool = 16,
        /// The vSwitches whose routes the peer receives, or empty for all vSwitches. They need not
        /// exist yet, and the ledger stores them sorted.
        pub vswitches: Vec<VSwitchName> = 17 => late,
    }
}

stored! {
    /// A list of node names. The nodes need not have joined the cluster yet.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct NodeNames {
        /// The names. The ledger stores them sorted and in lower case.
        pub names: Vec<NodeName> = 1,
    }
}

stored! {
    /// A BGP community, which is a tag on the routes that a peer receives.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Community {
        /// A standard community, as defined in RFC 1997.
        Standard { asn: u16 = 1, value: u16 = 2 } = 1 hashed 1,
        /// A large community, as defined in RFC 8092.
        Large { asn: u32 = 1, function: u32 = 2, parameter: u32 = 3 } = 2 hashed 2,
    }
}

/// A TCP MD5 password for a BGP session. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Box<str>);

impl BgpPeer {
    /// The standard TCP port for BGP.
    pub const DEFAULT_PORT: u16 = 179;
    /// The default hold time, as suggested by RFC 4271.
    pub const DEFAULT_HOLD_TIME_S: u16 = 90;

    /// Creates a peer with default settings, to which all nodes connect.
    pub fn new(name: BgpPeerName, my_asn: u32, peer_asn: u32, peer_address: IpAddr) -> Self {
        Self {
            name,
            my_asn,
            peer_asn,
            peer_address,
            peer_port: Self::DEFAULT_PORT,
            source_address: None,
            hold_time_s: Self::DEFAULT_HOLD_TIME_S,
            keepalive_time_s: 0,
            password: None,
            password_since: Revision(0),
            ebgp_multi_hop: false,
            nodes: None,
            communities: Vec::new(),
            local_pref: None,
            router_id: None,
            graceful_restart: true,
            vswitches: Vec::new(),
        }
    }

    /// Returns true if the peer has a password. This also works for rows from the history, which
    /// omit the password itself.
    pub fn has_password(&self) -> bool {
        self.password_since != Revision(0)
    }

    /// Returns true if the sessions are iBGP, which means that both sides have the same AS number.
    pub fn is_internal(&self) -> bool {
        self.my_asn == self.peer_asn
    }

    /// Returns true if this node should connect to the peer.
    pub fn selects(&self, node: &NodeName) -> bool {
        self.nodes
            .as_ref()
            .is_none_or(|nodes| nodes.names.binary_search(&node.to_lowercase()).is_ok())
    }

    /// Returns true if the peer receives this vSwitch's routes, provided that the vSwitch is
    /// announced by BGP.
    pub fn receives_routes_of(&self, vswitch: &VSwitchName) -> bool {
        self.vswitches.is_empty() || self.vswitches.contains(vswitch)
    }

    /// Returns true if the two peers have the same address and port, and some node would connect to
    /// both.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        self.name != other.name
            && (self.peer_address, self.peer_port) == (other.peer_address, other.peer_port)
            && match &self.nodes {
                Some(nodes) => nodes.names.iter().any(|node| other.selects(node)),
                None => other
                    .nodes
                    .as_ref()
                    .is_none_or(|nodes| !nodes.names.is_empty()),
            }
    }
}

impl Community {
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase().replace('_', "-");
        let parts: Vec<&str> = text.split(':').map(str::trim).take(5).collect();
        Some(match parts[..] {
            [name] => Self::Standard {
                asn: u16::MAX,
                value: WELL_KNOWN.iter().find(|known| known.0 == name)?.1,
            },
            [asn, value] => Self::Standard {
                asn: asn.parse().ok()?,
                value: value.parse().ok()?,
            },
            ["large", asn, function, parameter] | [asn, function, parameter] => Self::Large {
                asn: asn.parse().ok()?,
                function: function.parse().ok()?,
                parameter: parameter.parse().ok()?,
            },
            _ => return None,
        })
    }
}

impl FromStr for Community {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        Self::parse(text).ok_or_else(|| Refusal::Invalid {
            field: "communities",
            reason: format!(
                "\"{:.60}\" is not a BGP community; write two numbers up to 65535 like 65000:100, a large community like \
                 large:4200000000:1:2, or a name like no-export",
                text.escape_debug().to_string()
            ),
        })
    }
}

impl fmt::Display for Community {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standard { asn, value } => write!(f, "{asn}:{value}"),
            Self::Large {
                asn,
                function,
                parameter,
            } => write!(f, "large:{asn}:{function}:{parameter}"),
        }
    }
}

impl Password {
    /// Validates a password. The error message never includes the password.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let reason = if !(1..=PASSWORD_BYTES_MAX).contains(&text.len()) {
            format!(
                "has {} bytes, but TCP MD5 takes 1 to {PASSWORD_BYTES_MAX}; choose another one, also on the router",
                text.len()
            )
        } else if text.contains(char::is_control) {
            "contains a line break or another control character; remove it".to_owned()
        } else {
            return Ok(Self(text.into()));
        };
        Err(Refusal::Invalid {
            field: "password",
            reason,
        })
    }

    /// Returns the password in plain text. Use this only to send it to the nodes.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

impl Value for Password {
    fn write_value(&self, to: &mut Output) {
        to.bytes(self.0.as_bytes());
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, stored::Error> {
        Self::new(raw.text()?).map_err(|_| stored::Error::Malformed { what: "password" })
    }

    fn hash_value(&self, _: &mut Writer<'_>) {}

    fn left_out() -> Result<Self, stored::Error> {
        Err(stored::Error::Missing("password"))
    }
}
