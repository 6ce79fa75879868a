//! Manages queueing disciplines (qdiscs), and the tc filters that run eBPF programs on an
//! interface.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};

use super::Kernel;
use super::bpf::Classifier;
use super::netlink::{self, Attributes, find, find_text};
use crate::model::error::{During, Error};

/// The priority of Berth's tc filters. It is the highest possible number, so all other filters run
/// first.
const PRIORITY: u16 = u16::MAX;
const CLSACT: &str = "clsact";
const NAME_PREFIX: &str = "berth_";
const HANDLE: u32 = 98;

// Constants from `linux/rtnetlink.h`, `linux/pkt_sched.h` and `linux/pkt_cls.h`.
const NEW_QDISC: u16 = 36;
const DELETE_QDISC: u16 = 37;
const GET_QDISC: u16 = 38;
const NEW_FILTER: u16 = 44;
const DELETE_FILTER: u16 = 45;
const GET_FILTER: u16 = 46;
const KIND: u16 = 1;
const OPTIONS: u16 = 2;
const BPF_DESCRIPTOR: u16 = 6;
const BPF_NAME: u16 = 7;
const BPF_FLAGS: u16 = 8;
const BPF_ID: u16 = 11;
const DIRECT_ACTION: u32 = 1;
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const ALL_PROTOCOLS: u16 = 3;
/// The combined size of the netlink header and `struct tcmsg`.
const HEADER_BYTES: usize = 36;

/// The side of an interface on which a tc filter runs. The values are the kernel's parent handles
/// for the `clsact` qdisc.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Side {
    Ingress = 0xffff_fff2,
    Egress = 0xffff_fff3,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];
}

#[derive(Clone, Debug)]
pub struct Qdisc {
    pub link: u32,
    pub kind: QdiscKind,
}

/// The kind of a qdisc. Two variants keep the kernel's name of the kind, for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QdiscKind {
    /// `clsact`, which only holds filters for both directions.
    Clsact,
    /// `ingress`, which only holds filters for incoming packets.
    Ingress,
    /// `noqueue` or `noop`, which never delay a packet.
    Queueless,
    /// `tbf` or `htb`, with which CNI plugins limit a pod's bandwidth.
    RateLimit(String),
    Other(String),
}

