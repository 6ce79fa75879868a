//! One part of a request, and who has declared it.

use super::joined;
use berth_domain::address::AddressRange;
use berth_domain::id::PodNetworkingName;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, ClaimTemplate};
use berthd_facts::annotations::Said;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub enum Part<T> {
    /// Nobody has said anything.
    #[default]
    Open,
    Set(T, Source),
    /// An ADD that needs this part is refused.
    Invalid(Box<Refusal>),
}

#[derive(Clone, Debug)]
pub enum Source {
    Annotation(Said),
    Claim(Arc<Claim>),
    Template(Arc<ClaimTemplate>),
    Rule(PodNetworkingName),
    /// The pod's virtual machine or IPAMClaim.
    Owner,
    Default,
}

/// The addresses that an interface may have. An IP family that is not listed is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// At most one of each family, IPv4 first.
    Exactly(Vec<IpAddr>),
    /// A template's list, or an annotation's while the pod's place in it is unknown.
    Within(Vec<AddressRange>),
}

impl<T: Clone> Part<T> {
    pub(super) fn invalid(field: &'static str, reason: String) -> Self {
        Self::Invalid(Box::new(Refusal::Invalid { field, reason }))
    }

    /// The value, for callers to whom nonsense restricts nothing.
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

    /// The annotation that has set this part.
    pub fn annotation(&self) -> Option<&Said> {
        match self {
            Self::Set(_, Source::Annotation(said)) => Some(said),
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

    /// Takes the other part if this one is open.
    pub(super) fn or(&mut self, other: &Self) {
        if let Self::Open = self {
            self.clone_from(other);
        }
    }

    /// Takes the value if this part is open.
    pub(super) fn fill(&mut self, value: T, source: &Source) {
        if let Self::Open = self {
            *self = Self::Set(value, source.clone());
        }
    }

    /// The value and its source, in words.
    pub(super) fn described(&self, words: impl Fn(&T) -> String) -> Option<(String, String)> {
        match self {
            Self::Open => None,
            Self::Set(value, source) => Some((words(value), source.to_string())),
            Self::Invalid(refusal) => Some(("a corrected annotation".into(), refusal.to_string())),
        }
    }
}

impl<T: Clone> Part<Vec<T>> {
    /// An empty list leaves the part open.
    pub(super) fn fill_list(&mut self, list: &[T], source: &Source) {
        if !list.is_empty() {
            self.fill(list.to_vec(), source);
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Annotation(said) => write!(f, "annotation {}: {}", said.name, said.value),
            Self::Claim(claim) => write!(f, "claim {}", claim.name),
            Self::Template(template) => write!(f, "claim template {}", template.name),
            Self::Rule(name) => write!(f, "PodNetworking {name}"),
            Self::Owner => f.write_str("its virtual machine or IPAMClaim"),
            Self::Default => f.write_str("the default for a named address"),
        }
    }
}

impl Addresses {
    /// Whether an interface with these addresses has what is asked for.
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
