//! The reasons why a BGP session is down or lacks routes. Each message includes advice on how to
//! fix the problem.

use std::net::{IpAddr, Ipv4Addr};

use crate::config::Family;

/// The error code and subcode of a BGP NOTIFICATION message (RFC 4271 and RFC 4486).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub u8, pub u8);

impl Code {
    pub const BAD_MARKER: Self = Self(1, 1);
    pub const BAD_LENGTH: Self = Self(1, 2);
    pub const BAD_TYPE: Self = Self(1, 3);
    pub const BAD_OPEN: Self = Self(2, 0);
    pub const BAD_VERSION: Self = Self(2, 1);
    pub const BAD_AS: Self = Self(2, 2);
    pub const BAD_ID: Self = Self(2, 3);
    pub const BAD_HOLD_TIME: Self = Self(2, 6);
    pub const BAD_CAPABILITY: Self = Self(2, 7);
    pub const BAD_UPDATE: Self = Self(3, 1);
    pub const HOLD_TIME_EXPIRED: Self = Self(4, 0);
    pub const UNEXPECTED: Self = Self(5, 0);
    pub const CEASE: Self = Self(6, 0);
    pub const TOO_MANY_PREFIXES: Self = Self(6, 1);
    pub const SHUT_DOWN: Self = Self(6, 2);
    pub const DECONFIGURED: Self = Self(6, 3);
    pub const REJECTED: Self = Self(6, 5);
    pub const RECONFIGURED: Self = Self(6, 6);

    /// Returns advice for the administrator, for when the router has sent this code.
    fn advice(self) -> &'static str {
        match self {
            Self::BAD_ID => "it refuses this node's router ID, so set another routerID",
            Self::BAD_HOLD_TIME => "it refuses the hold time, so raise holdTime",
            Self::BAD_CAPABILITY => "enable IPv4 or IPv6 unicast for this neighbor on the router",
            Self::HOLD_TIME_EXPIRED => "check the network for packet loss, or raise holdTime",
            Self::TOO_MANY_PREFIXES => "raise the router's prefix limit for this neighbor",
            Self::SHUT_DOWN | Self::DECONFIGURED | Self::REJECTED => {
                "configure and enable this node as a neighbor on the router"
            }
            _ => "if this persists, read the router's log",
        }
    }
}

/// A problem with a BGP session. The messages refer to settings by their names in the BGPPeer
/// object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("cannot connect from {0}: {1}; set a sourceAddress that this node has, or none")]
    Source(IpAddr, String),
    #[error(
        "cannot set the password: {0}; it may have 80 bytes, and the kernel needs CONFIG_TCP_MD5SIG"
    )]
    Password(String),
    #[error(
        "cannot reach the router: {0}; check peerAddress and the node's routes, and set ebgpMultiHop if the router is not on the node's link"
    )]
    Unreachable(String),
    #[error("the router does not answer; check that {}, and check peerAddress, ebgpMultiHop and firewalls",
        if *.has_password { "it has the same password for this node" } else { "it expects no password, because this peer has none" })]
    NoAnswer { has_password: bool },
    #[error(
        "the router refuses the connection; check peerAddress and peerPort, and that BGP runs there with this node as a neighbor"
    )]
    Refused,
    #[error(
        "the router closed the connection; check that it has {0} as a neighbor, and that no other BGP speaker on this node connects to it. After an error, a router may turn a neighbor away for minutes"
    )]
    Closed(IpAddr),
    #[error(
        "the router accepted the connection but sent no OPEN; check that peerAddress and peerPort lead to a BGP router"
    )]
    NoOpen,
    #[error(
        "the router was silent for the hold time of {0} s; check the router and the network to it, and set ebgpMultiHop if it uses TTL security"
    )]
    Silent(u64),
    #[error("the router has stopped reading this node's messages; check its load and its log")]
    NotReading,
    #[error(
        "the router is in AS {found}, but peerASN is {expected}; correct peerASN or the router"
    )]
    PeerAsn { expected: u32, found: u32 },
    #[error(
        "the router refuses this node's AS {0}; correct myASN, or the AS that the router expects of this neighbor"
    )]
    MyAsn(u32),
    #[error("the router has the same router ID as this node, {0}; set another routerID")]
    SameId(Ipv4Addr),
    #[error(
        "the router sent a malformed message ({1}); check that peerAddress and peerPort lead to a BGP router, and read its log"
    )]
    Malformed(Code, &'static str),
    #[error("the router ended the session ({}); {}", .text, .code.advice())]
    Notified { code: Code, text: String },
    #[error("cannot encode a BGP message: {0}; give this peer fewer communities")]
    Encode(String),
    #[error(
        "the router does not accept {0} routes on this session; enable {0} unicast for this neighbor on the router, or add a peer for {0}"
    )]
    NoFamily(Family),
    #[error(
        "this node has no {0} address to use as the next hop of its {0} routes; add one to the interface that leads to the router"
    )]
    NoNextHop(Family),
    #[error(
        "another BGP speaker on this node, such as MetalLB or kube-vip, peers with this router from {0}. A router takes one session from an address, so Berth stays away until that speaker has been gone for two minutes. To have both, give this peer another sourceAddress, or the router's address in the other IP family; or delete the peer, and let that speaker export Berth's route table (network.bgp.routeTable), or use announce: link"
    )]
    OtherSpeaker(IpAddr),
    #[error(
        "another program on this node is connecting to the router's BGP port from {0}, so Berth waits; `ss -tnp` there names it. If it is another BGP speaker, such as MetalLB or kube-vip, give this peer another sourceAddress, or let that speaker export Berth's route table (network.bgp.routeTable)"
    )]
    OtherConnection(IpAddr),
    #[error(
        "another program listens on BGP's port; pausing the session once, in case the router wants to connect to that one"
    )]
    OtherListener,
    #[error("the routes need another address family; opening a new session")]
    NewFamily,
}

impl Error {
    /// Returns the NOTIFICATION code to send to the router for this error, or `None` to close the
    /// connection without one.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::NoOpen | Self::Silent(_) => Some(Code::HOLD_TIME_EXPIRED),
            Self::PeerAsn { .. } => Some(Code::BAD_AS),
            Self::SameId(_) => Some(Code::BAD_ID),
            Self::Malformed(code, _) => Some(*code),
            Self::Encode(_) => Some(Code::CEASE),
            Self::OtherSpeaker(_) => Some(Code::RECONFIGURED),
            _ => None,
        }
    }

    /// Returns true if the session was ended on purpose, and a new one will follow.
    pub fn is_planned(&self) -> bool {
        matches!(self, Self::OtherListener | Self::NewFamily)
    }

    pub fn is_rival(&self) -> bool {
        matches!(
            self,
            Self::OtherSpeaker(_) | Self::OtherConnection(_) | Self::OtherListener
        )
    }

    /// Returns true if this error is the likely cause of the vaguer error `later`. After a failed
    /// session, a router refuses our connections for a while, without repeating the reason.
    pub fn explains(&self, later: &Self) -> bool {
        let is_vague = |error: &Self| {
            matches!(
                error,
                Self::Refused
                    | Self::Closed(_)
                    | Self::Notified {
                        code: Code::REJECTED,
                        ..
                    }
            )
        };
        let is_cause = matches!(
            self,
            Self::PeerAsn { .. }
                | Self::MyAsn(_)
                | Self::SameId(_)
                | Self::Malformed(..)
                | Self::Notified { .. }
        );
        is_cause && !is_vague(self) && is_vague(later)
    }
}
