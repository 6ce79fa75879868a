//! Leads a whole class of packets through a chain, and notes which of them may meet an effect. Pure.
//!
//! Where a condition is unknown, the packets take both ways. So it may note too many packets, but never too few.

use std::io;
use std::rc::Rc;

use super::model::{BaseChain, Effect, FIELDS, Field, Hook, INVALID, Rule, Step, Table, Verdict};
use super::values::Values;

/// Jumps can multiply the work without bounds.
const RULES_MAX: usize = 200_000;
/// nftables allows 16, but chains that change while they are read may seem to loop.
const DEPTH_MAX: usize = 32;

/// Gives a chain's rules. It is asked only for chains that packets can reach.
pub type Chains<'a> = dyn FnMut(&Table, &str) -> io::Result<Rc<[Rule]>> + 'a;

/// How many packets of a class pass the node's stack anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    All,
    Samples,
    None,
    /// They pass the stack, and may have any mark, but skip these chains.
    Elsewhere,
}

/// Every combination of the fields' values.
#[derive(Clone, Debug)]
pub struct Packets {
    fields: [Values; FIELDS],
    seen: Seen,
    /// Other packets of the same flow may have taken another way, so a sample says nothing about these.
    may_differ: bool,
}

#[derive(Debug)]
pub struct Finding {
    pub packets: Packets,
    pub chain: String,
    pub effect: Effect,
}

impl Packets {
    pub fn all(seen: Seen) -> Self {
        let fields = std::array::from_fn(|_| Values::range(0..=u128::MAX));
        Self {
            fields,
            seen,
            may_differ: false,
        }
    }

    pub fn get(&self, field: Field) -> &Values {
        &self.fields[field as usize]
    }

    pub fn with(mut self, field: Field, values: Values) -> Self {
        self.fields[field as usize] = values;
        self
    }

    fn narrowed(self, field: Field, values: &Values) -> Option<Self> {
        let both = self.get(field).intersection(values);
        (!both.is_empty()).then(|| self.with(field, both))
    }

    /// The rest can be expressed only if `part` differs in one field. Otherwise all stay.
    fn without(mut self, part: &Self) -> Option<Self> {
        let mut differing = (0..FIELDS).filter(|at| self.fields[*at] != part.fields[*at]);
        let at = differing.next()?;
        if differing.next().is_none() {
            self.fields[at] = self.fields[at].intersection(&part.fields[at].complement());
        }
        Some(self)
    }

    /// As this chain sees them.
    fn entering(mut self, base: &BaseChain) -> Option<Self> {
        if base.is_before_conntrack() {
            self = self.with(Field::State, Values::of([INVALID]));
        }
        let no_link = Values::of_links([""]);
        match base.hook {
            Hook::Ingress => self
                .with(Field::OutLink, no_link)
                .narrowed(Field::InLink, &Values::of_links(&base.links)),
            Hook::Prerouting => Some(self.with(Field::OutLink, no_link)),
            Hook::Input | Hook::Forward | Hook::Output => Some(self),
            Hook::Postrouting | Hook::Egress => {
                // Whether the input link is still known depends on the hook and the kernel.
                let either = self.get(Field::InLink).union(&no_link);
                self = self.with(Field::InLink, either);
                if base.hook == Hook::Egress {
                    return self.narrowed(Field::OutLink, &Values::of_links(&base.links));
                }
                Some(self)
            }
        }
    }

    /// Whether the fast path would deprive them of this effect.
    fn would_miss(&self, effect: &Effect) -> bool {
        match (self.seen, effect) {
            (Seen::None | Seen::Elsewhere, _)
            | (_, Effect::Track)
            | (Seen::Samples, Effect::Other(_)) => true,
            (Seen::Samples, Effect::Drop | Effect::Mark) => self.may_differ,
            (Seen::Samples, Effect::Log) | (Seen::All, _) => false,
        }
    }
}

