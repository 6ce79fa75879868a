//! The naive model's part for what is lent to node agents.

use super::naive::{Answer, Model, Place, Said};
use berth_domain::command::*;

/// On whose word lent addresses are bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Nobodys,
    Offered,
    Given,
}

impl Model {
    pub fn lend(&mut self, lend: &Lend, next: u64) -> Answer {
        self.available()?;
        let addresses = &lend.addresses;
        let repeats = (1..addresses.len()).any(|at| addresses[..at].contains(&addresses[at]));
        if addresses.is_empty() || repeats {
            return Err("Invalid");
        }
        let node = lend.node.0;
        self.nodes.get(&node).ok_or("NotFound")?;
        if self
            .speaks(node)
            .is_none_or(|row| row.epoch != lend.session.0)
        {
            return Err("SessionOver");
        }
        let mut rows = 0;
        for address in addresses {
            let after = match (self.places.get(address), lend.returned) {
                (Some(Place::Idle(at)), None) if *at == node => Place::Lent(node, next),
                (Some(Place::Lent(at, since)), Some(seen)) if *at == node && *since <= seen.0 => {
                    Place::Idle(node)
                }
                (_, Some(_)) => continue,
                _ => return Err("Taken"),
            };
            self.places.insert(*address, after);
            rows += 1;
        }
        Ok(Said::Rows(rows))
    }

    pub fn bind_lent(&mut self, lent: &BindLent, next: u64) -> Answer {
        let is_given = lent.given_wall_ms.is_some();
        if lent.bind.session.is_none() || is_given && lent.bind.claim != BindClaim::None {
            return Err("Invalid");
        }
        let word = if is_given { Word::Given } else { Word::Offered };
        self.bind_by(&lent.bind, word, next)
    }

    /// Some of a node's addresses are in its agent's hands.
    pub fn has_lent(&self, node: u64) -> bool {
        let mut places = self.places.values();
        places.any(|place| matches!(place, Place::Lent(at, _) if *at == node))
    }

    /// Its node is gone for good: nobody knows which of them pods have.
    pub fn cool_lent(&mut self, node: u64) {
        for (address, place) in self.places.clone() {
            let vswitches = self.vswitches.keys().copied();
            let mut of_it = vswitches.filter(|id| self.usable(*id).contains(&address));
            if matches!(place, Place::Lent(at, _) if at == node) {
                let vswitch = of_it.next().expect("it has one");
                self.cool(vswitch, &[address]);
            }
        }
    }
}
