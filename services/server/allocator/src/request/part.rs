//! One part of an address request, such as its vSwitches or release policy, together with the
//! source that set it.

use super::joined;
use berth_domain::address::AddressRange;
use berth_domain::id::PodNetworkingName;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimTemplate};
use berthd_facts::annotations::InterfaceAnnotation;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub enum Part<T> {
    /// No source has set this part.
    #[default]
    Open,
    Set(T, Source),
    /// The source has an invalid value. An ADD that needs this part fails with this error.
    Invalid(Box<Refusal>),
}

#[derive(Clone, Debug)]
pub enum Source {
    Annotation(InterfaceAnnotation),
    Claim(Arc<Claim>),
    Template(Arc<ClaimTemplate>),
    Rule(PodNetworkingName),
    /// The pod's virtual machine or IPAMClaim.
    Owner,
    Default,
}

/// The addresses that an interface may have. An IP family that is not listed is unrestricted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Exactly these addresses. There is at most one per IP family, with IPv4 first.
    Exactly(Vec<IpAddr>),
    /// Any address in these ranges. The ranges come from a claim template, or from the address list
    /// in a pod's annotation. The list is used in this way as long as the pod's position in it is
    /// unknown.
    Within(Vec<AddressRange>),
}

impl<T: Clone> Part<T> {
    pub(super) fn invalid(field: &'static str, reason: String) -> Self {
        Self::Invalid(Box::new(Refusal::Invalid { field, reason }))
    }

    /// Returns the value if it is set. An invalid value is treated as unset.
    pub fn get(&self) -> Option<&T> {
        self.checked().ok()?
    }

    pub fn checked(&self) -> Result<Option<&T>, Refusal> {
        match self {
            Self::Open => Ok(None),
            Self::Set(value, _) => Ok(Some(value)),
            Self::Invalid(refusal) => Err((**refusal).clone()),
        }
    }

    /// Returns the annotation that set this part, if its source is an annotation.
    pub fn annotation(&self) -> Option<&InterfaceAnnotation> {
        match self {
            Self::Set(_, Source::Annotation(annotation)) => Some(annotation),
            _ => None,
        }
    }

    pub(super) fn map<U>(self, change: impl FnOnce(T) -> U) -> Part<U> {
        match self {
            Self::Open => Part::Open,
            Self::Set(value, source) => Part::Set(change(value), source),
            Self::Invalid(refusal) => Part::Invalid(refusal),
        }
    }

    /// Copies `other` into this part if this part is still unset.
    pub(super) fn or(&mut self, other: &Self) {
        if let Self::Open = self {
            self.clone_from(other);
        }
    }

    /// Sets the value and its source if this part is still unset.
    pub(super) fn fill(&mut self, value: T, source: &Source) {
        if let Self::Open = self {
            *self = Self::Set(value, source.clone());
        }
    }

    /// Returns descriptions of the value and of its source, or `None` if this part is unset.
    pub(super) fn described(&self, describe: impl Fn(&T) -> String) -> Option<(String, String)> {
        match self {
            Self::Open => None,
            Self::Set(value, source) => Some((describe(value), source.to_string())),
            Self::Invalid(refusal) => Some(("a corrected annotation".into(), refusal.to_string())),
        }
    }
}

impl<T: Clone> Part<Vec<T>> {
    /// Sets the list and its source if this part is still unset, and the list is not empty.
    pub(super) fn fill_list(&mut self, list: &[T], source: &Source) {
        if !list.is_empty() {
            self.fill(list.to_vec(), source);
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Annotation(annotation) => {
                write!(f, "annotation {}: {}", annotation.name, annotation.value)
            }
            Self::Claim(claim) => write!(f, "claim {}", claim.name),
            Self::Template(template) => write!(f, "claim template {}", template.name),
            Self::Rule(name) => write!(f, "PodNetworking {name}"),
            Self::Owner => f.write_str("its virtual machine or IPAMClaim"),
            Self::Default => f.write_str("the default for a named address"),
        }
    }
}

impl Addresses {
    /// Returns true if an interface with the addresses `held` satisfies this requirement.
    pub fn are_met_by(&self, held: &[IpAddr]) -> bool {
        match self {
            Self::Exactly(addresses) => addresses.iter().all(|at| held.contains(at)),
            Self::Within(ranges) => held.iter().all(|at| {
                let is_listed = ranges
                    .iter()
                    .any(|range| range.first.is_ipv4() == at.is_ipv4());
                !is_listed || ranges.iter().any(|range| range.contains(*at))
            }),
        }
    }

    pub(super) fn first(&self) -> Option<IpAddr> {
        match self {
            Self::Exactly(addresses) => addresses.first().copied(),
            Self::Within(ranges) => ranges.first().map(|range| range.first),
        }
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exactly(addresses) => write!(f, "address {}", joined(addresses, " and ")),
            Self::Within(ranges) => write!(f, "an address of {}", joined(ranges, ", ")),
        }
    }
}