fn joined(some: Option<Packets>, others: Option<Packets>) -> Option<Packets> {
    some.into_iter()
        .chain(others)
        .reduce(|some, others| Packets {
            fields: std::array::from_fn(|at| some.fields[at].union(&others.fields[at])),
            seen: some.seen,
            may_differ: some.may_differ || others.may_differ,
        })
}

/// No finding proves that the chain accepts all of these packets unchanged.
pub fn findings(
    base: &BaseChain,
    packets: Packets,
    chains: &mut Chains,
) -> io::Result<Vec<Finding>> {
    let mut walk = Walk {
        table: &base.table,
        chains,
        findings: Vec::new(),
        rule_count: 0,
    };
    if let Some(packets) = packets.entering(base)
        && let Some(undecided) = walk.chain(&base.name, packets, 0)?
        && base.has_drop_policy
    {
        walk.note(&base.name, &undecided, &Effect::Drop);
    }
    Ok(walk.findings)
}

struct Walk<'a, 'b> {
    table: &'a Table,
    chains: &'a mut Chains<'b>,
    findings: Vec<Finding>,
    rule_count: usize,
}

/// The packets that may get a rule's verdict.
struct Match<'a> {
    packets: Packets,
    verdict: &'a Verdict,
    /// All of them do.
    is_certain: bool,
}

impl Walk<'_, '_> {
    /// Returns the packets that may come back without a verdict.
    fn chain(
        &mut self,
        name: &str,
        mut packets: Packets,
        depth: usize,
    ) -> io::Result<Option<Packets>> {
        let rules = (self.chains)(self.table, name)?;
        self.rule_count += rules.len();
        if self.rule_count > RULES_MAX || depth > DEPTH_MAX {
            return Err(io::Error::other(format!(
                "packets pass too many rules in {}",
                self.table
            )));
        }
        let mut returned = None;
        for rule in rules.iter() {
            let Some(found) = self.rule(name, rule, packets.clone()) else {
                continue;
            };
            // A drop that varies is a finding of its own.
            packets.may_differ |= found.packets.may_differ && *found.verdict != Verdict::Drop;
            let mut rest = if found.is_certain {
                packets.without(&found.packets)
            } else {
                Some(packets)
            };
            match found.verdict {
                Verdict::Accept => {}
                Verdict::Drop => self.note(name, &found.packets, &Effect::Drop),
                Verdict::Continue => rest = joined(rest, Some(found.packets)),
                Verdict::Return => returned = joined(returned, Some(found.packets)),
                Verdict::Jump(next) => {
                    rest = joined(rest, self.chain(next, found.packets, depth + 1)?)
                }
                Verdict::Goto(next) => {
                    returned = joined(returned, self.chain(next, found.packets, depth + 1)?)
                }
            }
            let Some(rest) = rest else {
                return Ok(returned);
            };
            packets = rest;
        }
        Ok(joined(returned, Some(packets)))
    }

    fn rule<'r>(&mut self, chain: &str, rule: &'r Rule, mut packets: Packets) -> Option<Match<'r>> {
        let mut is_certain = true;
        for step in rule {
            match step {
                Step::Is(field, values) => packets = packets.narrowed(*field, values)?,
                // The other packets have the mark 0, because to set theirs is a finding.
                Step::Mark(_) if packets.seen != Seen::None => is_certain = false,
                Step::Constant(true) | Step::Mark(true) => {}
                Step::Constant(false) | Step::Mark(false) => return None,
                Step::PerFlow => is_certain = false,
                Step::PerPacket => {
                    is_certain = false;
                    packets.may_differ = true;
                }
                Step::Effect(effect) => self.note(chain, &packets, effect),
                Step::Verdict(verdict) => {
                    return Some(Match {
                        packets,
                        verdict,
                        is_certain,
                    });
                }
            }
        }
        None
    }

    fn note(&mut self, chain: &str, packets: &Packets, effect: &Effect) {
        if packets.would_miss(effect) {
            self.findings.push(Finding {
                packets: packets.clone(),
                chain: chain.to_owned(),
                effect: effect.clone(),
            });
        }
    }
}
