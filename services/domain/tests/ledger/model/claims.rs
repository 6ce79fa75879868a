//! The part of the naive model and of its generator for claims that several pods may have, and for what is done with claims.

use super::generated::{Raw, chosen, policy, some_vswitch};
use super::naive::{Answer, Kept, Model, Said, Sandbox};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{ClaimTemplate, Overflow, Policy};
use std::net::IpAddr;

/// Returns true if the claim `name` may be used by the sandbox whose own claim would be called
/// `own`. A pod's claim fits any of the pod's interfaces, and a secondary interface's claim fits
/// any of its secondary interfaces.
pub fn is_for(name: &ClaimName, own: &ClaimName) -> bool {
    let is_near = name.cluster == own.cluster && name.namespace == own.namespace;
    let is_its_pods = match (&name.identity, &own.identity) {
        (ClaimIdentity::Pod(pod), ClaimIdentity::Interface(its)) => *pod == its.pod,
        (ClaimIdentity::Interface(of), ClaimIdentity::Interface(its)) => of.pod == its.pod,
        _ => false,
    };
    name == own || is_near && (is_its_pods || is_shared(name))
}

pub fn is_shared(name: &ClaimName) -> bool {
    matches!(
        name.identity,
        ClaimIdentity::Slot { .. } | ClaimIdentity::Key(_)
    )
}

pub fn check_policy(name: &ClaimName, policy: Policy) -> Result<(), &'static str> {
    match (&name.identity, policy) {
        (ClaimIdentity::Key(_), Policy::Delete | Policy::OnScaleDown) => Err("Invalid"),
        (ClaimIdentity::Slot { .. }, Policy::Delete) => Err("Invalid"),
        _ => Ok(()),
    }
}

pub fn is_slot(name: &ClaimName) -> bool {
    matches!(name.identity, ClaimIdentity::Slot { .. })
}

/// What a request asks for: which free addresses it takes the leader chooses anew each time.
pub fn asked(command: &Command) -> Command {
    let mut asked = command.clone();
    match &mut asked {
        Command::SetClaimTemplate(set) => set.addresses.clear(),
        Command::MoveClaim(moved) => moved.addresses.clear(),
        _ => {}
    }
    asked
}

// === impl Model ===

