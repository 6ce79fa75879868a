//! Draws faults and churn from a seed. Pure.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use berth_testkit_core::random::Random;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::workload::{
    BUSY_SLOTS, CHURNING_SLOTS, Change, Node, Pod, PodId, Policy, Role, SERVICES, SLOTS,
    SPARED_SLOTS,
};

/// About how long a round's faults and the calm after them take.
const ROUND_MINUTES: u64 = 5;
/// Longer than the minute that `check` may take to notice.
const NAMED_FAULT_SECONDS: u64 = 90;
/// The steps of the churn until all faults of a round have begun.
const EARLY_STEPS: u64 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Kind {
    Restore,
    Upgrade,
    SwitchDataPath,
    Reboot,
    KillServer,
    KillMajority,
    KillAllServers,
    KillAgent,
    KillOperator,
    FreezeServer,
    FreezeAgent,
    FreezeOperator,
    Partition,
    CutOff,
    OperatorAway,
    ApiServerAway,
}

impl Kind {
    /// A round has one of these: they take long, and an administrator would not run two at once.
    fn is_major(self) -> bool {
        matches!(
            self,
            Self::Restore | Self::Upgrade | Self::SwitchDataPath | Self::Reboot
        )
    }

    /// The nodes of which it hits one. Empty if it concerns the whole cluster.
    fn nodes(self, servers: u8) -> &'static [Node] {
        match self {
            Self::KillServer | Self::FreezeServer if servers == 1 => &[Node::OF_SINGLE_SERVER],
            Self::KillServer | Self::FreezeServer | Self::KillAgent | Self::FreezeAgent => {
                &Node::ALL
            }
            Self::Reboot | Self::Partition | Self::CutOff => &Node::WORKERS,
            _ => &[],
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub kind: Kind,
    pub node: Option<Node>,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.kind)?;
        self.node
            .map_or(Ok(()), |node| write!(formatter, "@{node}"))
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, node) = text.split_once('@').unzip();
        let kind = Kind::from_str(kind.unwrap_or(text), true).map_err(|_| {
            let kinds: Vec<_> = Kind::value_variants().iter().map(Kind::to_string).collect();
            format!("{text:?} is no fault; use one of {}", kinds.join(", "))
        })?;
        let node = node.map(|node| Node::from_str(node, true)).transpose();
        let node = node.map_err(|_| format!("{text:?} names no node; use cp, n1 or n2"))?;
        Ok(Self { kind, node })
    }
}

/// A fault in its round. A restore, an upgrade and a switch last until they are done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planned {
    pub fault: Fault,
    pub after_seconds: u64,
    pub lasts_seconds: u64,
}

pub type Round = Vec<Planned>;

/// Deals the kinds like cards, so that every four rounds have them all.
pub fn draw(seed: u64, minutes: u64, servers: u8) -> Vec<Round> {
    let mut random = Draws(Random::new(seed));
    let (mut major, mut minor) = (Vec::new(), Vec::new());
    let mut rounds = Vec::new();
    for _ in 0..minutes.div_ceil(ROUND_MINUTES) {
        if major.is_empty() {
            (major, minor) = Kind::value_variants()
                .iter()
                .copied()
                .partition(|kind| kind.is_major());
        }
        let share = minor.len() / major.len();
        let mut kinds = vec![random.take(&mut major)];
        kinds.extend((0..share).map(|_| random.take(&mut minor)));
        rounds.push(
            kinds
                .into_iter()
                .map(|kind| plan(kind, servers, &mut random))
                .collect(),
        );
    }
    rounds
}

/// Every fault of a round is under way at its 40th second.
fn plan(kind: Kind, servers: u8, random: &mut Draws) -> Planned {
    let (begins, ends) = match kind {
        Kind::Upgrade | Kind::SwitchDataPath => (10..20, 41..42),
        // Late or short, so that addresses also change hands while the other faults last.
        Kind::Restore | Kind::KillServer | Kind::KillAllServers => (35..40, 41..45),
        Kind::Reboot | Kind::ApiServerAway | Kind::KillMajority => (20..40, 45..80),
        _ => (0..40, 60..125),
    };
    let nodes = kind.nodes(servers);
    let node = (!nodes.is_empty()).then(|| random.pick(nodes));
    let after_seconds = random.within(begins);
    Planned {
        fault: Fault { kind, node },
        after_seconds,
        lasts_seconds: random.within(ends) - after_seconds,
    }
}

/// A round such as `operator-away+kill-server@n1:5`. Its faults begin ten seconds apart.
pub fn named(text: &str, servers: u8) -> Result<Round, String> {
    let plan = |(text, after_seconds): (&str, u64)| {
        let (fault, seconds) = text.split_once(':').unzip();
        let mut fault: Fault = fault.unwrap_or(text).parse()?;
        let nodes = fault.kind.nodes(servers);
        if fault.node.is_some_and(|node| !nodes.contains(&node)) {
            return Err(format!("{fault} is not possible; leave the node out"));
        }
        fault.node = fault.node.or(nodes.last().copied());
        let lasts_seconds = seconds.map_or(Ok(NAMED_FAULT_SECONDS), str::parse);
        let lasts_seconds = lasts_seconds
            .map_err(|_| format!("{text:?} needs a number of seconds after the colon"))?;
        Ok(Planned {
            fault,
            after_seconds,
            lasts_seconds,
        })
    };
    text.split('+').zip((0..).step_by(10)).map(plan).collect()
}

