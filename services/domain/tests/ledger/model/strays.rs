//! The part of the naive model and of its generator that resolves strays once a
//! recovery has closed.

use super::claims::{self, is_for};
use super::generated::policy;
use super::naive::{Kept, Model, Place};
use super::recovery::own_claim;
use berth_domain::command::Live;
use berth_domain::id::*;
use berth_domain::row::{Policy, ReportedBind};
use std::net::IpAddr;

/// The interface of a stray, and its node.
pub type StrayKey = (AttachmentKey, u64);

/// A sandbox that a node has reported, and that has not become an allocation yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strayed {
    pub live: Live,
    /// The revision at which the sandbox was reported.
    pub since: u64,
    /// The generation that the sandbox gets when it becomes an allocation.
    pub generation: u64,
}

impl Strayed {
    /// The name of the claim that is named after this sandbox.
    pub fn own_claim(&self) -> ClaimName {
        own_claim(&self.live.key, &self.live.pod)
    }

    fn reported_claim(&self) -> Option<&ClaimName> {
        self.live.bind.as_ref()?.claim.as_ref()
    }

    /// Returns a number that is higher the later the lost cluster bound this sandbox. An
    /// older agent reports no bind. Its sandbox ranks just above one that the servers
    /// had stopped listing.
    fn rank(&self) -> u64 {
        match &self.live.bind {
            Some(bind) if bind.generation == ReportedBind::OLDEST => 0,
            None => 1,
            Some(bind) => bind.generation.0,
        }
    }
}

impl Model {
    /// Resolves the strays as far as possible, if the command has affected one. `was` is the model
    /// before the command.
    pub fn resolve_strays(&mut self, was: &Self) {
        let differs = |address: &IpAddr| {
            self.contested(*address) && self.places.get(address) != was.places.get(address)
        };
        let is_touched = self.strays != was.strays
            || was.is_recovering()
            || self.vswitches.len() != was.vswitches.len()
            || self.places.keys().any(differs);
        if self.is_recovering() || !is_touched {
            return;
        }
        loop {
            let before = self.revision;
            for key in Vec::from_iter(self.strays.keys().cloned()) {
                if self.take_step(&key).is_some() {
                    self.revision += 1;
                }
            }
            if self.revision == before {
                return;
            }
        }
    }

    /// Returns `None` if the stray has to stay as it is.
    fn take_step(&mut self, key: &StrayKey) -> Option<()> {
        let stray = self.strays[key].clone();
        let addresses = &stray.live.addresses;
        if addresses.iter().any(|at| self.has_passed_on(&stray, *at)) {
            self.end_strays(std::slice::from_ref(key), 2_000);
            return Some(());
        }
        let has_rival = addresses.iter().any(|at| self.winner(*at) != Some(&stray));
        if has_rival || self.is_buried(&stray.live) {
            return None;
        }
        let holder = addresses.iter().find_map(|at| self.holder(*at));
        if let Some(earlier) = holder.or(self.sandboxes.get(&key.0)).cloned() {
            let bind = &earlier.bind;
            let is_namesake =
                *bind.key == key.0 && bind.node.0 != key.1 && bind.addresses != *addresses;
            let is_outdated = !is_namesake && self.is_outdated(earlier.generation, &stray);
            return is_outdated.then(|| self.end(&bind.key, 0, false));
        }
        let vswitch = self.vswitch_of(addresses)?;
        let claim = match addresses.iter().find_map(|at| self.claim_with(*at)) {
            Some(id) if is_its_claim(&self.claims[&id], &stray) => Some(id),
            Some(id) => return self.end_outdated_claim(id, &stray),
            None if self.restore_claim(&stray, vswitch).is_some() => return Some(()),
            None => None,
        };
        self.strays.remove(key);
        self.adopt((key.1, stray.generation), &stray.live, vswitch, claim);
        Some(())
    }

    fn holder(&self, address: IpAddr) -> Option<&super::naive::Sandbox> {
        let mut sandboxes = self.sandboxes.values();
        sandboxes.find(|row| row.bind.addresses.contains(&address))
    }

    fn claim_with(&self, address: IpAddr) -> Option<u64> {
        let mut claims = self.claims.iter();
        let found = claims.find(|(_, claim)| claim.addresses.contains(&address));
        found.map(|(id, _)| *id)
    }

    /// Returns true if a row with this generation comes from the backup, and the stray
    /// was bound later.
    fn is_outdated(&self, generation: u64, stray: &Strayed) -> bool {
        let bind = stray.live.bind.as_ref();
        generation <= self.recovery.follows
            && bind.is_some_and(|bind| bind.generation.0 > generation)
    }