impl Model {
    /// A claim of this name may be made, by hand.
    pub fn check_new(&self, name: &ClaimName, policy: Policy) -> Result<(), &'static str> {
        if is_slot(name) {
            return Err("Invalid");
        }
        if self.claims.values().any(|claim| claim.name == *name) {
            return Err("AlreadyExists");
        }
        check_policy(name, policy)
    }

    /// Builds a claim that no pod has used yet.
    pub fn new_claim(
        &self,
        name: ClaimName,
        vswitch: u64,
        addresses: &[IpAddr],
        policy: Policy,
        revision: u64,
    ) -> Kept {
        Kept {
            name,
            vswitch,
            addresses: addresses.to_vec(),
            policy,
            holder: None,
            settled: self.now,
            release: None,
            generation: revision,
            is_used: false,
            is_by_add: false,
            is_policy_assumed: false,
        }
    }

    pub fn create_claim(&mut self, create: &CreateClaim, next: u64) -> Answer {
        self.check_new(&create.name, create.policy)?;
        let (vswitch, addresses) = (create.vswitch.0, &create.addresses);
        let mut claim =
            self.new_claim(create.name.clone(), vswitch, addresses, create.policy, next);
        let is_meant = |pod: &&Sandbox| {
            pod.claim.is_none() && pod.bind.vswitch.0 == vswitch && pod.bind.addresses == *addresses
        };
        match self.running_owner(&create.name).filter(is_meant).cloned() {
            Some(pod) => {
                self.available()?;
                claim.give_to(&pod.bind.key, pod.generation);
                self.sandboxes.get_mut(&pod.bind.key).expect("found").claim = Some(next);
            }
            None => self.keep(vswitch, next, addresses)?,
        }
        self.claims.insert(next, claim);
        Ok(Said::Done)
    }

    /// Returns the sandbox that the claim `name` is named after, or `None` unless exactly one
    /// matches. If a pod has a single interface, the pod's plain name matches that interface.
    fn running_owner(&self, name: &ClaimName) -> Option<&Sandbox> {
        let pod = name.pod()?;
        let mut found = Vec::from_iter(self.sandboxes.values());
        found.retain(|row| row.bind.pod.name == *pod);
        if found.len() != 1 || !matches!(name.identity, ClaimIdentity::Pod(_)) {
            found.retain(|row| Self::own_name(&row.bind) == *name);
        }
        found.pop().filter(|_| found.is_empty())
    }

    /// Returns true if the bind must use the claim that is named after its interface. A secondary
    /// interface need not if that claim is in another vSwitch, or if another interface of the same
    /// sandbox has the claim.
    fn must_use_own_claim(&self, bind: &Bind) -> bool {
        let Some(id) = self.id_of(&Self::own_name(bind)) else {
            return false;
        };
        let claim = &self.claims[&id];
        let is_siblings = claim.holder.as_ref().is_some_and(|key| {
            key.container == bind.key.container && key.interface != bind.key.interface
        });
        bind.key.interface.as_str() == "eth0" || claim.vswitch == bind.vswitch.0 && !is_siblings
    }

    /// What a bind names that several pods may have, and the policy if it is made by it.
    pub fn shared(&self, bind: &Bind) -> Result<Option<(ClaimName, Policy)>, &'static str> {
        let named = |identity| ClaimName {
            cluster: bind.key.cluster.clone(),
            namespace: bind.pod.namespace.clone(),
            identity,
        };
        match &bind.claim {
            BindClaim::Slot {
                template,
                number,
                workload,
            } => {
                let is_it = |row: &&ClaimTemplate| row.name.name == *template;
                let row = self.templates.iter().find(is_it).ok_or("Taken")?;
                let is_own = row.workload == *workload && row.vswitch == bind.vswitch;
                if !is_own || *number >= row.slots {
                    return Err("Taken");
                }
                let (template, number) = (template.clone(), *number);
                let name = named(ClaimIdentity::Slot { template, number });
                Ok(Some((name, row.policy)))
            }
            BindClaim::Key { key, policy } => {
                let name = named(ClaimIdentity::Key(key.clone()));
                check_policy(&name, *policy)?;
                Ok(Some((name, *policy)))
            }
            _ => Ok(None),
        }
    }

    /// Who has to be gone for this bind joins `ended`.
    pub fn check_claim(
        &self,
        bind: &Bind,
        ended: &mut Vec<AttachmentKey>,
    ) -> Result<(), &'static str> {
        let own = Self::own_name(bind);
        let has_own = self.must_use_own_claim(bind);
        let id = match &bind.claim {
            BindClaim::None if has_own => return Err("Taken"),
            BindClaim::New { .. } if self.id_of(&own).is_some() => return Err("Taken"),
            BindClaim::None => return Ok(()),
            BindClaim::New { name, .. } if *name != own => return Err("Invalid"),
            BindClaim::New { .. } => return Ok(()),
            BindClaim::Existing(id) | BindClaim::Elsewhere(id) => id.0,
            BindClaim::Owned { .. } | BindClaim::Standby { .. } => unreachable!("not generated"),
            BindClaim::Slot { .. } | BindClaim::Key { .. } if has_own => return Err("Taken"),
            BindClaim::Slot { .. } | BindClaim::Key { .. } => {
                match self.shared(bind)?.and_then(|(name, _)| self.id_of(&name)) {
                    Some(id) => id,
                    None => return Ok(()),
                }
            }
        };
        let claim = self.claims.get(&id).ok_or("Taken")?;
        let leaves = matches!(bind.claim, BindClaim::Elsewhere(_));
        if leaves && claim.vswitch == bind.vswitch.0 {
            return Err("Taken");
        }
        if leaves || matches!(bind.claim, BindClaim::Existing(_)) {
            if is_shared(&claim.name) {
                return Err("Taken");
            }
            if !is_for(&claim.name, &own) {
                return Err("Invalid");
            }
        }
        if !leaves && (claim.vswitch != bind.vswitch.0 || claim.addresses != bind.addresses) {
            return Err("Taken");
        }
        if claim.addresses.iter().any(|at| self.contested(*at)) {
            return Err("HeldByLiveHolder");
        }
        match &claim.holder {
            None if claim.settled > self.now => Err("HeldByLiveHolder"),
            None => Ok(()),
            Some(key) if ended.contains(key) => Ok(()),
            Some(key) => {
                let holder = &self.sandboxes[key].bind;
                let rebooted = holder.node == bind.node && holder.boot != bind.boot;
                if rebooted || self.is_silent(&self.sandboxes[key]) {
                    ended.push(key.clone());
                    return Ok(());
                }
                Err("HeldByLiveHolder")
            }
        }
    }

    /// What a claim has in another vSwitch than that cools.
    pub fn leave(&mut self, id: u64, vswitch: u64) {
        let claim = self.claims[&id].clone();
        if claim.vswitch != vswitch {
            self.cool(claim.vswitch, &claim.addresses);
        }
    }

    pub fn id_of(&self, name: &ClaimName) -> Option<u64> {
        let mut claims = self.claims.iter();
        claims
            .find(|(_, claim)| claim.name == *name)
            .map(|(id, _)| *id)
    }

    fn restart(&mut self, id: u64, policy: Policy) {
        let now = self.now;
        let claim = self.claims.get_mut(&id).expect("listed");
        if claim.policy != policy && claim.holder.is_none() {
            claim.release = match policy {
                Policy::Ttl { ttl_ms } if claim.is_used => Some(now + ttl_ms),
                _ => None,
            };
        }
        (claim.policy, claim.is_policy_assumed) = (policy, false);
    }

    fn keep(&mut self, vswitch: u64, id: u64, addresses: &[IpAddr]) -> Result<(), &'static str> {
        self.families(vswitch, addresses)?;
        self.hold(vswitch, id, addresses)
    }

    fn hold(&mut self, vswitch: u64, id: u64, addresses: &[IpAddr]) -> Result<(), &'static str> {
        for address in addresses {
            self.given(vswitch, *address)?;
            if !self.is_free(*address) {
                return Err("AddressInUse");
            }
            self.available()?;
            self.places.insert(*address, super::naive::Place::Held(id));
        }
        Ok(())
    }

    fn end_slot(&mut self, name: &ClaimName) -> Result<(), &'static str> {
        let Some(id) = self.id_of(name) else {
            return Ok(());
        };
        if self.claims[&id].holder.is_some() {
            return Err("InUse");
        }
        let claim = self.claims.remove(&id).expect("found");
        self.cool(claim.vswitch, &claim.addresses);
        Ok(())
    }

    pub fn set_template(&mut self, set: &SetClaimTemplate, next: u64) -> Answer {
        let row = &set.template;
        if row.slots == 0 || row.slots > 256 || row.policy == Policy::Delete {
            return Err("Invalid");
        }
        for other in &self.templates {
            let mut slots =
                (0..other.slots).filter_map(|number| self.id_of(&other.name.slot(number)));
            let is_in_use = slots.any(|id| self.claims[&id].holder.is_some());
            let is_changed =
                other.workload != row.workload && is_in_use || other.vswitch != row.vswitch;
            let is_second = other.workload == row.workload && other.vswitch == row.vswitch;
            if (other.name == row.name && is_changed) || (other.name != row.name && is_second) {
                return Err("Invalid");
            }
        }
        let vswitch = row.vswitch.0;
        self.vswitches.get(&vswitch).ok_or("NotFound")?;
        let known = self
            .templates
            .iter()
            .position(|other| other.name == row.name);
        let before = known.map(|place| self.templates.remove(place));
        for number in 0..before.map_or(0, |before| before.slots) {
            let name = row.name.slot(number);
            match self.id_of(&name) {
                Some(id) if number < row.slots => self.restart(id, row.policy),
                _ => self.end_slot(&name)?,
            }
        }
        self.templates.push(row.clone());
        let names = (0..row.slots).map(|number| row.name.slot(number));
        let missing: Vec<ClaimName> = names.filter(|name| self.id_of(name).is_none()).collect();
        let both =
            self.vswitches[&vswitch].ipv4.is_some() && self.vswitches[&vswitch].ipv6.is_some();
        let width = if both { 2 } else { 1 };
        let given = &set.addresses;
        let repeats = (1..given.len()).any(|at| given[..at].contains(&given[at]));
        if given.len() != missing.len() * width || repeats {
            return Err("Invalid");
        }
        for (place, name) in missing.into_iter().enumerate() {
            let id = next + ((place as u64) << 56);
            let addresses = &given[place * width..(place + 1) * width];
            self.keep(vswitch, id, addresses)?;
            let claim = self.new_claim(name, vswitch, addresses, row.policy, next);
            self.claims.insert(id, claim);
        }
        Ok(Said::Done)
    }

    pub fn delete_template(&mut self, delete: &DeleteClaimTemplate) -> Answer {
        let place = { self.templates.iter() }.position(|row| row.name == delete.name);
        let row = self.templates.remove(place.ok_or("NotFound")?);
        for number in 0..row.slots {
            self.end_slot(&row.name.slot(number))?;
        }
        Ok(Said::Done)
    }

    pub fn extend_claim(&mut self, extend: &ExtendClaim) -> Answer {
        let id = extend.claim.0;
        let name = self.claims.get(&id).ok_or("NotFound")?.name.clone();
        if let Some(policy) = extend.policy {
            if is_slot(&name) {
                return Err("Invalid");
            }
            check_policy(&name, policy)?;
            self.restart(id, policy);
        }
        let now = self.now;
        let claim = self.claims.get_mut(&id).expect("found");
        claim.is_by_add &= extend.policy.is_none();
        if let Some(for_ms) = extend.for_ms {
            if !matches!(claim.policy, Policy::Ttl { .. }) || claim.holder.is_some() {
                return Err("Invalid");
            }
            // A used claim without an expiry time gets one.
            let release = claim.release.or(claim.is_used.then_some(0));
            claim.release = release.map(|at| at.max(now + for_ms));
        }
        Ok(Said::Done)
    }

    pub fn transfer_claim(&mut self, transfer: &TransferClaim) -> Answer {
        let id = transfer.claim.0;
        let claim = self.claims.get(&id).ok_or("NotFound")?.clone();
        if is_slot(&claim.name) {
            return Err("Invalid");
        }
        self.check_new(&transfer.to, claim.policy)?;
        if let Some(key) = &claim.holder {
            if !transfer.override_holder {
                return Err("InUse");
            }
            let holder = self.sandboxes[key].bind.clone();
            self.end(key, 0, false);
            self.bury(key, &holder.boot, holder.invoked_at_ms);
        }
        // A transferred claim counts as unused until a pod of its new owner gets it.
        let claim = self.claims.get_mut(&id).expect("found");
        (claim.name, claim.release) = (transfer.to.clone(), None);
        (claim.is_used, claim.is_by_add, claim.is_policy_assumed) = (false, false, false);
        Ok(Said::Done)
    }

    pub fn move_claim(&mut self, moved: &MoveClaim) -> Answer {
        let id = moved.claim.0;
        let claim = self.claims.get(&id).ok_or("NotFound")?.clone();
        if is_slot(&claim.name) {
            return Err("Invalid");
        }
        if claim.holder.is_some() {
            return Err("InUse");
        }
        self.vswitches.get(&moved.vswitch.0).ok_or("NotFound")?;
        let mut lost = claim.addresses.clone();
        let mut gained = moved.addresses.clone();
        // A dual-stack claim can keep one of its addresses.
        if lost != gained {
            lost.retain(|at| !moved.addresses.contains(at));
            gained.retain(|at| !claim.addresses.contains(at));
        }
        self.cool(claim.vswitch, &lost);
        self.families(moved.vswitch.0, &moved.addresses)?;
        self.hold(moved.vswitch.0, id, &gained)?;
        let claim = self.claims.get_mut(&id).expect("found");
        (claim.vswitch, claim.is_by_add) = (moved.vswitch.0, false);
        claim.addresses.clone_from(&moved.addresses);
        Ok(Said::Done)
    }
}