/// The endless churn of pods, policies and Services.
pub struct Changes {
    random: Draws,
    pods: PodId,
    steps: u64,
    steps_in_round: u64,
}

impl Changes {
    pub fn new(seed: u64) -> Self {
        Self {
            random: Draws(Random::new(!seed)),
            pods: 0,
            steps: 0,
            steps_in_round: 0,
        }
    }

    /// What a run begins with. The policies come first.
    pub fn initial(&mut self) -> Vec<Change> {
        let admits = Some(Role::Web);
        let mut changes = Policy::ALL
            .map(|policy| Change::Policy { policy, admits })
            .to_vec();
        let roles = [
            Role::Web,
            Role::Db,
            Role::Db,
            Role::Cache,
            Role::Guest,
            Role::Web,
            Role::Web,
        ];
        let places = Node::ALL.into_iter().cycle().zip(roles.into_iter().cycle());
        changes.extend(
            SLOTS
                .zip(places)
                .map(|(slot, (node, role))| self.pod(slot, node, role)),
        );
        changes.extend(SERVICES.map(|service| Change::Service {
            service,
            slot: Some(4 + service),
        }));
        changes
    }

    /// A pod, and now and then a policy or a Service.
    pub fn step(&mut self, during_faults: bool) -> Vec<Change> {
        self.steps += 1;
        let slot = self.next_slot(during_faults);
        let node = self.random.pick(&Node::ALL);
        let role = self.random.pick(&[
            Role::Web,
            Role::Web,
            Role::Web,
            Role::Guest,
            Role::Guest,
            Role::Cache,
            Role::Db,
        ]);
        let mut changes = vec![self.pod(slot, node, role)];
        if self.steps.is_multiple_of(9) {
            let policy = self
                .random
                .pick(&[Policy::CacheIngress, Policy::CacheEgress]);
            let admits = self
                .random
                .pick(&[None, Some(Role::Web), Some(Role::Guest)]);
            changes.push(Change::Policy { policy, admits });
        }
        if self.steps.is_multiple_of(5) {
            let service = self.random.among(SERVICES);
            let slot = (self.random.within(0..5) != 0).then(|| self.random.among(SLOTS));
            changes.push(Change::Service { service, slot });
        }
        changes
    }

    fn next_slot(&mut self, during_faults: bool) -> u8 {
        if !during_faults {
            self.steps_in_round = 0;
            return self.random.among(BUSY_SLOTS);
        }
        self.steps_in_round += 1;
        let is_early = self.steps_in_round <= EARLY_STEPS;
        let mut slots: Vec<u8> = CHURNING_SLOTS
            .filter(|slot| is_early || !SPARED_SLOTS.contains(slot))
            .collect();
        self.random.take(&mut slots)
    }

    fn pod(&mut self, slot: u8, node: Node, role: Role) -> Change {
        self.pods += 1;
        Change::Pod(Pod {
            id: self.pods,
            slot,
            node,
            role,
        })
    }
}

struct Draws(Random);

impl Draws {
    fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.0.below(range.end - range.start)
    }

    fn among(&mut self, range: Range<u8>) -> u8 {
        self.within(range.start.into()..range.end.into()) as u8
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.take(&mut items.to_vec())
    }

    fn take<T>(&mut self, items: &mut Vec<T>) -> T {
        items.swap_remove(self.within(0..items.len() as u64) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_every_kind(rounds: &[Round]) -> bool {
        let drawn: Vec<_> = rounds
            .iter()
            .flatten()
            .map(|planned| planned.fault.kind)
            .collect();
        Kind::value_variants()
            .iter()
            .all(|kind| drawn.contains(kind))
    }

    /// Promise: twenty minutes have every kind of fault, and all faults of a round overlap.
    #[test]
    fn twenty_minutes_have_every_kind_overlapping() {
        for seed in 0..200 {
            let rounds = draw(seed, 20, 3);
            assert!(has_every_kind(&rounds) && !has_every_kind(&rounds[1..]));
            for round in rounds {
                let last_start = round.iter().map(|one| one.after_seconds).max();
                let first_end = round
                    .iter()
                    .map(|one| one.after_seconds + one.lasts_seconds)
                    .min();
                assert!(round.len() > 1 && last_start < first_end, "{round:?}");
            }
        }
    }

    /// Promise: a seed repeats its faults and its churn, and another seed draws others.
    #[test]
    fn a_seed_repeats() {
        let churn = |seed| {
            let mut changes = Changes::new(seed);
            (0..20).flat_map(|_| changes.step(true)).collect::<Vec<_>>()
        };
        assert!(draw(1, 40, 1) == draw(1, 40, 1) && churn(1) == churn(1));
        assert!(draw(1, 40, 1) != draw(2, 40, 1) && churn(1) != churn(2));
    }

    /// Promise: a named fault hits a node that has its program, or is refused.
    #[test]
    fn named_faults_are_checked() {
        let round = named("operator-away+kill-server:5", 1).unwrap();
        assert_eq!(round[1].fault.to_string(), "kill-server@n1");
        assert_eq!(round[1].lasts_seconds, 5);
        for wrong in [
            "kill-server@n2",
            "restore@n1",
            "reboot@n9",
            "reboot:soon",
            "flood",
            "",
        ] {
            assert!(named(wrong, 1).is_err(), "{wrong}");
        }
    }
}
