//! Encodes nftables rules as the kernel's expressions. This module does no I/O.

use std::net::{IpAddr, SocketAddr};

use super::field::{CONNECTION_MARK, Field, META_MARK};
use super::{Rule, Step};
use crate::kernel::netlink::Attributes;
use crate::kernel::octets;

const VERDICT_REGISTER: u32 = 0;
/// The number of the first 16-byte nftables register. The next two constants are the second and
/// third.
const REGISTER: u32 = 1;
const SECOND_REGISTER: u32 = 2;
const THIRD_REGISTER: u32 = 3;
/// The number of the first 4-byte register. These registers overlay the 16-byte ones, and are
/// needed to build a key from several fields.
const FIRST_WORD: u32 = 8;
const SNAT: u32 = 0;
const DNAT: u32 = 1;
/// A flag for a NAT expression. Without it, the kernel ignores a port range.
const PORTS_SPECIFIED: u32 = 1 << 1;
/// A flag for a NAT expression that makes the kernel pick a random source port.
const RANDOM_PORTS: u32 = 1 << 4;
/// The "update" operation of the `dynset` expression. It adds an element to a set. If the element
/// already exists, its timeout is reset.
const UPDATE: u32 = 1;
/// The types of answer that the expression `reject` can send.
const ICMP_UNREACHABLE: u32 = 0;
const TCP_RESET: u32 = 1;
/// The codes for "administratively prohibited" in ICMP and ICMPv6.
const PROHIBITED: [u8; 2] = [13, 1];
/// The codes for "port unreachable" in ICMP and ICMPv6.
const PORT_UNREACHABLE: [u8; 2] = [3, 4];
const DROP: i32 = 0;
const ACCEPT: i32 = 1;
const JUMP: i32 = -3;
const GOTO: i32 = -4;
const RETURN: i32 = -5;

/// An nftables expression: its name in the kernel, and its netlink attributes.
pub(super) type Expression = (&'static str, Attributes);

impl Rule {
    pub(super) fn encode(&self) -> Attributes {
        let expressions = self.steps.iter().flat_map(Step::expressions);
        expressions.fold(Attributes::new(), |list, (name, data)| {
            list.nested(1, Attributes::new().text(1, name).nested(2, data))
        })
    }
}

impl Step {
    /// Returns the kernel's names for the expressions that make up this step.
    pub(super) fn expression_names(&self) -> impl Iterator<Item = &'static str> {
        self.expressions().into_iter().map(|(name, _)| name)
    }

    fn expressions(&self) -> Vec<Expression> {
        let start = |register| Attributes::new().number(1, register);
        match self {
            Self::Compare {
                field,
                mask,
                is_equal,
                value,
            } => {
                let masked = mask.iter().map(|mask| bitwise(mask, &vec![0; mask.len()]));
                let operator = start(REGISTER).number(2, u32::from(!is_equal));
                let compare = ("cmp", operator.nested(3, data(value)));
                let load = std::iter::once(field.load(REGISTER));
                load.chain(masked).chain([compare]).collect()
            }
            Self::Lookup {
                fields,
                set,
                is_member,
            } => with_key(
                fields,
                ("lookup", lookup(set).number(5, u32::from(!is_member))),
            ),
            Self::Between(field, first, last) => {
                let range = start(REGISTER).number(2, 0).nested(3, data(first));
                vec![field.load(REGISTER), ("range", range.nested(4, data(last)))]
            }
            Self::HasRoute => has_route(),
            Self::Dispatch(field, map) => dispatch(&[*field], map),
            Self::DispatchBy(fields, map) => dispatch(fields, map),
            Self::RecordDestination {
                fields,
                map,
                is_ipv6,
                timeout_ms,
            } => record_destination(fields, map, *is_ipv6, *timeout_ms),
            Self::Record(fields, set) => with_key(fields, record(set)),
            Self::Count => vec![("counter", Attributes::new())],
            Self::AddMark(bits) => change_mark(!bits, *bits),
            Self::RemoveMark(bits) => change_mark(!bits, 0),
            Self::ClearMark => change_mark(0, 0),
            Self::AddConnectionMark(bits) => vec![
                Field::ConnectionMark.load(REGISTER),
                bitwise(&(!bits).to_ne_bytes(), &bits.to_ne_bytes()),
                (
                    "ct",
                    Attributes::new()
                        .number(2, CONNECTION_MARK)
                        .number(4, REGISTER),
                ),
            ],
            &Self::KeepDestination { is_ipv6 } => vec![
                Field::Destination { is_ipv6 }.load(REGISTER),
                ("nat", nat_to_register(DNAT, is_ipv6)),
            ],
            &Self::KeepSource { is_ipv6 } => vec![
                Field::Source { is_ipv6 }.load(REGISTER),
                ("nat", nat_to_register(SNAT, is_ipv6)),
            ],
            Self::NoTrack => vec![("notrack", Attributes::new())],
            Self::Masquerade => vec![("masq", Attributes::new())],
            Self::MasqueradePorts(first, last) => masquerade_ports(*first, *last, 0),
            Self::MasqueradeRandomly => vec![("masq", Attributes::new().number(1, RANDOM_PORTS))],
            &Self::MasqueradeRandomlyIn(first, last) => masquerade_ports(first, last, RANDOM_PORTS),
            Self::Dnat(to) => dnat(*to),
            Self::DnatByMap {
                fields,
                map,
                is_ipv6,
            } => dnat_by_map(fields, map, *is_ipv6),
            &Self::Snat(address, first, last) => snat(address, first, last),
            Self::Jump(chain) => vec![verdict(code(JUMP).text(2, chain))],
            Self::Goto(chain) => vec![verdict(code(GOTO).text(2, chain))],
            Self::Return => vec![verdict(code(RETURN))],
            Self::Accept => vec![verdict(code(ACCEPT))],
            Self::Drop => vec![verdict(code(DROP))],
            Self::Reset => vec![("reject", Attributes::new().number(1, TCP_RESET))],
            &Self::Prohibit { is_ipv6 } => reject(PROHIBITED[usize::from(is_ipv6)]),
            &Self::Refuse { is_ipv6 } => reject(PORT_UNREACHABLE[usize::from(is_ipv6)]),
        }
    }
}

