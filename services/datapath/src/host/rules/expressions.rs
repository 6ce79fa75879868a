//! Translates the expressions of an nftables rule. The numbers are those of linux/netfilter/nf_tables.h. Pure.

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
/// NFT_META_PROTOCOL and NFT_META_NFPROTO
const META_FAMILY: [u32; 2] = [1, 15];
/// The effect of stateless NAT.
pub const SET_SOURCE: &str = "set the source address";

/// One rule, or with a verdict map one for each verdict.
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
        // The rest of a rule for the other family would be misread.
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
    /// By their offsets in bytes. The others are unknown.
    registers: BTreeMap<usize, Loaded>,
    steps: Rule,
    rules: Vec<Rule>,
}

impl Translation<'_> {
    /// None if it is not understood.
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
                let stays = self.loaded(number(3)?).is_some_and(|mark| mark.is_zero());
                self.steps
                    .extend((!stays).then_some(Step::Effect(Effect::Mark)));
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
            // Packets with IPv6's extension headers pass the stack. The flag only asks whether there is one.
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
                // ==, !=, <, <=, >, >=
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
            // A named counter; a named quota or limit.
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
            // A load that fails ends the rule.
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
            // A verdict map by port only chooses the chain whose rules decide.
            let tested = fields.filter(|field| !is_verdict_map || *field != Field::DestinationPort);
            self.steps
                .extend(tested.map(Step::tests).chain([Step::PerPacket]));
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
            // Only `continue` leads to the rest of the rule.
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

    /// The parts of a concatenation are tested one by one, which leaves open whether they are of one element.
    fn is_among(&mut self, register: u32, elements: &[ListedElement]) -> Rule {
        let Some(key_bytes) = elements.first().map(|one| one.first.len()) else {
            return vec![Step::Constant(false)];
        };
        if elements.iter().any(|one| {
            one.is_conditional || one.first.len() != key_bytes || one.last.len() != key_bytes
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
            let parts = elements
                .iter()
                .map(|one| padded(&one.first[at..end], 0)..=padded(&one.last[at..end], 0xff));
            steps.push(loaded.is_in(&parts.collect(), self.lookups));
            at = end.next_multiple_of(4);
        }
        steps.extend((steps.len() > 1).then_some(Step::PerFlow));
        steps
    }
}

/// The registers 1 to 4 have 16 bytes. Those from 8 on have 4, in the same memory.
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
