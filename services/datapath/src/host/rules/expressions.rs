//! Converts the expressions of an nftables rule into the common rule model. The numeric constants
//! come from `linux/netfilter/nf_tables.h`. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::Lookups;
use super::extensions::Extension;
use super::model::{Effect, Field, Rule, Step, Verdict};
use super::registers::Loaded;
use super::values::{Values, padded, starting_with};
use crate::kernel::netlink::{find, find_number, find_text};
use crate::kernel::nftables::{ListedElement, ListedRule, TableId};

const VERDICT_REGISTER: u32 = 0;
const META_MARK: u32 = 3;
/// The meta keys that test a packet's IP family: `NFT_META_PROTOCOL` and `NFT_META_NFPROTO`.
const META_FAMILY: [u32; 2] = [1, 15];
/// The name of the effect that a rule has if it overwrites the source address directly (stateless
/// NAT).
pub const SET_SOURCE: &str = "set the source address";

/// Converts one nftables rule into the common model. A rule with a verdict map results in an
/// additional rule for each verdict.
pub fn translate(
    rule: &ListedRule,
    table: &TableId,
    is_ipv6: bool,
    lookups: &mut dyn Lookups,
) -> Vec<Rule> {
    let mut own = Translation {
        table,
        is_ipv6,
        lookups,
        registers: BTreeMap::new(),
        steps: Vec::new(),
        rules: Vec::new(),
    };
    let mut tests_family = false;
    for expression in rule.expressions() {
        let name = find_text(expression, &[1]).unwrap_or_default();
        let key = find_number(expression, &[2, 2]).unwrap_or_default();
        tests_family =
            name == "meta" && META_FAMILY.contains(&key) || name == "cmp" && tests_family;
        if own
            .read(name, find(expression, &[2]).unwrap_or_default())
            .is_none()
        {
            own.registers.clear();
            own.steps.extend([Step::unknown(name), Step::PerPacket]);
        }
        // Stop if the rule applies only to the other IP family, because its remaining expressions
        // would be misinterpreted.
        if tests_family && own.steps.last() == Some(&Step::Constant(false)) {
            break;
        }
    }
    own.rules.insert(0, own.steps);
    own.rules
}

struct Translation<'a> {
    table: &'a TableId,
    is_ipv6: bool,
    lookups: &'a mut dyn Lookups,
    /// The known contents of the nftables registers, keyed by byte offset. Registers that are not
    /// listed have unknown contents.
    registers: BTreeMap<usize, Loaded>,
    steps: Rule,
    rules: Vec<Rule>,
}

