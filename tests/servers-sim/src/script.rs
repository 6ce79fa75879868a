//! Draws the set-up and the accidents of one run from its seed.

use std::fmt;

use berth_testkit_core::random::Random;

use crate::accidents::Accident;
use crate::world::Storage;

/// The node that an accident happens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The node of a voter.
    Voter,
    /// A node without a voter, if there is one.
    Other,
    Any,
}

/// One accident, and the later ones on the same node that belong to it, such as its repair.
#[derive(Clone, Debug)]
pub struct Episode {
    pub target: Target,
    /// The accidents, each with its time in seconds after the install has settled.
    pub events: Vec<(u64, Accident)>,
}

/// One interruption of `kubectl berth restore` or `kubectl berth recover`.
#[derive(Clone, Copy, Debug)]
pub struct Interruption {
    /// The number of steps that berthctl takes before it is killed. Waits do not count.
    pub after_steps: u64,
    /// How long the administrator takes to run the command again.
    pub pause_s: u64,
}

#[derive(Clone, Debug)]
pub struct Script {
    /// Decides the choices of the scheduler, the timing of the operator, and the administrator's.
    pub seed: u64,
    pub nodes: usize,
    pub replicas: usize,
    /// True for an install by Helm, which can count the nodes, and false for one by Argo CD.
    pub can_count_nodes: bool,
    pub storage: Storage,
    pub may_rebuild: bool,
    /// True if the operator may crash after any step while accidents are still happening.
    pub may_crash: bool,
    pub episodes: Vec<Episode>,
    pub has_backups: bool,
    /// Each run of berthctl ends with the next of these, unless the command finishes first.
    pub interruptions: Vec<Interruption>,
}

/// The sequences of accidents that a seed draws from. A sequence may end after any step.
const STORIES: &[&[Accident]] = {
    use Accident::*;
    &[
        &[Drain, Uncordon],
        &[Drain, Destroy, AddNode],
        &[AddNode, Drain, Destroy],
        &[Cordon, Uncordon],
        &[Taint, DeleteServerPod, Untaint],
        &[DeleteNode, RestartKubelet],
        &[Destroy, AddNode],
        &[Reimage],
        &[PowerOff, PowerOn],
        &[PowerOff, DeleteNode, PowerOn],
        &[AddNode],
        &[BootWithoutDisk, BootWithDisk],
        &[BootWithoutDisk, BootWithDisk],
        &[DamageDisk, DeleteClaimAndPod],
        &[DamageFolder, DeleteClaimAndPod],
        &[MakeReadOnly, MakeWritable],
        &[SnapshotDisk, RevertDisk],
        &[SnapshotDisk, RevertMachine],
        &[SetReplicas(1), SetReplicas(3)],
        &[SetReplicas(3)],
        &[SelectNode, RollBack],
        &[SelectNoNode, RollBack],
        &[Upgrade, RollBack],
        &[UpgradeToBrokenImage, RollBack],
        &[BackUpEtcd, RestoreEtcd],
        &[BackUpEtcd, Drain, Uncordon, RestoreEtcd],
        &[BackUpNamespace, RestoreNamespace],
        &[Reinstall],
        &[DeleteClaim, DeleteServerPod],
        &[DeleteClaimAndPod],
        &[RestartOperator],
    ]
};

impl Script {
    /// Returns a default install on this many nodes, without accidents.
    pub fn calm(nodes: usize) -> Self {
        Self {
            seed: 0,
            nodes,
            replicas: 3,
            can_count_nodes: true,
            storage: Storage::Folders,
            may_rebuild: true,
            may_crash: false,
            episodes: Vec::new(),
            has_backups: true,
            interruptions: Vec::new(),
        }
    }

    pub fn draw(seed: u64) -> Self {
        let random = &mut Random::new(seed);
        let storages = [
            [Storage::Folders; 8].as_slice(),
            &[Storage::Local, Storage::Network],
        ]
        .concat();
        Self {
            seed,
            nodes: random.between(1, 5) as usize,
            replicas: if random.chance(150) { 1 } else { 3 },
            can_count_nodes: random.chance(800),
            storage: *random.pick(&storages),
            may_rebuild: random.chance(900),
            may_crash: random.chance(500),
            episodes: (0..random.between(2, 5))
                .map(|_| draw_episode(random))
                .collect(),
            has_backups: random.chance(700),
            interruptions: (0..random.below(4))
                .map(|_| draw_interruption(random))
                .collect(),
        }
    }
}

fn draw_interruption(random: &mut Random) -> Interruption {
    Interruption {
        after_steps: random.between(1, 25),
        // The operator releases a lock after 30 s without progress, and takes over a working
        // cluster after 600 s.
        pause_s: *random.pick(&[0, 5, 29, 60, 700]),
    }
}

fn draw_episode(random: &mut Random) -> Episode {
    let mut at_s = random.below(300);
    let mut events = Vec::new();
    for accident in *random.pick(STORIES) {
        events.push((at_s, *accident));
        let is_preparation = matches!(
            accident,
            Accident::BackUpEtcd | Accident::BackUpNamespace | Accident::SnapshotDisk
        );
        if !is_preparation && random.chance(300) {
            break;
        }
        let longest_s = *random.pick(&[20, 120, 400]);
        at_s += random.between(1, longest_s);
    }
    let target = *random.pick(&[Target::Voter, Target::Voter, Target::Other, Target::Any]);
    Episode { target, events }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            nodes,
            replicas,
            storage,
            can_count_nodes,
            may_rebuild,
            may_crash,
            has_backups,
            interruptions,
            ..
        } = self;
        write!(
            f,
            "seed {seed}: {nodes} nodes, replicas={replicas}, {storage:?}, Helm {can_count_nodes}, autoRebuild {may_rebuild}, crashes {may_crash}, \
             backups {has_backups}, {interruptions:?}"
        )?;
        self.episodes
            .iter()
            .try_for_each(|own| write!(f, "\n  {:?}: {:?}", own.target, own.events))
    }
}