/// Returns a list of expressions that first loads `fields` into consecutive registers, and then
/// runs the expression `user`. `user` reads those registers as one key.
fn with_key(fields: &[Field], user: Expression) -> Vec<Expression> {
    let loads = fields.iter().scan(FIRST_WORD, |next, field| {
        let register = std::mem::replace(next, *next + field.words());
        Some(field.load(register))
    });
    loads.chain([user]).collect()
}

fn change_mark(kept: u32, added: u32) -> Vec<Expression> {
    let store = Attributes::new().number(2, META_MARK).number(3, REGISTER);
    vec![
        Field::Mark.load(REGISTER),
        bitwise(&kept.to_ne_bytes(), &added.to_ne_bytes()),
        ("meta", store),
    ]
}

fn lookup(set: &str) -> Attributes {
    Attributes::new().text(1, set).number(2, REGISTER)
}

fn dispatch(fields: &[Field], map: &str) -> Vec<Expression> {
    with_key(fields, ("lookup", lookup(map).number(3, VERDICT_REGISTER)))
}

fn reject(icmp_code: u8) -> Vec<Expression> {
    let answer = Attributes::new().number(1, ICMP_UNREACHABLE);
    vec![("reject", answer.bytes(2, &[icmp_code]))]
}

fn dnat_by_map(fields: &[Field], map: &str, is_ipv6: bool) -> Vec<Expression> {
    let port_register = FIRST_WORD + Field::Destination { is_ipv6 }.words();
    let nat = nat_to_register(DNAT, is_ipv6).number(5, port_register);
    let mut expressions = with_key(fields, ("lookup", lookup(map).number(3, REGISTER)));
    expressions.push(("nat", nat));
    expressions
}

