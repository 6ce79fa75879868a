//! Evaluates a netfilter chain for a whole class of packets at once, and reports which of them a
//! rule may drop, change or otherwise affect. This module does no I/O.
//!
//! If a condition cannot be evaluated, both outcomes are followed. So the result may include too
//! many packets, but never too few.

use std::io;
use std::rc::Rc;

use super::model::{BaseChain, Effect, FIELDS, Field, Hook, INVALID, Rule, Step, Table, Verdict};
use super::values::Values;

/// The maximum number of rules to evaluate for one base chain. Without a limit, jumps between
/// chains could multiply the work indefinitely.
const RULES_MAX: usize = 200_000;
/// The maximum depth of nested jumps. nftables allows only 16, but chains that change while they
/// are being read can appear to form a loop.
const DEPTH_MAX: usize = 32;

/// A callback that returns the rules of a chain. It is called only for chains that the packets can
/// reach.
pub type Chains<'a> = dyn FnMut(&Table, &str) -> io::Result<Rc<[Rule]>> + 'a;

/// How many packets of a class still pass through netfilter in spite of the fast path: all of them,
/// periodic samples, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    All,
    Samples,
    None,
    /// The packets pass through the network stack and may have any mark, but they skip the chains
    /// being evaluated.
    Elsewhere,
}

/// A class of packets, given as a set of possible values for each field. It contains every
/// combination of those values.
#[derive(Clone, Debug)]
pub struct Packets {
    fields: [Values; FIELDS],
    seen: Seen,
    /// True if the rules may treat the packets of one flow differently, for example because of a
    /// rate limit. Sending a sample packet through netfilter then does not show what would happen
    /// to the others.
    may_differ: bool,
}

/// An effect that a netfilter chain may have on some packets.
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

    /// Removes the packets in `part` from this class. Returns `None` if nothing is left.
    ///
    /// The remainder can be expressed as a class only if `part` differs from `self` in exactly one
    /// field. If more fields differ, `self` is returned unchanged.
    fn without(mut self, part: &Self) -> Option<Self> {
        let mut differing = (0..FIELDS).filter(|at| self.fields[*at] != part.fields[*at]);
        let at = differing.next()?;
        if differing.next().is_none() {
            self.fields[at] = self.fields[at].intersection(&part.fields[at].complement());
        }
        Some(self)
    }

    /// Adjusts the fields of these packets to how they appear at the netfilter hook of the chain
    /// `base`. Returns `None` if none of the packets reach that chain.
    fn at_hook_of(mut self, base: &BaseChain) -> Option<Self> {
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
                // At these hooks, the packet's input interface may or may not still be known. That
                // depends on the hook and on the kernel version, so allow for both cases.
                let either = self.get(Field::InLink).union(&no_link);
                self = self.with(Field::InLink, either);
                if base.hook == Hook::Egress {
                    return self.narrowed(Field::OutLink, &Values::of_links(&base.links));
                }
                Some(self)
            }
        }
    }

    /// Returns true if these packets would miss `effect` by bypassing netfilter.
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

/// Evaluates a base chain for `packets`, and returns what the chain might do to them, such as
/// dropping or marking them. Only effects that would be lost by bypassing the chain are included.
/// So an empty result proves that bypassing the chain is safe.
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
    if let Some(packets) = packets.at_hook_of(base)
        && let Some(undecided) = walk.chain(&base.name, packets, 0)?
        && base.has_drop_policy
    {
        walk.record_effect(&base.name, &undecided, &Effect::Drop);
    }
    Ok(walk.findings)
}

struct Walk<'a, 'b> {
    table: &'a Table,
    chains: &'a mut Chains<'b>,
    findings: Vec<Finding>,
    rule_count: usize,
}

/// The packets that may match a rule, and the verdict that the rule gives them.
struct Match<'a> {
    packets: Packets,
    verdict: &'a Verdict,
    /// True if all of these packets definitely match the rule.
    is_certain: bool,
}

impl Walk<'_, '_> {
    /// Evaluates one chain, and returns the packets that may leave it without a final verdict.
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
            // If this rule may take only some packets of a flow, then the later rules also see only
            // some of them. So a sample packet no longer represents the whole flow. This does not
            // apply to a rule that drops packets, because the drop is reported anyway.
            packets.may_differ |= found.packets.may_differ && *found.verdict != Verdict::Drop;
            let mut rest = if found.is_certain {
                packets.without(&found.packets)
            } else {
                Some(packets)
            };
            match found.verdict {
                Verdict::Accept => {}
                Verdict::Drop => self.record_effect(name, &found.packets, &Effect::Drop),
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
                // We do not know the mark of a packet that passes through the network stack. For
                // packets that bypass the stack, we assume the mark 0. That is safe, because any
                // rule that would set their mark is reported as an effect.
                Step::Mark(_) if packets.seen != Seen::None => is_certain = false,
                Step::Constant(true) | Step::Mark(true) => {}
                Step::Constant(false) | Step::Mark(false) => return None,
                Step::PerFlow => is_certain = false,
                Step::PerPacket => {
                    is_certain = false;
                    packets.may_differ = true;
                }
                Step::Effect(effect) => self.record_effect(chain, &packets, effect),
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

    fn record_effect(&mut self, chain: &str, packets: &Packets, effect: &Effect) {
        if packets.would_miss(effect) {
            self.findings.push(Finding {
                packets: packets.clone(),
                chain: chain.to_owned(),
                effect: effect.clone(),
            });
        }
    }
}
