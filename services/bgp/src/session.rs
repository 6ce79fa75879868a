//! The state machine of one BGP session, from its OPEN until its first error. It does no I/O. The
//! caller passes in the received bytes and the current time.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;

use crate::codec::{Decoder, Encoder, Message, Open, Path};
use crate::config::{Attributes, Family, Peer, Routes};
use crate::error::{Code, Error};
use crate::status::{Progress, State};

/// How long to wait for the router's OPEN, in seconds. RFC 4271 suggests four minutes, but a silent
/// peer should be reported sooner.
const OPEN_WITHIN_S: u16 = 10;
/// How long a session must stay up to count as stable, which resets the reconnect backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// How long the router may leave our output unread before the session is closed. This is the send
/// hold time of RFC 9687.
const READ_WITHIN: Duration = Duration::from_secs(480);

/// The routes and attributes that one session should announce to its router.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Export {
    pub routes: Arc<Routes>,
    /// True if these are the last routes to send before the speaker stops.
    pub is_final: bool,
    pub attributes: Attributes,
    /// The candidate next hops. The first one of each IP family is used.
    pub next_hops: Vec<IpAddr>,
    /// The address families whose routes other peers also receive. It is not an error if this
    /// router does not support them.
    pub optional: BTreeSet<Family>,
    /// The address families to offer in the OPEN. A running session cannot add one.
    pub families: BTreeSet<Family>,
}

pub struct Session {
    peer: Peer,
    router_id: Ipv4Addr,
    state: State,
    offered: BTreeSet<Family>,
    /// The router's OPEN message, restricted to the address families that we offered.
    remote: Option<Open>,
    /// The session's hold time. Zero disables both the hold timer and keepalives.
    hold_time: Duration,
    decoder: Decoder,
    output: Encoder,
    opened_at: Instant,
    received_at: Instant,
    /// The time at which the socket last accepted bytes. It is also reset when new output is queued
    /// after the buffer was empty.
    sent_at: Instant,
    export: Export,
    /// The routes that the router has been sent (Adj-RIB-Out), by address family. A family has no
    /// entry until its End-of-RIB has been queued.
    announced: BTreeMap<Family, Routes>,
    /// The address families whose routes must all be sent again.
    refresh: BTreeSet<Family>,
    has_changes: bool,
    /// The reason why some routes cannot be announced on this session, if any.
    unannounced_reason: Option<Error>,
}

impl Export {
    fn next_hop(&self, family: Family) -> Option<IpAddr> {
        self.next_hops
            .iter()
            .copied()
            .find(|hop| Family::of(*hop) == family)
    }

    /// Derives a BGP router ID. This is the IPv4 next hop if there is one, and otherwise a hash of
    /// the IPv6 next hop. The hash is made to look like a unicast address, because some routers
    /// require that.
    fn router_id(&self) -> Ipv4Addr {
        let octets = match self.next_hop(Family::Ipv4).or(self.next_hop(Family::Ipv6)) {
            Some(IpAddr::V4(address)) => return address,
            Some(IpAddr::V6(address)) => address.octets(),
            None => [0; 16],
        };
        let fnv = |hash: u32, octet: u8| (hash ^ u32::from(octet)).wrapping_mul(0x0100_0193);
        let [a, b, c, d] = octets.into_iter().fold(0x811c_9dc5, fnv).to_be_bytes();
        Ipv4Addr::new(1 + a % 126, b, c, d)
    }
}

impl Session {
    /// Starts a session on a new connection, and queues our OPEN. `has_restarted` sets graceful
    /// restart's restart state (R) bit.
    pub fn open(
        peer: &Peer,
        export: Export,
        has_restarted: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        let open = Open {
            asn: peer.my_asn,
            hold_time_s: peer.hold_time_s,
            router_id: peer.router_id.unwrap_or_else(|| export.router_id()),
            families: export.families.clone(),
            has_four_byte_asn: true,
            graceful_restart: peer.graceful_restart,
        };
        let mut output = Encoder::default();
        output.open(&open, has_restarted)?;
        Ok(Self {
            peer: peer.clone(),
            router_id: open.router_id,
            state: State::OpenSent,
            offered: open.families,
            remote: None,
            hold_time: seconds(peer.hold_time_s.clamp(3, OPEN_WITHIN_S)),
            decoder: Decoder::default(),
            output,
            opened_at: now,
            received_at: now,
            sent_at: now,
            export,
            announced: BTreeMap::new(),
            refresh: BTreeSet::new(),
            has_changes: true,
            unannounced_reason: None,
        })
    }