// === generated ===

fn name<T>(text: &str, make: fn(&str) -> Result<T, Error>) -> T {
    make(text).expect("a name")
}

fn template(byte: u8) -> ClaimTemplateName {
    ClaimTemplateName {
        cluster: name("default", ClusterName::new),
        namespace: name("default", Namespace::new),
        name: name(if byte < 240 { "web" } else { "api" }, TemplateName::new),
    }
}

fn workload(byte: u8) -> WorkloadName {
    let text = if byte < 235 {
        "Deployment/web"
    } else {
        "Deployment/api"
    };
    name(text, WorkloadName::new)
}

fn key_name(byte: u8) -> ClaimKey {
    name(["vip", "mail"][usize::from(byte % 2)], ClaimKey::new)
}

/// Whose a claim is to be: a pod's, a key's, now and then a slot's.
pub fn identity(byte: u8) -> ClaimIdentity {
    match byte {
        0..=179 => ClaimIdentity::Pod(name(&format!("web-{}", byte % 5), PodName::new)),
        180..=199 => ClaimIdentity::of_interface(
            name(&format!("web-{}", byte % 5), PodName::new),
            name("net1", InterfaceName::new),
        ),
        200..=245 => ClaimIdentity::Key(key_name(byte)),
        _ => template(byte).slot(0).identity,
    }
}

