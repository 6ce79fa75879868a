//! Compares machine IDs and boot IDs, to decide whether two reports come from the same machine. The
//! reports may be from an agent, the CNI plugin or a kubelet. This code does no I/O.
//!
//! The callers decide what a machine must prove before it may replace another.

use berth_domain::id::BootId;
use berth_domain::row::{Node, Session};
use berth_proto::v1::NodeFact;

/// The IDs that an agent, the CNI plugin or a kubelet reports for its machine. An empty ID is
/// unknown, and never counts as different from another ID.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sighting<'a> {
    /// The machine ID, which stays the same across reboots.
    pub machine: &'a str,
    pub boot: &'a str,
}

/// What the ledger records about the machine of a node or an allocation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine<'a> {
    pub last: Sighting<'a>,
    pub ended_boots: &'a [BootId],
    pub refused_boots: &'a [BootId],
}

/// The result of comparing a report's IDs with a known machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// The boot ID differs, and nothing suggests that this is another machine. A cloned machine
    /// also looks like a reboot, until both machines have been seen running.
    Rebooted,
    /// The boot ID matches but the machine ID differs, as it does for containers on the same host.
    SharesKernel,
    /// The machine ID differs, and the boot ID does not match.
    OtherMachine,
    /// The boot ID was seen running at the same time as the known boot, so another machine uses the
    /// same node name.
    Namesake,
    /// The boot ID belongs to an earlier boot, which the known boot has replaced.
    Superseded,
    /// A boot ID is missing, and the machine IDs do not differ.
    Unknown,
}

/// Returns true if a node identity has the format of machine-id(5). An identity in any other format
/// was assigned by a cloud or a person, and never changes.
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
    /// Returns a node's machine for comparison with reports from its agent. The agent identifies
    /// its machine by the node's registered identity.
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

    /// Returns a node's machine for comparison with reports from the CNI plugin or a kubelet. They
    /// report only machine IDs. So if the node's identity is not a machine ID, it is treated as
    /// unknown.
    pub fn of_node(node: &'a Node, session: Option<&'a Session>) -> Self {
        let mut known = Self::of_agent(node, session);
        if !node.names_its_machine() || !is_machine_id(known.last.machine) {
            known.last.machine = "";
        }
        known
    }

    /// Returns a machine that is known only from a single report.
    pub fn seen_once(last: Sighting<'a>) -> Self {
        Self {
            last,
            ..Self::default()
        }
    }

    pub fn compare(&self, seen: Sighting<'_>) -> Relation {
        let is_among = |boots: &[BootId]| boots.iter().any(|boot| boot.as_str() == seen.boot);
        let differ =
            |left: &str, right: &str| !left.is_empty() && !right.is_empty() && left != right;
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
    /// Returns true if the report comes from the same boot as the known machine.
    pub fn is_same_boot(self) -> bool {
        matches!(self, Self::Same | Self::SharesKernel)
    }

    /// Returns true if the report certainly comes from a different boot than the known machine.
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