    pub fn set_export(&mut self, export: Export) {
        if export.attributes != self.export.attributes || export.next_hops != self.export.next_hops
        {
            self.refresh.extend(Family::ALL);
        }
        self.has_changes |= export != self.export;
        self.export = export;
    }

    pub fn receive(&mut self, mut bytes: &[u8], now: Instant) -> Result<(), Error> {
        while let Some(message) = self.decoder.decode(&mut bytes)? {
            self.received_at = now;
            match (self.state, message) {
                (_, Message::Notification(Code::BAD_AS, _)) => {
                    return Err(Error::MyAsn(self.peer.my_asn));
                }
                (_, Message::Notification(code, text)) => {
                    return Err(Error::Notified { code, text });
                }
                (State::OpenSent, Message::Open(open)) => self.accept(open)?,
                (State::OpenConfirm, Message::Keepalive) => self.state = State::Established,
                (State::Established, Message::Keepalive | Message::Update) => {}
                (State::Established, Message::RouteRefresh(family)) => {
                    self.refresh.extend(family);
                    self.has_changes = true;
                }
                _ => return Err(Error::Malformed(Code::UNEXPECTED, "out of order")),
            }
        }
        Ok(())
    }

    fn accept(&mut self, mut open: Open) -> Result<(), Error> {
        let expected = self.peer.peer_asn;
        let found = open.asn;
        if found != expected {
            return Err(Error::PeerAsn { expected, found });
        }
        if matches!(open.hold_time_s, 1 | 2) {
            return Err(Error::Malformed(
                Code::BAD_HOLD_TIME,
                "a hold time under 3 s",
            ));
        }
        if open.router_id.is_unspecified() {
            return Err(Error::Malformed(Code::BAD_ID, "no router ID"));
        }
        if self.peer.is_internal() && open.router_id == self.router_id {
            return Err(Error::SameId(self.router_id));
        }
        open.families.retain(|family| self.offered.contains(family));
        self.hold_time = seconds(open.hold_time_s.min(self.peer.hold_time_s));
        self.state = State::OpenConfirm;
        self.remote = Some(open);
        self.output.keepalive();
        Ok(())
    }

    /// Checks the timers, and queues any updates or keepalive that are due. Nothing is queued while
    /// earlier output is unsent, so a router that stops reading cannot make the buffer grow.
    pub fn poll(&mut self, now: Instant) -> Result<(), Error> {
        if self.expires_at().is_some_and(|at| at <= now) {
            return Err(match self.state {
                State::OpenSent => Error::NoOpen,
                _ => Error::Silent(self.hold_time.as_secs()),
            });
        }
        let is_due = self.sends_at().is_some_and(|at| at <= now);
        if !self.output().is_empty() {
            return if is_due {
                Err(Error::NotReading)
            } else {
                Ok(())
            };
        }
        if self.state == State::Established && take(&mut self.has_changes) {
            self.unannounced_reason = None;
            Family::ALL
                .into_iter()
                .try_for_each(|family| self.update(family))?;
        }
        if is_due && self.output().is_empty() {
            self.output.keepalive();
        }
        if !self.output().is_empty() {
            self.sent_at = now;
        }
        Ok(())
    }

    /// Returns the time at which `poll` must next be called, even if no data arrives.
    pub fn deadline(&self) -> Option<Instant> {
        self.expires_at().into_iter().chain(self.sends_at()).min()
    }

    fn expires_at(&self) -> Option<Instant> {
        (!self.hold_time.is_zero()).then(|| self.received_at + self.hold_time)
    }

    fn sends_at(&self) -> Option<Instant> {
        if !self.output().is_empty() {
            return Some(self.sent_at + READ_WITHIN);
        }
        let interval = self
            .peer
            .keepalive_time_s
            .map_or(Duration::MAX, seconds)
            .min(self.hold_time / 3);
        (self.state != State::OpenSent && !interval.is_zero()).then(|| self.sent_at + interval)
    }

