//! Prints a rule by following its expressions through the registers.

use std::collections::BTreeMap;

use super::{flags, name, number, text, value, verdict};
use crate::kernel::netlink::{attributes, find};

const META: &str = "1=ethertype 3=mark 4=iif 6=iifname 7=oifname 8=iiftype 13=rtclassid 15=nfproto 16=l4proto 21=iifgroup";
const CT: &str = "0=state 1=direction 2=status 3=mark 20=original-daddr 22=original-ip6-daddr";

/// What is loaded and not used yet, with its length in bytes, by its first 32-bit word.
#[derive(Default)]
struct Registers(BTreeMap<u32, (String, u32)>);

pub fn print(rule: &[u8]) -> String {
    let (mut registers, mut steps) = (Registers::default(), Vec::new());
    for (_, expression) in attributes(find(rule, &[4]).expect("expressions")) {
        let (kind, data) = (text(expression, 1), find(expression, &[2]).expect("data"));
        if kind == "bitwise" {
            registers.mask(data);
        } else if let Some(loaded) = load(kind, data) {
            registers.put(number(data, 1), loaded);
        } else {
            steps.push(registers.step(kind, data));
            assert!(registers.0.is_empty(), "{steps:?} leaves a load unused");
        }
    }
    if let Some([0, _, comment @ .., 0]) = find(rule, &[7]) {
        steps.push(format!("comment {:?}", String::from_utf8_lossy(comment)));
    }
    steps.join("  ")
}

fn load(kind: &str, data: &[u8]) -> Option<(String, u32)> {
    let [register, first, second, length] = [1, 2, 3, 4].map(|kind| number(data, kind));
    let field = match kind {
        _ if register == 0 => return None,
        "payload" => return Some((payload(first, second, length).into(), length)),
        "meta" => name(META, first).into(),
        "ct" => format!("ct {}", name(CT, first)),
        "fib" => format!(
            "fib {} {}",
            flags("1=saddr 2=daddr 4=mark 8=iif", second),
            name("1=oif 2=oifname 3=type", first)
        ),
        "immediate" => match constant(data, 2) {
            port @ [_, _] => value("port", port),
            address => value("addr", address),
        },
        _ => return None,
    };
    let length = if field.ends_with("name") { 16 } else { 4 };
    Some((field, length))
}

fn payload(header: u32, offset: u32, length: u32) -> &'static str {
    match (header, offset, length) {
        (0, 6, 6) => "ether saddr",
        (0, 12, 2) => "ether type",
        (1, 7, 1) => "ip6 hoplimit",
        (1, 8, 16) => "ip6 saddr",
        (1, 12, 4) => "ip saddr",
        (1, 14, 4) => "arp saddr",
        (1, 16, 4) => "ip daddr",
        (1, 24, 16) => "ip6 daddr",
        (2, 0, 1) => "icmp type",
        (2, 0, 2) => "sport",
        (2, 2, 2) => "dport",
        (2, 8, 16) => "icmpv6 taddr",
        (2, 12, 3) => "vni",
        other => panic!("add the field at {other:?} to this printer"),
    }
}

fn constant(data: &[u8], kind: u16) -> &[u8] {
    find(data, &[kind, 1]).expect("a value")
}

/// The constant, in the notation of the operand's field.
fn beside(operand: &str, data: &[u8], kind: u16) -> String {
    value(
        operand.split(" & ").next().unwrap_or(operand),
        constant(data, kind),
    )
}

/// Registers 1 to 4 have four words each. From 8 on, the same memory is numbered by words.
fn word(register: u32) -> u32 {
    register.checked_sub(8).unwrap_or(4 * (register - 1))
}

impl Registers {
    fn put(&mut self, register: u32, loaded: (String, u32)) {
        assert_eq!(self.0.insert(word(register), loaded), None);
    }

    /// The fields that follow each other from this register on.
    fn take(&mut self, register: u32) -> String {
        let (mut at, mut fields) = (word(register), Vec::new());
        while let Some((field, length)) = self.0.remove(&at) {
            fields.push(field);
            at += length.div_ceil(4);
        }
        fields.join(" . ")
    }

    fn mask(&mut self, data: &[u8]) {
        let field = self.take(number(data, 1));
        let mut masked = format!("{field} & {}", beside(&field, data, 4));
        if constant(data, 5).iter().any(|byte| *byte != 0) {
            masked += &format!(" ^ {}", beside(&field, data, 5));
        }
        self.put(number(data, 2), (masked, number(data, 3)));
    }

    fn step(&mut self, kind: &str, data: &[u8]) -> String {
        let mut take = |kind| self.take(number(data, kind));
        let named = |names, kind| name(names, number(data, kind));
        let set = text(data, 1);
        match kind {
            "cmp" | "range" => {
                let (field, operator) = (take(1), named("0=== 1=!= 5=>=", 2));
                let last = find(data, &[4]).map(|_| format!("-{}", beside(&field, data, 4)));
                format!(
                    "{field} {operator} {}{}",
                    beside(&field, data, 3),
                    last.unwrap_or_default()
                )
            }
            "lookup" if find(data, &[3]).is_some() => {
                format!("{} {} @{set}", take(2), named("0=vmap", 3))
            }
            "lookup" => format!("{} {} @{set}", take(2), named("0=in 1=not-in", 5)),
            "dynset" => {
                let each = text(find(data, &[7]).unwrap_or_default(), 1);
                format!(
                    "{} @{set} {{ {} {each} }}",
                    named("0=add 1=update", 3),
                    take(4)
                )
            }
            "meta" => format!("{} set {}", named(META, 2), take(3)),
            "ct" => format!("ct {} set {}", named(CT, 2), take(4)),
            "nat" => {
                let port = find(data, &[5]).map(|_| format!(" port {}", take(5)));
                let (kind, family) = (named("0=snat 1=dnat", 1), named("2=ip 10=ip6", 2));
                format!("{kind} {family} to {}{}", take(3), port.unwrap_or_default())
            }
            "immediate" => verdict(find(data, &[2, 2]).expect("a verdict")),
            _ if data.is_empty() => kind.into(),
            "masq" => format!(
                "masq to {}-{} flags {:#x}",
                take(2),
                take(3),
                number(data, 1)
            ),
            _ => panic!("add the expression {kind} to this printer"),
        }
    }
}