    /// Returns the stray that got the address later than every other sandbox, if there is one.
    fn winner(&self, address: IpAddr) -> Option<&Strayed> {
        let mut users = Vec::from_iter(self.strays.values());
        users.retain(|stray| stray.live.addresses.contains(&address));
        users.sort_by_key(|stray| stray.rank());
        let last = users.pop()?;
        let is_tied = users.iter().any(|other| other.rank() == last.rank());
        let holder = self.holder(address);
        let beats_holder = holder.is_none_or(|row| self.is_outdated(row.generation, last));
        (!is_tied && beats_holder).then_some(last)
    }

    /// Returns true if the address is static, and has passed to a later pod than the stray.
    fn has_passed_on(&self, stray: &Strayed, address: IpAddr) -> bool {
        let Some(bind) = &stray.live.bind else {
            return false;
        };
        let was_dropped = bind.generation == ReportedBind::OLDEST;
        let is_static = bind.claim.is_some() || was_dropped && self.claim_with(address).is_some();
        let is_later = match (self.winner(address), self.holder(address)) {
            (Some(winner), _) => winner.rank() > stray.rank(),
            (None, Some(row)) => row.claim.is_some() && row.generation > bind.generation.0,
            (None, None) => false,
        };
        is_static && is_later
    }

    fn end_outdated_claim(&mut self, id: u64, stray: &Strayed) -> Option<()> {
        let claim = self.claims[&id].clone();
        (claim.holder.is_none() && self.is_outdated(claim.generation, stray)).then(|| {
            self.claims.remove(&id);
            self.cool(claim.vswitch, &claim.addresses);
        })
    }

    /// Creates the claim that the stray's agent reports, or first ends an older one of its name.
    fn restore_claim(&mut self, stray: &Strayed, vswitch: u64) -> Option<()> {
        let name = stray.reported_claim()?.clone();
        if !is_for(&name, &stray.own_claim()) {
            return None;
        }
        let reported = stray.live.bind.as_ref()?.policy;
        let policy = match &name.identity {
            ClaimIdentity::Slot { template, number } => {
                let mut templates = self.templates.iter();
                let row = templates.find(|row| row.name.name == *template)?;
                (*number < row.slots && row.vswitch.0 == vswitch).then_some(row.policy)?
            }
            _ if claims::check_policy(&name, reported).is_ok() => reported,
            _ => Policy::Never,
        };
        if let Some(id) = self.id_of(&name) {
            return self.end_outdated_claim(id, stray);
        }
        let (id, addresses) = (self.revision + 1, &stray.live.addresses);
        for address in addresses {
            self.places.insert(*address, Place::Disputed(id));
        }
        let claim = Kept {
            is_used: true,
            is_policy_assumed: policy == Policy::Never && !claims::is_slot(&name),
            ..self.new_claim(name, vswitch, addresses, policy, id)
        };
        self.claims.insert(id, claim);
        Some(())
    }
}

fn is_its_claim(claim: &Kept, stray: &Strayed) -> bool {
    // An agent is not told about a claim that is created for its running pod, so such a claim
    // may be missing from the report. But an agent that remembers the bind would report a slot
    // or a key.
    let is_remembered = stray.live.bind.as_ref().is_some_and(|bind| {
        bind.generation != ReportedBind::OLDEST && bind.generation != ReportedBind::NEWEST
    });
    let is_named = match stray.reported_claim() {
        Some(name) => *name == claim.name,
        None => !claims::is_shared(&claim.name) || !is_remembered,
    };
    is_named && claim.addresses == stray.live.addresses && is_for(&claim.name, &stray.own_claim())
}

// === generated ===

/// Generates the bind that an agent remembers for a sandbox. Most such binds are newer
/// than the backup.
pub fn remembered(live: &Live, byte: u8, model: &Model) -> Option<ReportedBind> {
    let generation = match byte % 11 {
        // An agent of an older release remembers no binds.
        0 => return None,
        1 => ReportedBind::OLDEST,
        2 => ReportedBind::NEWEST,
        3 => Generation(2 + u64::from(byte % 32)),
        _ => Generation(model.recovery.follows + 2 + u64::from(byte % 5)),
    };
    let own = own_claim(&live.key, &live.pod);
    let identity = match byte % 7 {
        0..=1 => Some(own.identity.clone()),
        2 => Some(claims::identity(224 + byte % 32)),
        _ => None,
    };
    Some(ReportedBind {
        generation,
        claim: identity.map(|identity| ClaimName { identity, ..own }),
        policy: policy(byte / 16),
        is_standby: false,
        subnets: Vec::new(),
    })
}