impl Translation<'_> {
    /// Converts one nftables expression. Returns `None` if the expression is not supported.
    fn read(&mut self, name: &str, data: &[u8]) -> Option<()> {
        let number = |kind| find_number(data, &[kind]);
        let value = |kind| find(data, &[kind, 1]);
        match name {
            "counter" | "last" | "flow_offload" => {}
            "payload" if number(1).is_none() => {
                let source = if self.is_ipv6 { 8..24 } else { 12..16 };
                let is_source = number(2)? == 1 && source.contains(&number(3)?);
                self.steps.push(Step::unknown(if is_source {
                    SET_SOURCE
                } else {
                    "set a header field"
                }));
            }
            "payload" => self.store(
                number(1)?,
                Loaded::payload(number(2)?, number(3)?, number(4)?, self.is_ipv6),
            ),
            "meta" if number(1).is_none() && number(2)? == META_MARK => {
                let is_unchanged = self.loaded(number(3)?).is_some_and(|mark| mark.is_zero());
                self.steps
                    .extend((!is_unchanged).then_some(Step::Effect(Effect::Mark)));
            }
            "meta" => self.store(number(1)?, Loaded::meta(number(2)?, self.is_ipv6)),
            "ct" if number(1).is_some() => {
                let is_original = find(data, &[3]) == Some(&[0]);
                self.store(
                    number(1)?,
                    Loaded::conntrack(number(2)?, is_original, self.is_ipv6),
                );
            }
            "fib" => self.store(number(1)?, Loaded::fib(number(2)?, number(3)?)),
            "exthdr" if number(1).is_none() => self.steps.push(Step::unknown("tcp option set")),
            // Fast-path packets never have IPv6 extension headers, so a rule that reads such a
            // header cannot match. With the "present" flag, the expression only tests whether the
            // header exists. The next arm handles that case, and gives the result 0.
            "exthdr" if number(6)? == 0 && number(5)? == 0 => {
                self.steps.push(Step::Constant(false))
            }
            "exthdr" => self.store(
                number(1)?,
                (number(6)? == 0).then(|| Loaded::constant(&[0])),
            ),
            "numgen" | "osf" | "rt" | "xfrm" => self.store(number(1)?, None),
            "byteorder" | "hash" | "socket" | "tunnel" => self.store(number(2)?, None),
            "immediate" if number(1)? == VERDICT_REGISTER => self
                .steps
                .push(Step::Verdict(verdict(find(data, &[2, 2])?)?)),
            "immediate" => self.store(number(1)?, Some(Loaded::constant(value(2)?))),
            "bitwise" => {
                let masked = self.loaded(number(1)?).and_then(|loaded| {
                    Some(loaded.masked(padded(value(4)?, 0), padded(value(5)?, 0)))
                });
                self.store(number(2)?, masked);
            }
            "cmp" => {
                let equal = starting_with(value(3)?);
                // The comparison operators 0 to 5 are `==`, `!=`, `<`, `<=`, `>` and `>=`.
                let range = match number(2)? {
                    0 | 1 => equal,
                    2 | 5 => *equal.start()..=u128::MAX,
                    3 | 4 => 0..=*equal.end(),
                    _ => return None,
                };
                self.compare(number(1)?, range, matches!(number(2)?, 1 | 2 | 4));
            }
            "range" => self.compare(
                number(1)?,
                padded(value(3)?, 0)..=padded(value(4)?, 0xff),
                number(2)? != 0,
            ),
            "lookup" => self.look_up(data)?,
            "limit" | "quota" => self.steps.push(Step::PerPacket),
            "log" => self.steps.push(Step::Effect(Effect::Log)),
            "reject" => self.steps.push(Step::Verdict(Verdict::Drop)),
            // Object type 1 is a named counter, which has no effect. Types 2 and 4 are a named
            // quota and a named limit.
            "objref" if number(1) == Some(1) => {}
            "objref" if matches!(number(1), Some(2 | 4)) => self.steps.push(Step::PerPacket),
            "dynset" if !data.windows(9).any(|text| text == b"connlimit") => return None,
            "connlimit" | "ct" | "dynset" | "notrack" | "objref" | "synproxy" => self
                .steps
                .extend([Step::Effect(Effect::Track), Step::PerPacket]),
            "match" => self
                .steps
                .extend(extension(data, self.is_ipv6)?.as_match(self.lookups)),
            "target" => self.steps.push(extension(data, self.is_ipv6)?.as_target()),
            _ => return None,
        }
        Some(())
    }

    fn loaded(&self, register: u32) -> Option<Loaded> {
        self.registers.get(&offset(register)).cloned()
    }

    fn store(&mut self, register: u32, loaded: Option<Loaded>) {
        let start = offset(register);
        self.registers
            .retain(|at, earlier| at + earlier.bytes <= start);
        match loaded.filter(|loaded| (1..=16).contains(&loaded.bytes)) {
            Some(loaded) => drop(self.registers.insert(start, loaded)),
            // We do not know what this expression loads. The load may also fail for some packets,
            // which makes the rule not match. So treat it as a condition that varies from packet to
            // packet.
            None => self.steps.push(Step::PerPacket),
        }
    }

    fn compare(&mut self, register: u32, range: RangeInclusive<u128>, is_inverted: bool) {
        let step = self.loaded(register).map_or(Step::PerPacket, |loaded| {
            loaded.is_in(&Values::range(range), self.lookups)
        });
        self.steps.push(step.inverted_if(is_inverted));
    }

    fn look_up(&mut self, data: &[u8]) -> Option<()> {
        let key = find_number(data, &[2])?;
        let result = find_number(data, &[3]);
        let is_verdict_map = result == Some(VERDICT_REGISTER);
        if !self.lookups.reads_sets() {
            let parts = self.registers.range(offset(key)..);
            let fields = parts.filter_map(|(_, loaded)| loaded.field());
            // Do not count a verdict map that is keyed by port as a test of the port. It only
            // selects the chain whose rules then decide.
            let tested = fields.filter(|field| !is_verdict_map || *field != Field::DestinationPort);
            self.steps
                .extend(tested.map(Step::opaque_test).chain([Step::PerPacket]));
            if !is_verdict_map {
                return Some(());
            }
        }
        let elements = self.lookups.set(self.table, find_text(data, &[1])?)?;
        if is_verdict_map {
            let mut by_verdict = BTreeMap::<Verdict, Vec<ListedElement>>::new();
            for element in elements {
                by_verdict
                    .entry(verdict(&element.verdict)?)
                    .or_default()
                    .push(element);
            }
            for (verdict, elements) in by_verdict {
                let conditions = if self.lookups.reads_sets() {
                    self.is_among(key, &elements)
                } else {
                    Vec::new()
                };
                self.rules
                    .push([self.steps.clone(), conditions, vec![Step::Verdict(verdict)]].concat());
            }
            // A packet reaches the rest of the rule only if its verdict in the map is `continue`,
            // so make the rest conditional.
            self.steps.push(Step::PerFlow);
            return Some(());
        }
        let conditions = self.is_among(key, &elements);
        let is_inverted = find_number(data, &[5]).is_some_and(|flags| flags & 1 != 0);
        match &conditions[..] {
            [only] => self.steps.push(only.clone().inverted_if(is_inverted)),
            _ if is_inverted => self.steps.extend(
                conditions
                    .into_iter()
                    .filter(|step| matches!(step, Step::PerFlow | Step::PerPacket)),
            ),
            _ => self.steps.extend(conditions),
        }
        if let Some(result) = result {
            self.store(result, None);
        }
        Some(())
    }

    /// Converts a set lookup into conditions. The lookup tests whether the key in `register` is
    /// among `elements`.
    ///
    /// If the key is a concatenation of several fields, each field gets its own condition. A packet
    /// could satisfy these conditions with values from different elements, so the match is marked
    /// as uncertain.
    fn is_among(&mut self, register: u32, elements: &[ListedElement]) -> Rule {
        let Some(key_bytes) = elements.first().map(|element| element.first.len()) else {
            return vec![Step::Constant(false)];
        };
        if elements.iter().any(|element| {
            element.is_conditional
                || element.first.len() != key_bytes
                || element.last.len() != key_bytes
        }) {
            return vec![Step::PerPacket];
        }
        let mut steps = Vec::new();
        let mut at = 0;
        while at < key_bytes {
            let Some(loaded) = self.registers.get(&(offset(register) + at)) else {
                steps.push(Step::PerPacket);
                break;
            };
            let end = key_bytes.min(at + loaded.bytes);
            let parts = elements.iter().map(|element| {
                padded(&element.first[at..end], 0)..=padded(&element.last[at..end], 0xff)
            });
            steps.push(loaded.is_in(&parts.collect(), self.lookups));
            at = end.next_multiple_of(4);
        }
        steps.extend((steps.len() > 1).then_some(Step::PerFlow));
        steps
    }
}

/// Returns the byte offset of an nftables register. Registers 1 to 4 are 16 bytes wide. Registers
/// from 8 upwards are 4 bytes wide, and overlay the same memory.
fn offset(register: u32) -> usize {
    match usize::from(register as u8) {
        wide @ ..8 => 16 * wide,
        narrow => 4 * (narrow - 4),
    }
}

fn verdict(data: &[u8]) -> Option<Verdict> {
    let chain = || find_text(data, &[2]).map(str::to_owned);
    match find_number(data, &[1])?.cast_signed() {
        0 => Some(Verdict::Drop),
        1 => Some(Verdict::Accept),
        -1 => Some(Verdict::Continue),
        -3 => chain().map(Verdict::Jump),
        -4 => chain().map(Verdict::Goto),
        -5 => Some(Verdict::Return),
        _ => None,
    }
}

fn extension(data: &[u8], is_ipv6: bool) -> Option<Extension<'_>> {
    Some(Extension {
        name: find_text(data, &[1])?,
        revision: find_number(data, &[2])?,
        options: find(data, &[3])?,
        is_ipv6,
    })
}
