//! Derives a run's workloads and its kinds of faults from the seed.

use berth_testkit_core::random::Random;
use clap::ValueEnum;

/// The number of nodes in every run.
pub(super) const NODES: usize = 2;

/// A kind of event that must not cost a workload its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Workloads have no pods for over ten minutes, and then ordinary pods use every free address
    Pause,
    /// The operator is killed or stopped, often for over two minutes
    Outage,
    /// The leading server crashes
    LeaderChange,
    /// All servers' disks go back to a snapshot, while Kubernetes has a newer copy of the claims
    Revert,
    /// A workload, claim or template is deleted, and soon created again under its name
    Recreation,
}

/// The way in which a workload declares its static addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Declaration {
    /// A Deployment has the annotation berth.io/address
    Address,
    /// A StatefulSet has a list in berth.io/address
    List,
    /// A StatefulSet has the annotation berth.io/static-address: keep
    Keep,
    /// A claim has the name of a StatefulSet's pod
    PodClaim,
    /// A claim has a key, which a Deployment names in berth.io/claim
    KeyClaim,
    /// A claim template is for a Deployment or StatefulSet
    Template,
    /// A rule gives a StatefulSet static addresses in a vSwitch of its own
    FixedRule,
    /// A rule chooses the vSwitch of a StatefulSet that has berth.io/static-address: keep
    PlacingRule,
}

/// A negative control. Each variant removes something that Berth needs to keep static addresses, so
/// the run must report a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// The operator does not report the annotations in the workloads' pod templates.
    TemplatesHidden,
    /// Kubernetes loses its copy of the claims when the disks are reverted.
    CopyLost,
    /// An administrator tells the servers not to wait for the operator during its outage.
    OperatorDismissed,
    /// The operator is away when the run ends.
    OperatorStaysAway,
}

/// The size and the faults of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub members: u64,
    /// The declaration of each workload.
    pub workloads: Vec<Declaration>,
    pub faults: Vec<Fault>,
    /// How many actions the run draws.
    pub actions: u64,
    /// True if the container runtimes send a pod's annotations with its ADD.
    pub passes_annotations: bool,
    /// The number of warm addresses on each node.
    pub warm_target: u32,
    /// How long a change in Kubernetes takes to reach the operator.
    pub watch_lag_ms: u64,
    pub control: Option<Control>,
}

impl Plan {
    /// Draws a plan. It has exactly the given `faults`, and only the given `declarations`. An empty
    /// list leaves the choice to the seed.
    pub fn drawn(seed: u64, faults: &[Fault], declarations: &[Declaration]) -> Self {
        let mut random = Random::new(seed ^ 0x7374_6174_6963);
        let declarations = match declarations {
            [] => Declaration::value_variants(),
            given => given,
        };
        let mut drawn_faults = Fault::value_variants().to_vec();
        drawn_faults.retain(|_| random.chance(700));
        Self {
            members: *random.pick(&[1, 1, 1, 3]),
            workloads: (0..random.between(2, 4))
                .map(|_| *random.pick(declarations))
                .collect(),
            faults: match faults {
                [] => drawn_faults,
                given => given.to_vec(),
            },
            actions: random.between(5, 9),
            passes_annotations: random.chance(500),
            warm_target: random.chance(300).into(),
            watch_lag_ms: *random.pick(&[0, 0, 300, 1_500]),
            control: None,
        }
    }
}

impl From<Plan> for crate::plan::Plan {
    fn from(own: Plan) -> Self {
        let mut plan = Self::calm(own.members);
        // Shorter elections need fewer simulation steps.
        plan.replicas.options.election_ticks = 4;
        plan.replicas.options.heartbeat_ticks = 2;
        plan.fleet.nodes = 0;
        plan.fleet.pods = 0;
        plan.static_addresses = Some(own);
        plan
    }
}
