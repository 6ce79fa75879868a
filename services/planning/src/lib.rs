//! Helps to plan a cluster before it exists. This crate computes how many pods an instance type can
//! hold, and checks an address plan for mistakes.
//!
//! It knows nothing of the ledger or the cloud. So `berthctl` can give the same answers as a server
//! without contacting one.

mod capacity;
mod plan;

pub use capacity::capacity;
pub use plan::{instance_types, validate};

use berth_domain::capacity::{InstanceLimits, NodeMode, catalogue};
use berth_domain::id::{self, InstanceType};
use berth_domain::outcome::Refusal;
use std::fmt::Display;

type Decoded<T> = Result<T, Refusal>;

/// A function that looks up the network limits of an instance type, and returns `None` if the type
/// is unknown.
pub type LimitsLookup<'a> = &'a dyn Fn(&InstanceType) -> Option<InstanceLimits>;

/// Looks up an instance type's limits in the built-in catalogue, which needs no access to the
/// cloud.
pub fn catalogue_limits(instance_type: &InstanceType) -> Option<InstanceLimits> {
    catalogue::find(instance_type.as_str())
}

/// Parses a node mode from its name in the API. `field` is the request field to name in the error.
pub fn node_mode(field: &'static str, text: &str) -> Decoded<NodeMode> {
    let known = NodeMode::ALL.into_iter().find(|mode| mode.as_str() == text);
    known.ok_or_else(|| {
        let modes = NodeMode::ALL.map(NodeMode::as_str).join(", ");
        invalid(
            field,
            format_args!("{text:?} is not supported; use one of {modes}"),
        )
    })
}

/// Looks up the limits of an instance type with `known`. Fails if the name is empty or unknown. For
/// an unknown name, the error suggests similar names.
pub fn limits(instance_type: &InstanceType, known: LimitsLookup<'_>) -> Decoded<InstanceLimits> {
    match instance_type.as_str() {
        "" => Err(invalid(
            "instance_type",
            "required, for example ecs.g7.large",
        )),
        name => known(instance_type)
            .ok_or_else(|| invalid("instance_type", catalogue::describe_unknown(name))),
    }
}

fn invalid(field: &'static str, reason: impl Display) -> Refusal {
    Refusal::Invalid {
        field,
        reason: reason.to_string(),
    }
}

fn name<T>(field: &'static str, text: &str, new: fn(&str) -> Result<T, id::Error>) -> Decoded<T> {
    new(text).map_err(|error| invalid(field, error))
}