/// Builds the expressions that store the packet's destination address and port in `map`, under a
/// key made of `fields`. The key is loaded into the first registers, and the value into the next
/// ones.
fn record_destination(
    fields: &[Field],
    map: &str,
    is_ipv6: bool,
    timeout_ms: u64,
) -> Vec<Expression> {
    let key_words: u32 = fields.iter().map(|field| field.words()).sum();
    let update = Attributes::new()
        .text(1, map)
        .number(3, UPDATE)
        .number(4, REGISTER)
        .number(5, FIRST_WORD + key_words)
        .bytes(6, &timeout_ms.to_be_bytes());
    let value = [Field::Destination { is_ipv6 }, Field::DestinationPort];
    with_key(&[fields, &value].concat(), ("dynset", update))
}

/// Builds the expression that records a packet in `set`.
fn record(set: &str) -> Expression {
    let update = Attributes::new()
        .text(1, set)
        .number(3, UPDATE)
        .number(4, REGISTER);
    let counter = Attributes::new()
        .text(1, "counter")
        .nested(2, Attributes::new());
    ("dynset", update.nested(7, counter))
}

/// Builds the match `meta rtclassid >= 0`, which tests whether a packet has a route. The comparison
/// itself is always true. But if the packet has no route, reading the route's class fails, and the
/// rule does not match.
fn has_route() -> Vec<Expression> {
    let start = || Attributes::new().number(1, REGISTER);
    let at_least = start().number(2, 5).nested(3, data(&[0; 4]));
    vec![("meta", start().number(2, 13)), ("cmp", at_least)]
}

fn nat_to_register(kind: u32, is_ipv6: bool) -> Attributes {
    Attributes::new()
        .number(1, kind)
        .number(2, if is_ipv6 { 10 } else { 2 })
        .number(3, REGISTER)
}

fn dnat(to: SocketAddr) -> Vec<Expression> {
    let nat = nat_to_register(DNAT, to.is_ipv6()).number(5, SECOND_REGISTER);
    vec![
        immediate(REGISTER, data(&octets(to.ip()))),
        immediate(SECOND_REGISTER, data(&to.port().to_be_bytes())),
        ("nat", nat),
    ]
}

fn snat(address: IpAddr, first: u16, last: u16) -> Vec<Expression> {
    let nat = nat_to_register(SNAT, address.is_ipv6())
        .number(5, SECOND_REGISTER)
        .number(6, THIRD_REGISTER)
        .number(7, PORTS_SPECIFIED);
    vec![
        immediate(REGISTER, data(&octets(address))),
        immediate(SECOND_REGISTER, data(&first.to_be_bytes())),
        immediate(THIRD_REGISTER, data(&last.to_be_bytes())),
        ("nat", nat),
    ]
}

fn masquerade_ports(first: u16, last: u16, flags: u32) -> Vec<Expression> {
    let masq = Attributes::new().number(1, PORTS_SPECIFIED | flags);
    vec![
        immediate(REGISTER, data(&first.to_be_bytes())),
        immediate(SECOND_REGISTER, data(&last.to_be_bytes())),
        ("masq", masq.number(2, REGISTER).number(3, SECOND_REGISTER)),
    ]
}

/// Builds the expression `register = (register & mask) ^ xor`.
fn bitwise(mask: &[u8], xor: &[u8]) -> Expression {
    let attributes = Attributes::new()
        .number(1, REGISTER)
        .number(2, REGISTER)
        .number(3, mask.len() as u32);
    (
        "bitwise",
        attributes.nested(4, data(mask)).nested(5, data(xor)),
    )
}

fn immediate(register: u32, data: Attributes) -> Expression {
    (
        "immediate",
        Attributes::new().number(1, register).nested(2, data),
    )
}

pub(super) fn data(value: &[u8]) -> Attributes {
    Attributes::new().bytes(1, value)
}

/// Encodes a jump to `chain`, as the value of an element in a verdict map.
pub(super) fn jump(chain: &str) -> Attributes {
    Attributes::new().nested(2, code(JUMP).text(2, chain))
}

/// Encodes a jump to `chain` that does not return, as the value of an element in a verdict map.
pub(super) fn goto(chain: &str) -> Attributes {
    Attributes::new().nested(2, code(GOTO).text(2, chain))
}

fn code(verdict: i32) -> Attributes {
    Attributes::new().number(1, verdict.cast_unsigned())
}

fn verdict(verdict: Attributes) -> Expression {
    immediate(VERDICT_REGISTER, Attributes::new().nested(2, verdict))
}