/// A bind of a slot or a key in place of what was made, mostly with the addresses that it has.
pub fn share(bind: &mut Bind, [_, a, b, c, _, _, f, g, ..]: Raw, model: &Model) {
    bind.claim = match a % 3 {
        0 => BindClaim::Key {
            key: key_name(b),
            policy: policy(c),
        },
        _ => BindClaim::Slot {
            template: template(c).name,
            number: u32::from(b % 4),
            workload: workload(f),
        },
    };
    let row = model.templates.first();
    if let (Some(row), BindClaim::Slot { .. }) = (row, &bind.claim) {
        bind.vswitch = row.vswitch;
        bind.addresses = chosen(row.vswitch.0, g, Some(bind.node), model);
    }
    if let Ok(Some((name, _))) = model.shared(bind)
        && let Some(id) = model.id_of(&name).filter(|_| g < 240)
    {
        let claim = &model.claims[&id];
        bind.vswitch = VSwitchId(claim.vswitch);
        bind.addresses.clone_from(&claim.addresses);
    }
}

/// What is done with claims and templates that are there, or are not.
pub fn change([_, a, b, c, d, e, f, g, ..]: Raw, model: &Model) -> Command {
    let ids: Vec<u64> = model.claims.keys().copied().collect();
    let claim = ids.get(usize::from(b) % ids.len().max(1)).copied();
    let claim = ClaimId(claim.unwrap_or(u64::from(b)));
    match a {
        0..=99 => set_template([b, c, d, e, f, g], model),
        100..=114 => Command::DeleteClaimTemplate(DeleteClaimTemplate { name: template(c) }),
        115..=160 => Command::ExtendClaim(ExtendClaim {
            claim,
            policy: (c < 128).then(|| policy(d)),
            for_ms: (e < 160).then(|| u64::from(f) * 100),
        }),
        161..=210 => Command::TransferClaim(TransferClaim {
            claim,
            to: ClaimName {
                cluster: name("default", ClusterName::new),
                namespace: name("default", Namespace::new),
                identity: identity(c),
            },
            override_holder: d % 2 == 0,
        }),
        _ => {
            let vswitch = some_vswitch(c, model);
            Command::MoveClaim(MoveClaim {
                claim,
                vswitch,
                addresses: chosen(vswitch.0, g, None, model),
            })
        }
    }
}