impl From<&str> for QdiscKind {
    fn from(name: &str) -> Self {
        match name {
            CLSACT => Self::Clsact,
            "ingress" => Self::Ingress,
            "noqueue" | "noop" => Self::Queueless,
            "tbf" | "htb" => Self::RateLimit(name.to_owned()),
            _ => Self::Other(name.to_owned()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Filter {
    pub priority: u16,
    /// The ID of the filter's eBPF program, or `None` if the filter is not Berth's.
    pub own_program: Option<u32>,
}

/// The fields of the kernel's `struct tcmsg`, which starts every tc message.
#[derive(Default)]
struct Header {
    link: u32,
    handle: u32,
    parent: u32,
    info: u32,
}

impl Header {
    fn qdisc(link: u32) -> Self {
        Self {
            link,
            handle: CLSACT_HANDLE,
            parent: CLSACT_PARENT,
            info: 0,
        }
    }

    fn filter(link: u32, side: Side, priority: u16) -> Self {
        Self {
            link,
            handle: HANDLE,
            parent: side as u32,
            info: u32::from(priority) << 16 | u32::from(ALL_PROTOCOLS.to_be()),
        }
    }

    fn all(link: u32, parent: u32) -> Self {
        Self {
            link,
            parent,
            ..Self::default()
        }
    }

    fn encode(&self, kind: u16, flags: u16, attributes: &Attributes) -> Vec<u8> {
        let words = [0, self.link, self.handle, self.parent, self.info].map(u32::to_ne_bytes);
        netlink::request(kind, flags, &[words.as_flattened(), &attributes.0].concat())
    }

    fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        let (header, attributes) = message.split_at_checked(HEADER_BYTES)?;
        let word = |at: usize| u32::from_ne_bytes(header.as_chunks().0[at]);
        let header = Self {
            link: word(5),
            handle: word(6),
            parent: word(7),
            info: word(8),
        };
        Some((header, attributes))
    }
}

impl Kernel {
    pub fn qdiscs(&mut self) -> Result<Vec<Qdisc>, Error> {
        let request = Header::all(0, 0).encode(GET_QDISC, NLM_F_DUMP, &Attributes::new());
        let listed = self.socket.exchange(&request, |message| {
            let (Header { link, .. }, attributes) = Header::decode(message)?;
            let kind = find_text(attributes, &[KIND])?.into();
            Some(Qdisc { link, kind })
        });
        listed.during("list the queueing disciplines")
    }

    pub fn filters(&mut self, link: u32, side: Side) -> Result<Vec<Filter>, Error> {
        let request =
            Header::all(link, side as u32).encode(GET_FILTER, NLM_F_DUMP, &Attributes::new());
        let listed = self.socket.exchange(&request, |message| {
            // Skip entries without a handle. The kernel lists one such extra entry for each
            // priority.
            let (header, attributes) =
                Header::decode(message).filter(|(header, _)| header.handle != 0)?;
            let is_own = find_text(attributes, &[KIND]) == Some("bpf")
                && find_text(attributes, &[OPTIONS, BPF_NAME])
                    .is_some_and(|name| name.starts_with(NAME_PREFIX));
            let id = find(attributes, &[OPTIONS, BPF_ID]).and_then(|id| id.first_chunk());
            Some(Filter {
                priority: (header.info >> 16) as u16,
                own_program: id.filter(|_| is_own).map(|id| u32::from_ne_bytes(*id)),
            })
        });
        listed.during("list an interface's tc filters")
    }

    pub fn add_clsact(&mut self, link: u32) -> Result<(), Error> {
        let kind = Attributes::new().text(KIND, CLSACT);
        let added = self.change(
            &Header::qdisc(link),
            NEW_QDISC,
            NLM_F_CREATE | NLM_F_EXCL,
            &kind,
        );
        added.during(
            "add the qdisc clsact (needs the kernel module sch_ingress, CONFIG_NET_SCH_INGRESS)",
        )
    }

    pub fn delete_clsact(&mut self, link: u32) -> Result<(), Error> {
        let kind = Attributes::new().text(KIND, CLSACT);
        let deleted = self.change(&Header::qdisc(link), DELETE_QDISC, 0, &kind);
        deleted.during("delete the qdisc clsact")
    }

    /// Adds Berth's tc filter to an interface, or atomically replaces the program of the existing
    /// one.
    pub fn set_filter(&mut self, link: u32, side: Side, program: Classifier) -> Result<(), Error> {
        let options = Attributes::new()
            .bytes(BPF_DESCRIPTOR, &program.descriptor.to_ne_bytes())
            .text(BPF_NAME, &format!("{NAME_PREFIX}{}", program.name))
            .bytes(BPF_FLAGS, &DIRECT_ACTION.to_ne_bytes());
        let attributes = Attributes::new().text(KIND, "bpf").nested(OPTIONS, options);
        let set = self.change(
            &Header::filter(link, side, PRIORITY),
            NEW_FILTER,
            NLM_F_CREATE,
            &attributes,
        );
        set.during("add a tc filter (needs the kernel module cls_bpf, CONFIG_NET_CLS_BPF)")
    }

    pub fn delete_filter(&mut self, link: u32, side: Side, priority: u16) -> Result<(), Error> {
        let kind = Attributes::new().text(KIND, "bpf");
        let deleted = self.change(
            &Header::filter(link, side, priority),
            DELETE_FILTER,
            0,
            &kind,
        );
        deleted.during("delete a tc filter")
    }

    /// Deletes all tc filters with the given priority. This is used to remove another program's
    /// filters.
    pub fn delete_filters_at(&mut self, link: u32, side: Side, priority: u16) -> Result<(), Error> {
        let header = Header {
            info: u32::from(priority) << 16,
            ..Header::all(link, side as u32)
        };
        let deleted = self.change(&header, DELETE_FILTER, 0, &Attributes::new());
        deleted.during("delete a tc filter")
    }

    fn change(
        &mut self,
        header: &Header,
        kind: u16,
        flags: u16,
        attributes: &Attributes,
    ) -> io::Result<()> {
        let request = header.encode(kind, flags | NLM_F_ACK, attributes);
        self.socket.exchange(&request, |_| None::<()>).map(drop)
    }
}
