//! PodNetworking rules, which determine where the selected pods get their addresses and whether
//! they keep them. They are modelled on Terway's PodNetworking, with an explicit priority added.

use super::{Policy, VSwitchChoice};
use crate::event::Writer;
use crate::id::*;
use crate::stored::{Error, Input, Message, Output, stored};

stored! {
    /// A rule that sets the network options of the pods that it selects. If several rules select a
    /// pod, [`crate::pod_networking::resolve`] picks one.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PodNetworking {
        /// The key of the rule's row.
        pub id: PodNetworkingId = 1,
        /// The rule's unique name.
        pub name: PodNetworkingName = 2,
        pub spec: PodNetworkingSpec = 3,
    }
}

stored! {
    /// The settings of a PodNetworking rule. They apply only to new pods. Running pods keep their
    /// addresses.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct PodNetworkingSpec {
        /// If several rules select a pod, the highest priority wins. A tie goes to the rule whose
        /// name sorts first.
        pub priority: i32 = (signed 1) => (hash_priority),
        /// The pods that the rule applies to.
        pub selector: PodSelector = flat,
        /// The vSwitches that the pods' addresses come from. If empty, the rule does not affect
        /// that choice.
        pub vswitches: Vec<VSwitchId> = 5,
        /// How to choose among the listed vSwitches in the node's zone.
        pub choice: VSwitchChoice = 6,
        /// The security groups of the pods' ENIs, sorted. If empty, those of the node's pool apply.
        pub security_groups: Vec<SecurityGroup> = 7,
        pub eni_type: EniType = 8,
        /// Whether the pods get static or dynamic addresses.
        pub allocation: AllocationType = flat,
    }
}

stored! {
    /// Selects pods by their own labels and by their namespace's labels. A pod must match every
    /// selector that is set. If neither selector is set, `match_all` decides between all pods and
    /// no pods.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct PodSelector {
        /// The selector for the pod's own labels.
        pub pods: Option<LabelSelector> = 2,
        /// The selector for the labels of the pod's namespace.
        pub namespaces: Option<LabelSelector> = 3,
        /// Selects every pod. If this is set, both selectors must be `None`.
        pub match_all: bool = 4,
    }
}

stored! {
    /// A Kubernetes label selector. All requirements must be met, and an empty selector matches
    /// everything.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct LabelSelector {
        /// The requirements, sorted and without duplicates.
        pub requirements: Vec<LabelRequirement> = 1,
    }
}

stored! {
    /// One requirement of a label selector. An entry of Kubernetes' `matchLabels` is stored as `In`
    /// with one value.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct LabelRequirement {
        pub key: LabelKey = 1,
        /// How the label is tested.
        pub operator: LabelOperator = 2,
        /// The values to compare with, sorted and without duplicates. `In` and `NotIn` need at
        /// least one value, and the other operators take none.
        pub values: Vec<LabelValue> = 3,
    }
}

/// The operators of a label selector, as defined by `LabelSelectorOperator` in Kubernetes'
/// apimachinery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabelOperator {
    /// The label exists and has one of the listed values.
    In,
    /// The label is missing, or has none of the listed values.
    NotIn,
    /// The label exists.
    Exists,
    /// The label does not exist.
    DoesNotExist,
}

/// The kind of ENI that must carry a pod's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EniType {
    /// The kind of ENI that the pod's node normally uses.
    #[default]
    Default,
    /// An ENI for this pod alone. Only nodes in exclusive mode have such ENIs.
    Eni,
    /// A member ENI on the node's trunk ENI.
    Trunk,
}

/// Whether the pods that a PodNetworking rule selects get static or dynamic addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AllocationType {
    /// Pods get dynamic addresses, unless a pod requests a static address itself.
    #[default]
    Elastic,
    /// Each pod gets a static address, through a claim with this release policy. This applies only
    /// to pods that keep their name when they are re-created.
    Fixed(Policy),
    /// Pods get dynamic addresses, and requests for a static address are refused.
    ElasticOnly,
}

// === impl LabelOperator ===

impl LabelOperator {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 4] = [Self::In, Self::NotIn, Self::Exists, Self::DoesNotExist];

    /// Returns true if the operator compares the label with a list of values.
    pub fn has_values(self) -> bool {
        matches!(self, Self::In | Self::NotIn)
    }
}

// === impl EniType ===

impl EniType {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 3] = [Self::Default, Self::Eni, Self::Trunk];

    /// Returns the name that users see and type, such as "trunk".
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Eni => "eni",
            Self::Trunk => "trunk",
        }
    }
}

/// Hashes the signed priority by its bits, in two's complement.
fn hash_priority(spec: &PodNetworkingSpec, to: &mut Writer<'_>) {
    to.u32(spec.priority as u32);
}

// === impl AllocationType ===

/// Stored as the variant's number, followed by the release policy if the variant is `Fixed`.
impl Message for AllocationType {
    const WHAT: &'static str = "allocation type";

    fn write_fields(&self, to: &mut Output) {
        let (number, release) = match self {
            Self::Elastic => (0_u32, None),
            Self::Fixed(policy) => (1, Some(*policy)),
            Self::ElasticOnly => (2, None),
        };
        to.field(9, &number);
        to.field(10, &release);
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        match from.field(9)? {
            0_u64 => Ok(Self::Elastic),
            1 => Ok(Self::Fixed(from.field(10)?)),
            2 => Ok(Self::ElasticOnly),
            number => Err(Error::Unknown {
                what: Self::WHAT,
                number,
            }),
        }
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        match self {
            Self::Elastic => to.byte(0),
            Self::Fixed(policy) => to.numbered(1, policy),
            Self::ElasticOnly => to.byte(2),
        }
    }
}

impl AllocationType {
    /// All names that [`AllocationType::name`] can return.
    pub const NAMES: [&str; 3] = ["elastic", "fixed", "elastic-only"];

    /// Returns the name that users see and type, such as "fixed".
    pub fn name(self) -> &'static str {
        match self {
            Self::Elastic => "elastic",
            Self::Fixed(_) => "fixed",
            Self::ElasticOnly => "elastic-only",
        }
    }
}
