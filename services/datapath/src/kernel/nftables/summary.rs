//! Which destinations another program's rule matches, and whether it sends them elsewhere. Pure.
//!
//! A condition that is not understood is left out, so a summary may match more packets than its rule, but never fewer.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::netlink::{attributes, find, find_text};

const DIVERTING_TARGETS: [&str; 4] = ["DNAT", "REDIRECT", "NETMAP", "TPROXY"];
/// RTN_LOCAL
const LOCAL: u32 = 2;
const TCP: u8 = 6;

mod original;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub network: Option<IpNet>,
    pub port: Option<u16>,
    /// It looks at the destination address or port in any way, also by a set, a range or a negation.
    pub tests_address: bool,
    pub tests_port: bool,
    pub excludes_tcp: bool,
    /// It matches only the host's own addresses, as the rules for host ports do.
    pub is_for_host: bool,
    pub diverts: bool,
    pub jump: Option<String>,
}

/// What the next comparison looks at.
#[derive(Clone, Copy)]
enum Loaded {
    Destination { is_ipv6: bool, bits: u32 },
    Port,
    Protocol,
    DestinationType,
}

impl Summary {
    /// Of a line of `iptables --list-rules`.
    pub fn of_line(line: &str) -> Self {
        let mut summary = Self::default();
        // Comments are in quotes.
        let words = Vec::from_iter(line.split('"').step_by(2).flat_map(str::split_whitespace));
        for words in words.windows(3) {
            summary.tests_address |= matches!(*words, [_, "-d" | "--dst-range", _])
                || words[0] == "--match-set" && words[2].contains("dst");
            summary.tests_port |= matches!(words[1], "--dport" | "--dports" | "--ports");
            match *words {
                ["!", ..] => {}
                [_, "-d", network] => summary.network = network.parse().ok(),
                [_, "-p", protocol] => summary.excludes_tcp = protocol != "tcp",
                [_, "--dport", port] => summary.port = port.parse().ok(),
                [_, "--dst-type", "LOCAL"] => summary.is_for_host = true,
                [_, "-j", target] if DIVERTING_TARGETS.contains(&target) => summary.diverts = true,
                [_, "-j" | "-g", chain] => summary.jump = Some(chain.to_owned()),
                _ => {}
            }
        }
        summary
    }

    pub(super) fn of_expressions(expressions: &[u8]) -> Self {
        let (mut summary, mut loaded) = (Self::default(), None);
        for (_, expression) in attributes(expressions) {
            loaded = summary.read(expression, loaded);
            summary.tests_address |= matches!(loaded, Some(Loaded::Destination { .. }));
            summary.tests_port |= matches!(loaded, Some(Loaded::Port));
        }
        summary
    }

    /// Returns what is loaded afterwards.
    fn read(&mut self, expression: &[u8], loaded: Option<Loaded>) -> Option<Loaded> {
        let data = find(expression, &[2]).unwrap_or_default();
        let number = |kind| Some(u32::from_be_bytes(*find(data, &[kind])?.first_chunk()?));
        match (find_text(expression, &[1])?, loaded) {
            ("payload", _) => return payload(number(2)?, number(3)?, number(4)?),
            // NFT_META_L4PROTO
            ("meta", _) if number(2)? == 16 => return Some(Loaded::Protocol),
            // NFT_FIB_RESULT_ADDRTYPE, NFTA_FIB_F_DADDR
            ("fib", _) if number(2)? == 3 && number(3)? & 2 != 0 => {
                return Some(Loaded::DestinationType);
            }
            ("bitwise", Some(Loaded::Destination { is_ipv6, .. })) => {
                let bits = u128::from_be_bytes(padded(find(data, &[4, 1])?)).leading_ones();
                return Some(Loaded::Destination { is_ipv6, bits });
            }
            // NFT_CMP_EQ
            ("cmp", Some(loaded)) if number(2)? == 0 => self.compare(loaded, find(data, &[3, 1])?),
            ("match", _) if find_text(data, &[1])? == "addrtype" && number(2)? == 1 => {
                // struct xt_addrtype_info_v1: `dest`, and no flag that inverts it.
                let local = [&(1u16 << LOCAL).to_ne_bytes()[..], &[0; 4]].concat();
                self.is_for_host |= find(data, &[3])?.get(2..8)? == local;
            }
            ("match", _) => self.read_match(find_text(data, &[1])?, find(data, &[3])?)?,
            ("target", _) => self.diverts |= DIVERTING_TARGETS.contains(&find_text(data, &[1])?),
            ("nat" | "redir" | "tproxy", _) => self.diverts = true,
            ("immediate", _) => self.jump = find_text(data, &[2, 2, 2]).map(str::to_owned),
            _ => {}
        }
        None
    }

    /// An extension of iptables.
    fn read_match(&mut self, name: &str, info: &[u8]) -> Option<()> {
        match name {
            // struct xt_tcp: the range of destination ports, and the flag that inverts it.
            "tcp" => {
                let [first, last] = info
                    .get(4..)?
                    .as_chunks()
                    .0
                    .first_chunk()?
                    .map(u16::from_ne_bytes);
                self.tests_port |= [first, last] != [0, u16::MAX];
                if first == last && info.get(11)? & 2 == 0 {
                    self.port = Some(first);
                }
            }
            // XT_MULTIPORT_SOURCE
            "multiport" => self.tests_port |= *info.first()? != 0,
            // IPRANGE_DST
            "iprange" => self.tests_address |= info.get(64)? & 2 != 0,
            // struct xt_set_info: its dimensions, and from bit 1 on, which of them are sources.
            "set" => {
                self.tests_address |= (info.get(3)? >> 1).trailing_ones() < u32::from(*info.get(2)?)
            }
            _ => {}
        }
        Some(())
    }

    fn compare(&mut self, loaded: Loaded, value: &[u8]) {
        match loaded {
            Loaded::Destination { is_ipv6, bits } => {
                let address = match is_ipv6 {
                    true => IpAddr::from(padded::<16>(value)),
                    false => IpAddr::from(padded::<4>(value)),
                };
                self.network = IpNet::new(address, bits.min(8 * value.len() as u32) as u8).ok();
            }
            Loaded::Port => self.port = Some(u16::from_be_bytes(padded(value))),
            Loaded::Protocol => self.excludes_tcp = value != [TCP],
            Loaded::DestinationType => self.is_for_host |= value == LOCAL.to_ne_bytes(),
        }
    }
}

/// The bases are the network header and the transport header. `nft` loads only the whole bytes of a prefix if it can.
fn payload(base: u32, offset: u32, bytes: u32) -> Option<Loaded> {
    match (base, offset, bytes) {
        (1, 16, ..=4) | (1, 24, ..=16) => Some(Loaded::Destination {
            is_ipv6: offset == 24,
            bits: 8 * bytes,
        }),
        // IPv4 has it there.
        (1, 9, 1) => Some(Loaded::Protocol),
        (2, 2, 2) => Some(Loaded::Port),
        _ => None,
    }
}

fn padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))
}
