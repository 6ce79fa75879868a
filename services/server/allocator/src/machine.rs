//! Decides whether two sightings are one machine, for agents, shims and kubelets alike. Pure.
//!
//! What a machine must prove before it takes another one's place is its caller's rule.

use berth_domain::id::BootId;
use berth_domain::row::{Node, Session};
use berth_proto::v1::NodeFact;

/// The ids that an agent, a shim or a kubelet reports for its machine. An empty text is unknown, and differs from nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sighting<'a> {
    /// The id that outlives a reboot.
    pub machine: &'a str,
    pub boot: &'a str,
}

/// The machine that the ledger has for a node or a bind.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine<'a> {
    pub last: Sighting<'a>,
    pub ended_boots: &'a [BootId],
    pub refused_boots: &'a [BootId],
}

/// The result of comparing a sighting with a known machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// Another boot, and nothing shows another machine. A clone looks like this until both have been heard.
    Rebooted,
    /// The boot id matches and the machine id differs, as containers on one host have it.
    SharesKernel,
    /// Another boot with another id.
    OtherMachine,
    /// A boot that was heard beside the known one.
    Namesake,
    /// A boot that the known one has ended.
    Superseded,
    /// A boot is missing, and the ids do not differ.
    Unknown,
}

/// As machine-id(5) has it. Anything else was given by a cloud or a person, and never changes.
pub fn is_machine_id(text: &str) -> bool {
    text == "uninitialized" || text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl<'a> Sighting<'a> {
    pub fn of_kubelet(fact: &'a NodeFact) -> Self {
        Self {
            machine: &fact.machine_id,
            boot: &fact.boot_id,
        }
    }
}

impl<'a> Machine<'a> {
    /// A node's machine, as its agent names it.
    pub fn of_agent(node: &'a Node, session: Option<&'a Session>) -> Self {
        Self {
            last: Sighting {
                machine: node.identity.as_str(),
                boot: session.map_or("", |row| row.boot.as_str()),
            },
            ended_boots: session.map_or(&[], |row| &row.ended_boots),
            refused_boots: session.map_or(&[], |row| &row.refused_boots),
        }
    }

    /// A node's machine, as shims and kubelets name it: they know only machine ids.
    pub fn of_node(node: &'a Node, session: Option<&'a Session>) -> Self {
        let mut known = Self::of_agent(node, session);
        if !node.names_its_machine() || !is_machine_id(known.last.machine) {
            known.last.machine = "";
        }
        known
    }

    /// A machine of which one sighting is all that is known.
    pub fn seen_once(last: Sighting<'a>) -> Self {
        Self {
            last,
            ..Self::default()
        }
    }

    pub fn compare(&self, seen: Sighting<'_>) -> Relation {
        let is_among = |boots: &[BootId]| boots.iter().any(|boot| boot.as_str() == seen.boot);
        let differ = |one: &str, other: &str| !one.is_empty() && !other.is_empty() && one != other;
        let is_same_boot = !seen.boot.is_empty() && seen.boot == self.last.boot;
        let has_other_id = differ(seen.machine, self.last.machine);
        if is_among(self.ended_boots) {
            Relation::Superseded
        } else if is_among(self.refused_boots) {
            Relation::Namesake
        } else if is_same_boot && has_other_id {
            Relation::SharesKernel
        } else if is_same_boot {
            Relation::Same
        } else if has_other_id {
            Relation::OtherMachine
        } else if differ(seen.boot, self.last.boot) {
            Relation::Rebooted
        } else {
            Relation::Unknown
        }
    }
}

impl Relation {
    /// Whether the sighting is of the known kernel, while it runs.
    pub fn is_same_boot(self) -> bool {
        matches!(self, Self::Same | Self::SharesKernel)
    }

    /// Whether the sighting is certainly of another kernel.
    pub fn is_other_boot(self) -> bool {
        !self.is_same_boot() && self != Self::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::*;
    use super::*;

    /// Promise: another machine is never a reboot, and what a sighting leaves out proves nothing.
    #[test]
    fn every_pair_of_sightings_has_one_answer() {
        let ended = [BootId::new("ended").expect("a name")];
        let refused = [BootId::new("clone").expect("a name")];
        for (known_id, known_boot, machine, boot, expected) in [
            ("a", "1", "a", "1", Same),
            ("a", "1", "", "1", Same),
            ("", "1", "b", "1", Same),
            ("a", "1", "b", "1", SharesKernel),
            ("a", "1", "a", "2", Rebooted),
            ("a", "1", "", "2", Rebooted),
            ("", "1", "b", "2", Rebooted),
            ("a", "1", "b", "2", OtherMachine),
            ("a", "", "b", "2", OtherMachine),
            ("a", "1", "b", "", OtherMachine),
            ("a", "1", "a", "clone", Namesake),
            ("a", "1", "b", "clone", Namesake),
            ("a", "1", "a", "ended", Superseded),
            ("a", "1", "b", "ended", Superseded),
            ("a", "1", "a", "", Unknown),
            ("a", "", "a", "2", Unknown),
            ("", "", "", "", Unknown),
        ] {
            let known = Machine {
                last: Sighting {
                    machine: known_id,
                    boot: known_boot,
                },
                ended_boots: &ended,
                refused_boots: &refused,
            };
            let seen = Sighting { machine, boot };
            assert_eq!(known.compare(seen), expected, "{:?} {seen:?}", known.last);
        }
    }
}