    /// Queues the UPDATEs that bring the router's routes for one family up to date. Announcements
    /// are sent before withdrawals, because a new prefix may replace an old one.
    fn update(&mut self, family: Family) -> Result<(), Error> {
        let wanted = self.routes_to_announce(family);
        let Some(remote) = self
            .remote
            .as_ref()
            .filter(|open| open.families.contains(&family))
        else {
            return Ok(());
        };
        let before = self.announced.remove(&family);
        let is_refresh = self.refresh.remove(&family);
        let mut by_med = BTreeMap::<u32, Vec<IpNet>>::new();
        for (prefix, med) in &wanted {
            if is_refresh || before.as_ref().and_then(|routes| routes.get(prefix)) != Some(med) {
                by_med.entry(*med).or_default().push(*prefix);
            }
        }
        if let Some(next_hop) = self.export.next_hop(family) {
            let attributes = &self.export.attributes;
            let is_internal = self.peer.is_internal();
            for (med, prefixes) in by_med {
                let path = Path {
                    next_hop,
                    med,
                    asn: (!is_internal).then_some(self.peer.my_asn),
                    has_four_byte_asn: remote.has_four_byte_asn,
                    local_pref: is_internal.then_some(attributes.local_pref),
                    communities: &attributes.communities,
                };
                self.output.announce(&path, &prefixes)?;
            }
        }
        match before {
            Some(before) => {
                let gone = before
                    .into_keys()
                    .filter(|prefix| !wanted.contains_key(prefix));
                self.output.withdraw(family, &Vec::from_iter(gone))?;
            }
            None => self.output.end_of_rib(family)?,
        }
        self.announced.insert(family, wanted);
        Ok(())
    }

    /// Returns the routes to announce in this address family. If the session cannot carry that
    /// family, returns no routes and records the reason in `gap`.
    fn routes_to_announce(&mut self, family: Family) -> Routes {
        let mut routes = Routes::clone(&self.export.routes);
        routes.retain(|prefix, _| {
            Family::of(prefix.addr()) == family && self.export.attributes.carries(*prefix)
        });
        let is_accepted = self
            .remote
            .iter()
            .any(|open| open.families.contains(&family));
        let gap = match (is_accepted, self.export.next_hop(family)) {
            (true, Some(_)) => return routes,
            (true, None) => Error::NoNextHop(family),
            (false, _) => Error::NoFamily(family),
        };
        if !routes.is_empty() && !self.export.optional.contains(&family) {
            self.unannounced_reason = Some(gap);
        }
        Routes::new()
    }

    pub fn output(&self) -> &[u8] {
        &self.output.0
    }

    /// Records that this many bytes of the output were written to the socket.
    pub fn sent(&mut self, bytes: usize, now: Instant) {
        self.output.0.drain(..bytes);
        self.sent_at = now;
    }

    /// Returns true if the session is established and all routes have been sent to the router.
    pub fn is_synced(&self) -> bool {
        self.state == State::Established && !self.has_changes && self.output().is_empty()
    }

    /// Returns true if the speaker is stopping, and the final routes have been sent or cannot be
    /// sent.
    pub fn is_finished(&self) -> bool {
        self.export.is_final && (self.state != State::Established || self.is_synced())
    }

    /// Ends the session with a NOTIFICATION, and returns the last bytes to send. The router then
    /// drops our routes, even with graceful restart.
    pub fn close(mut self, code: Code) -> Vec<u8> {
        self.output.notification(code);
        self.output.0
    }

    /// Returns true if the session is established, and the router has kept it alive for at least
    /// `STABLE_AFTER`.
    pub fn is_stable(&self, now: Instant) -> bool {
        let alive_at = if self.hold_time.is_zero() {
            now
        } else {
            self.received_at
        };
        self.state == State::Established && alive_at >= self.opened_at + STABLE_AFTER
    }

    /// Returns the session's current status. It is reported as established only once its first
    /// routes have been queued.
    pub fn progress(&self) -> Progress {
        let is_starting = self.has_changes && self.announced.is_empty();
        Progress {
            state: match self.state {
                State::Established if is_starting => State::OpenConfirm,
                state => state,
            },
            routes: self.announced.values().map(Routes::len).sum(),
            graceful_restart: self.peer.graceful_restart
                && self.remote.iter().any(|open| open.graceful_restart),
            error: self.unannounced_reason.clone(),
        }
    }
}

fn seconds(count: u16) -> Duration {
    Duration::from_secs(count.into())
}
