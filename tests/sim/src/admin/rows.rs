//! Draws the arguments of commands from a ledger's rows, so that many of them are accepted.

use crate::{cloud, make};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::choose::free_sets;
use berth_domain::id::*;
use berth_domain::row::{Allocation, Claim, Eni, Node, VSwitch};
use berth_testkit_core::random::Random;
use std::net::IpAddr;
use std::sync::Arc;

/// The name of a vSwitch, pool, rule and namespace that no pod of the fleet uses.
pub const ANNEX: &str = "annex";

pub struct Rows<'a> {
    pub ledger: &'a Ledger,
    pub random: &'a mut Random,
    /// Only the annex's vSwitch and claims are drawn, so the fleet's pods can still start afterwards.
    pub is_annex: bool,
}

pub fn text<T>(text: &str, make: fn(&str) -> Result<T, Error>) -> T {
    make(text).expect("plain") // fixed words and numbers
}

pub fn groups() -> Vec<SecurityGroup> {
    vec![text(cloud::SECURITY_GROUPS[0], SecurityGroup::new)]
}

impl<'a> Rows<'a> {
    pub fn pick<T>(&mut self, all: impl IntoIterator<Item = T>) -> Option<T> {
        let all = Vec::from_iter(all);
        let nth = self.random.below(all.len() as u64);
        all.into_iter().nth(nth as usize)
    }

    pub fn flag(&mut self) -> bool {
        self.random.chance(500)
    }

    /// One of a few names, so that later commands meet it again.
    pub fn word(&mut self) -> String {
        format!("{ANNEX}-{}", self.random.below(3))
    }

    pub fn vswitch(&mut self) -> Option<&'a Arc<VSwitch>> {
        let is_annex = self.is_annex;
        self.pick(
            self.ledger
                .vswitches()
                .filter(|row| !is_annex || row.name.as_str() == ANNEX),
        )
    }

    pub fn claim(&mut self) -> Option<&'a Arc<Claim>> {
        let is_annex = self.is_annex;
        self.pick(
            self.ledger
                .claims()
                .filter(|row| !is_annex || row.name.namespace.as_str() == ANNEX),
        )
    }

    pub fn node(&mut self) -> Option<&'a Arc<Node>> {
        self.pick(self.ledger.nodes())
    }

    pub fn eni(&mut self) -> Option<&'a Arc<Eni>> {
        self.pick(self.ledger.enis())
    }

    pub fn allocation(&mut self) -> Option<&'a Arc<Allocation>> {
        let node = self.node()?;
        self.pick(self.ledger.node_allocations(node.id))
    }

    /// A free address of each family, or one address in any state.
    pub fn addresses(&mut self, vswitch: &VSwitch) -> Option<Vec<IpAddr>> {
        match self.pick(self.ledger.addresses(vswitch.id)) {
            Some((address, _)) if self.random.chance(700) => Some(vec![address]),
            _ => free_sets(self.ledger, vswitch, &[], 1).ok(),
        }
    }

    pub fn range(&mut self, vswitch: &VSwitch) -> Option<AddressRange> {
        let first = self.addresses(vswitch)?[0];
        Some(AddressRange { first, last: first })
    }

    pub fn claim_name(&mut self) -> ClaimName {
        ClaimName {
            cluster: make::cluster(),
            namespace: text(ANNEX, Namespace::new),
            identity: ClaimIdentity::Pod(text(&self.word(), PodName::new)),
        }
    }
}