fn set_template([b, c, d, e, f, g]: [u8; 6], model: &Model) -> Command {
    let name = template(c);
    let known = model.templates.iter().find(|row| row.name == name);
    let vswitch = known.filter(|_| f < 240).map(|row| row.vswitch);
    let vswitch = vswitch.unwrap_or_else(|| some_vswitch(b, model));
    let template = ClaimTemplate {
        workload: workload(c),
        vswitch,
        slots: u32::from(d % 4),
        overflow: Overflow::Wait,
        policy: policy(e),
        name,
        security_groups: Vec::new(),
        selector: None,
        ranges: Vec::new(),
    };
    let names = (0..template.slots).map(|number| template.name.slot(number));
    let missing = names.filter(|name| model.id_of(name).is_none()).count();
    let free: Vec<IpAddr> = { model.usable(vswitch.0).into_iter() }
        .filter(|at| model.is_free(*at) || g > 230)
        .collect();
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = free.into_iter().partition(IpAddr::is_ipv4);
    let sets = (0..missing).flat_map(|place| [v4.get(place), v6.get(place)].into_iter().flatten());
    let mut addresses: Vec<IpAddr> = sets.copied().collect();
    if f > 245 {
        addresses.pop();
    }
    Command::SetClaimTemplate(SetClaimTemplate {
        template,
        addresses,
        adopted: Vec::new(),
    })
}
