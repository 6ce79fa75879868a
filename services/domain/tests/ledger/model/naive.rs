//! What the ledger should do, written as plainly as possible: maps, loops, no indexes, no code of the ledger.

use super::claims::asked;
use super::interfaces::{asked_by, is_of_its_pod};
use super::lending::Word as By;
use super::sessions::Spoken;
use super::strays::{StrayKey, Strayed};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{ClaimTemplate, Policy};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// An answer, reduced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    Bound(bool, Vec<IpAddr>),
    AllBound(Vec<(bool, Vec<IpAddr>)>),
    Released(bool),
    Rows(u32),
    Confirmed(u32, u32, u32),
    Done,
    Refused(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    Free(u64),
    Idle(u64),
    /// To whose agent, and since when.
    Lent(u64, u64),
    Bound(AttachmentKey),
    Cooling(u64),
    Foreign(u64),
    Held(u64),
    Disputed(u64),
    Quarantined,
}

/// The last recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The last revision of the data that were recovered.
    pub follows: u64,
    pub began: u64,
    pub waiting: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
pub struct Sandbox {
    pub bind: Bind,
    pub generation: u64,
    pub claim: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Kept {
    pub name: ClaimName,
    pub vswitch: u64,
    pub addresses: Vec<IpAddr>,
    pub policy: Policy,
    pub holder: Option<AttachmentKey>,
    pub settled: u64,
    pub release: Option<u64>,
    /// The generation of the claim's last holder, or else the revision that created the claim.
    pub generation: u64,
    /// True if a pod of the present owner has used the claim. Until then, no policy
    /// deletes the claim.
    pub is_used: bool,
    /// True if an ADD created the claim, and no command has set its policy, owner
    /// or addresses since.
    pub is_by_add: bool,
    /// True if a recovery created the claim, with a policy that may only be a default.
    pub is_policy_assumed: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub now: u64,
    /// The revision that the command, or its latest step, takes if it changes something.
    pub revision: u64,
    pub vswitches: BTreeMap<u64, CreateVSwitch>,
    pub nodes: BTreeMap<u64, RegisterNode>,
    pub places: BTreeMap<IpAddr, Place>,
    pub sandboxes: BTreeMap<AttachmentKey, Sandbox>,
    pub claims: BTreeMap<u64, Kept>,
    /// Key → boot, invoked, expires.
    pub tombstones: BTreeMap<AttachmentKey, (BootId, u64, u64)>,
    pub requests: BTreeMap<RequestId, (Command, Said, u64)>,
    pub strays: BTreeMap<StrayKey, Strayed>,
    pub recovery: Recovered,
    pub cluster: Option<ClusterId>,
    pub sessions: BTreeMap<u64, Spoken>,
    pub templates: Vec<ClaimTemplate>,
}

impl Kept {
    pub fn give_to(&mut self, holder: &AttachmentKey, generation: u64) {
        (self.holder, self.release) = (Some(holder.clone()), None);
        (self.generation, self.is_used) = (generation, true);
    }
}

pub type Answer = Result<Said, &'static str>;

impl Model {
    pub fn apply(&mut self, header: &Header, proposal: &Proposal, next: Revision) -> Said {
        self.now = self.now.max(header.ledger_time_ms);
        if !proposal.request_id.as_str().is_empty()
            && let Some((command, said, _)) = self.requests.get(&proposal.request_id)
        {
            return if asked(command) == asked(&proposal.command) {
                said.clone()
            } else {
                Said::Refused("Invalid")
            };
        }
        self.revision = next.0;
        let before = self.clone();
        let said = match self.decide(&proposal.command, next.0) {
            Ok(said) => said,
            Err(refused) => {
                *self = before;
                return Said::Refused(refused);
            }
        };
        if !proposal.request_id.as_str().is_empty() && !self.same_rows(&before) {
            let row = (proposal.command.clone(), said.clone(), self.now + 600_000);
            self.requests.insert(proposal.request_id.clone(), row);
        }
        self.resolve_strays(&before);
        said
    }

    pub fn same_rows(&self, other: &Self) -> bool {
        format!(
            "{:?}",
            Self {
                now: 0,
                revision: 0,
                ..self.clone()
            }
        ) == format!(
            "{:?}",
            Self {
                now: 0,
                revision: 0,
                ..other.clone()
            }
        )
    }

    fn decide(&mut self, command: &Command, next: u64) -> Answer {
        match command {
            Command::CreateVSwitch(command) => self.create_vswitch(command, next),
            Command::Recover(command) => self.recover(command, next),
            Command::ConfirmNode(command) => self.confirm_node(command, next),
            Command::RegisterNode(command) => self.register_node(command, next),
            Command::RemoveNode(command) => self.remove_node(command, next),
            Command::CreateClaim(command) => self.create_claim(command, next),
            Command::DeleteClaim(command) => self.delete_claim(command),
            Command::Stock(command) => self.stock(command),
            Command::Reclaim(command) => self.reclaim(command, next),
            Command::Bind(command) => self.bind_by(command, By::Nobodys, next),
            Command::BindLent(command) => self.bind_lent(command, next),
            Command::BindAll(command) => self.bind_all(command, next),
            Command::Lend(command) => self.lend(command, next),
            Command::Release(command) => self.release(command),
            Command::Expire(_) => Ok(self.expire(next)),
            Command::SetClusterVersion(_) => Ok(Said::Done),
            Command::OpenSession(command) => self.open_session(command, next),
            Command::ExpireSession(command) => self.expire_session(command, next),
            Command::SetClaimTemplate(command) => self.set_template(command, next),
            Command::DeleteClaimTemplate(command) => self.delete_template(command),
            Command::ExtendClaim(command) => self.extend_claim(command),
            Command::TransferClaim(command) => self.transfer_claim(command),
            Command::MoveClaim(command) => self.move_claim(command),
            other => panic!("the generator makes no {other:?}"),
        }
    }

    fn create_vswitch(&mut self, command: &CreateVSwitch, next: u64) -> Answer {
        if self
            .vswitches
            .values()
            .any(|other| other.name == command.name)
        {
            return Err("AlreadyExists");
        }
        let of = |row: &CreateVSwitch| {
            [row.ipv4, row.ipv6].map(|subnet| subnet.map(|subnet| subnet.cidr))
        };
        let theirs: Vec<_> = self.vswitches.values().flat_map(of).flatten().collect();
        let overlaps = |cidr: ipnet::IpNet| {
            theirs
                .iter()
                .any(|other| other.contains(&cidr.addr()) || cidr.contains(&other.addr()))
        };
        if of(command).into_iter().flatten().any(overlaps) {
            return Err("Overlap");
        }
        self.vswitches.insert(next, command.clone());
        for address in self.usable(next) {
            if self.contested(address) {
                self.places.insert(address, Place::Quarantined);
            }
        }
        Ok(Said::Done)
    }

    fn register_node(&mut self, command: &RegisterNode, next: u64) -> Answer {
        let other = |(_, row): &(&u64, &RegisterNode)| {
            row.name == command.name && row.identity != command.identity
        };
        if self.nodes.iter().any(|row| other(&row)) {
            return Err("AlreadyExists");
        }
        let known = self
            .nodes
            .iter()
            .find(|(_, row)| row.identity == command.identity);
        let id = known.map_or(next, |(id, _)| *id);
        if known.is_none() && self.is_recovering() {
            self.recovery.waiting.insert(id);
        }
        self.nodes.insert(id, command.clone());
        Ok(Said::Done)
    }

    fn remove_node(&mut self, command: &RemoveNode, next: u64) -> Answer {
        let node = command.node;
        self.nodes.remove(&node.0).ok_or("NotFound")?;
        let here: Vec<_> = self
            .sandboxes
            .values()
            .filter(|row| row.bind.node == node)
            .cloned()
            .collect();
        if !here.is_empty() && !command.confirmed_dead {
            return Err("InUse");
        }
        let strays: Vec<_> = self
            .strays
            .keys()
            .filter(|(_, at)| *at == node.0)
            .cloned()
            .collect();
        let owes = self.recovery.waiting.contains(&node.0);
        if (owes || !strays.is_empty()) && !command.confirmed_dead {
            return Err("InUse");
        }
        if self.has_lent(node.0) && !command.confirmed_dead {
            return Err("InUse");
        }
        for sandbox in here {
            self.end(&sandbox.bind.key, 0, false);
        }
        self.cool_lent(node.0);
        self.end_strays(&strays, 0);
        self.recovery.waiting.remove(&node.0);
        self.sessions.remove(&node.0);
        for place in self
            .places
            .values_mut()
            .filter(|place| **place == Place::Idle(node.0))
        {
            *place = Place::Free(next);
        }
        Ok(Said::Done)
    }

    pub fn families(&self, vswitch: u64, addresses: &[IpAddr]) -> Result<(), &'static str> {
        let row = self.vswitches.get(&vswitch).ok_or("NotFound")?;
        let wanted: Vec<bool> = [row.ipv4.map(|_| true), row.ipv6.map(|_| false)]
            .into_iter()
            .flatten()
            .collect();
        let given: Vec<bool> = addresses.iter().map(IpAddr::is_ipv4).collect();
        if wanted == given {
            Ok(())
        } else {
            Err("Invalid")
        }
    }

    /// Every address that a vSwitch gives out, by counting through it.
    pub fn usable(&self, vswitch: u64) -> Vec<IpAddr> {
        let Some(row) = self.vswitches.get(&vswitch) else {
            return Vec::new();
        };
        let mut usable = Vec::new();
        for subnet in [row.ipv4, row.ipv6].into_iter().flatten() {
            let ipnet::IpNet::V4(net) = subnet.cidr else {
                let ipnet::IpNet::V6(net) = subnet.cidr else {
                    unreachable!()
                };
                usable.extend(
                    net.hosts()
                        .filter(|at| *at != net.network())
                        .map(IpAddr::V6),
                );
                continue;
            };
            usable.extend(
                net.hosts()
                    .map(IpAddr::V4)
                    .filter(|at| Some(*at) != subnet.gateway),
            );
        }
        usable
    }

    pub fn given(&self, vswitch: u64, address: IpAddr) -> Result<(), &'static str> {
        if self.usable(vswitch).contains(&address) {
            Ok(())
        } else {
            Err("OutOfRange")
        }
    }

    pub fn is_free(&self, address: IpAddr) -> bool {
        matches!(self.places.get(&address), None | Some(Place::Free(_)))
    }

    fn delete_claim(&mut self, command: &DeleteClaim) -> Answer {
        let claim = self.claims.get(&command.claim.0).ok_or("NotFound")?.clone();
        let is_slot = matches!(claim.name.identity, ClaimIdentity::Slot { .. });
        if is_slot && !command.policy_fired {
            return Err("Invalid");
        }
        let may_fire = matches!(claim.policy, Policy::Delete | Policy::OnScaleDown)
            && claim.is_used
            && !self.is_recovering();
        if command.policy_fired && !may_fire {
            return Ok(Said::Done);
        }
        if let Some(key) = &claim.holder {
            if !command.override_holder || command.policy_fired {
                return Err("InUse");
            }
            let sandbox = self.sandboxes.remove(key).expect("a holder is there");
            self.bury(key, &sandbox.bind.boot, sandbox.bind.invoked_at_ms);
        }
        self.cool(claim.vswitch, &claim.addresses);
        self.claims.remove(&command.claim.0);
        Ok(Said::Done)
    }

    pub fn cool(&mut self, vswitch: u64, addresses: &[IpAddr]) {
        let until = self.now + self.vswitches[&vswitch].cooling_ms;
        for address in addresses {
            let place = if self.contested(*address) {
                Place::Quarantined
            } else {
                Place::Cooling(until)
            };
            self.places.insert(*address, place);
        }
    }

    pub fn bury(&mut self, key: &AttachmentKey, boot: &BootId, invoked: u64) {
        self.tombstones
            .insert(key.clone(), (boot.clone(), invoked, self.now + 300_000));
    }

    /// Addresses of a family on a node: bound and warm.
    fn standing(&self, node: u64, v4: bool) -> u32 {
        let here = |(address, place): &(&IpAddr, &Place)| {
            address.is_ipv4() == v4
                && match place {
                    Place::Idle(at) | Place::Lent(at, _) => *at == node,
                    Place::Bound(key) => self.sandboxes[key].bind.node.0 == node,
                    _ => false,
                }
        };
        self.places.iter().filter(here).count() as u32
    }

    fn stock(&mut self, command: &Stock) -> Answer {
        let addresses = &command.addresses;
        let repeats = (1..addresses.len()).any(|at| addresses[..at].contains(&addresses[at]));
        if addresses.is_empty() || repeats {
            return Err("Invalid");
        }
        self.vswitches.get(&command.vswitch.0).ok_or("NotFound")?;
        let node = self.nodes.get(&command.node.0).ok_or("NotFound")?.clone();
        let capacity = node.eni_slots * node.addresses_per_eni;
        for v4 in [true, false] {
            let come = addresses.iter().filter(|at| at.is_ipv4() == v4).count() as u32;
            if capacity > 0 && come > 0 && self.standing(command.node.0, v4) + come > capacity {
                return Err("NodeFull");
            }
        }
        for address in addresses {
            self.given(command.vswitch.0, *address)?;
            if !self.is_free(*address) {
                return Err("Taken");
            }
            self.available()?;
            self.places.insert(*address, Place::Idle(command.node.0));
        }
        Ok(Said::Rows(addresses.len() as u32))
    }

    fn reclaim(&mut self, command: &Reclaim, next: u64) -> Answer {
        let addresses = &command.addresses;
        let repeats = (1..addresses.len()).any(|at| addresses[..at].contains(&addresses[at]));
        if addresses.is_empty() || repeats {
            return Err("Invalid");
        }
        self.vswitches.get(&command.vswitch.0).ok_or("NotFound")?;
        self.nodes.get(&command.node.0).ok_or("NotFound")?;
        for address in addresses {
            self.given(command.vswitch.0, *address)?;
            if self.places.get(address) != Some(&Place::Idle(command.node.0)) {
                return Err("Taken");
            }
            self.available()?;
            self.places.insert(*address, Place::Free(next));
        }
        Ok(Said::Rows(addresses.len() as u32))
    }

    pub fn bind_by(&mut self, bind: &Bind, by: By, next: u64) -> Answer {
        self.available()?;
        self.may_bind(bind)?;
        if let Some((boot, invoked, _)) = self.tombstones.get(&bind.key)
            && *boot == bind.boot
            && bind.invoked_at_ms <= *invoked
        {
            return Err("Tombstone");
        }
        let mut ended = Vec::new();
        let given = by == By::Given;
        if let Some(old) = self.sandboxes.get_mut(&bind.key) {
            let is_same = if given {
                old.bind.addresses == bind.addresses
            } else {
                asked_for(&old.bind, bind)
            };
            match (old.bind.node == bind.node, old.bind.boot == bind.boot) {
                (true, true) if is_same => {
                    let others = self.strays.iter().filter(|((key, _), _)| *key != *bind.key);
                    let used = |at: &IpAddr| {
                        others
                            .clone()
                            .any(|(_, stray)| stray.live.addresses.contains(at))
                    };
                    if old.bind.addresses.iter().any(used) {
                        return Err("HeldByLiveHolder");
                    }
                    old.bind.invoked_at_ms = old.bind.invoked_at_ms.max(bind.invoked_at_ms);
                    old.bind.parameters = asked_by(&old.bind, bind);
                    return Ok(Said::Bound(false, old.bind.addresses.clone()));
                }
                (true, false) => ended.push((*bind.key).clone()),
                (true, true) if given => ended.push((*bind.key).clone()),
                _ => return Err("ParametersChanged"),
            }
        }
        let node = self.nodes.get(&bind.node.0).ok_or("NotFound")?.clone();
        self.families(bind.vswitch.0, &bind.addresses)?;
        ended.extend(self.older_sandboxes(bind)?);
        if !given {
            self.check_claim(bind, &mut ended)?;
        }
        // The older ones end first; what they had is looked at as it was.
        let was = self.clone();
        for key in &ended {
            self.end(key, 0, false);
            let old = &was.sandboxes[key].bind;
            if old.node != bind.node {
                self.bury(key, &old.boot, old.invoked_at_ms);
            } else if *key != *bind.key {
                self.bury(key, &bind.boot, bind.invoked_at_ms);
            }
        }
        let claim = self.take(bind, by, &was, next)?;
        let capacity = node.eni_slots * node.addresses_per_eni;
        let sandbox = Sandbox {
            bind: bind.clone(),
            generation: next,
            claim,
        };
        self.sandboxes.insert((*bind.key).clone(), sandbox);
        for address in &bind.addresses {
            let here = match was.places.get(address) {
                Some(Place::Idle(_) | Place::Lent(..)) => true,
                Some(Place::Bound(key)) => was.sandboxes[key].bind.node == bind.node,
                _ => false,
            };
            self.places
                .insert(*address, Place::Bound((*bind.key).clone()));
            if capacity > 0 && !here && self.standing(bind.node.0, address.is_ipv4()) > capacity {
                return Err("NodeFull");
            }
        }
        self.end_ahead(&was, &ended);
        Ok(Said::Bound(true, bind.addresses.clone()))
    }

    fn older_sandboxes(&self, bind: &Bind) -> Result<Vec<AttachmentKey>, &'static str> {
        let mut older = Vec::new();
        for (key, other) in &self.sandboxes {
            let same = *key != *bind.key
                && key.cluster == bind.key.cluster
                && key.network == bind.key.network
                && key.interface == bind.key.interface
                && other.bind.node == bind.node
                && other.bind.pod.uid == bind.pod.uid
                && !bind.pod.uid.as_str().is_empty();
            if same && other.bind.boot == bind.boot && other.bind.invoked_at_ms > bind.invoked_at_ms
            {
                return Err("Tombstone");
            }
            if same {
                older.push(key.clone());
            }
        }
        Ok(older)
    }

    pub fn own_name(bind: &Bind) -> ClaimName {
        super::recovery::own_claim(&bind.key, &bind.pod)
    }

    fn take(
        &mut self,
        bind: &Bind,
        by: By,
        was: &Self,
        next: u64,
    ) -> Result<Option<u64>, &'static str> {
        let shared = self.shared(bind)?;
        let known = shared.as_ref().and_then(|(name, _)| self.id_of(name));
        let existing = known.is_some() || matches!(bind.claim, BindClaim::Existing(_));
        for address in &bind.addresses {
            self.given(bind.vswitch.0, *address)?;
            let warm = matches!(was.places.get(address), Some(Place::Idle(_)));
            if !existing && (was.is_free(*address) || warm) {
                self.available()?;
            }
            let fits = match was.places.get(address) {
                Some(Place::Lent(node, _)) => by != By::Nobodys && *node == bind.node.0,
                Some(Place::Idle(node)) => by == By::Nobodys && *node == bind.node.0,
                _ => by == By::Nobodys && was.is_free(*address),
            };
            if !existing && !fits {
                return Err("Taken");
            }
        }
        let made = match &bind.claim {
            BindClaim::New { name, policy } => Some((name.clone(), *policy)),
            _ => shared,
        };
        let id = match &bind.claim {
            BindClaim::Existing(id) | BindClaim::Elsewhere(id) => Some(id.0),
            _ => known,
        };
        match (id, made) {
            (None, None) => Ok(None),
            (Some(id), _) => {
                self.leave(id, bind.vswitch.0);
                let claim = self.claims.get_mut(&id).expect("checked");
                claim.give_to(&bind.key, next);
                (claim.vswitch, claim.addresses) = (bind.vswitch.0, bind.addresses.clone());
                Ok(Some(id))
            }
            (None, Some((name, policy))) => {
                let mut claim = self.new_claim(name, bind.vswitch.0, &bind.addresses, policy, next);
                claim.give_to(&bind.key, next);
                claim.is_by_add = true;
                self.claims.insert(next, claim);
                Ok(Some(next))
            }
        }
    }

    /// A sandbox ends: its addresses cool, or are held for its claim.
    pub fn end(&mut self, key: &AttachmentKey, settle: u64, pod_gone: bool) {
        let Some(sandbox) = self.sandboxes.remove(key) else {
            return;
        };
        let (vswitch, addresses) = (sandbox.bind.vswitch.0, sandbox.bind.addresses);
        let Some(id) = sandbox.claim else {
            return self.cool(vswitch, &addresses);
        };
        let settled = self.settled_after(settle);
        let claim = self.claims.get_mut(&id).expect("its claim");
        if claim.policy == Policy::Delete && pod_gone {
            self.claims.remove(&id);
            return self.cool(vswitch, &addresses);
        }
        claim.holder = None;
        claim.settled = settled;
        claim.release = match claim.policy {
            Policy::Ttl { ttl_ms } => Some(self.now + ttl_ms),
            _ => None,
        };
        for address in addresses {
            let place = if self.contested(address) {
                Place::Disputed(id)
            } else {
                Place::Held(id)
            };
            self.places.insert(address, place);
        }
    }

    fn release(&mut self, release: &Release) -> Answer {
        let proof = self.worth(release)?;
        let del = !matches!(proof, Proof::Admin | Proof::NodeDead | Proof::Absent { .. });
        let settle = u64::from(matches!(proof, Proof::Del | Proof::Collect)) * 2_000;
        let strays = self.strays_named(release)?;
        if release.generation.is_some() && !strays.is_empty() {
            self.end_strays(&strays, settle);
            return Ok(Said::Released(true));
        }
        let mut boot = release.boot.clone();
        let mut invoked = release.invoked_at_ms;
        let sandbox = self.sandboxes.get(&release.key).cloned();
        if let Some(sandbox) = &sandbox {
            match release.generation {
                None if matches!(proof, Proof::Collect | Proof::Admin | Proof::Absent { .. }) => {
                    return Err("Invalid");
                }
                Some(named) if named.0 != sandbox.generation => return Err("StaleGeneration"),
                _ => {}
            }
            let one_witness = matches!(proof, Proof::Absent { .. }) && !release.pod_gone;
            if one_witness && sandbox.claim.is_none() {
                return Err("Invalid");
            }
            let late = boot != sandbox.bind.boot && self.is_late(release, sandbox.bind.node.0);
            let elsewhere = release.node.0 != 0 && release.node != sandbox.bind.node;
            let older = boot == sandbox.bind.boot && invoked < sandbox.bind.invoked_at_ms;
            if del && (late || elsewhere || older) {
                self.end_strays(&strays, settle);
                return Ok(Said::Released(!strays.is_empty()));
            }
            let was = self.clone();
            match proof {
                Proof::Answered { address, .. } => self.end_unused(release, sandbox, address),
                _ => self.end(&release.key, settle, release.pod_gone),
            }
            self.end_ahead(&was, std::slice::from_ref(&release.key));
            if !del {
                (boot, invoked) = (sandbox.bind.boot.clone(), sandbox.bind.invoked_at_ms);
            }
        } else if !del || proof == Proof::Collect || strays.is_empty() && self.is_late(release, 0) {
            return Ok(Said::Released(false));
        }
        self.end_strays(&strays, settle);
        let known = self.tombstones.get(&release.key);
        if !known.is_some_and(|(of, at, _)| *of == boot && *at >= invoked) {
            self.bury(&release.key, &boot, invoked);
        }
        Ok(Said::Released(sandbox.is_some() || !strays.is_empty()))
    }

    fn expire(&mut self, next: u64) -> Said {
        let now = self.now;
        let mut rows = 0;
        for place in self.places.values_mut() {
            if matches!(place, Place::Cooling(until) | Place::Foreign(until) if *until <= now) {
                *place = Place::Free(next);
                rows += 1;
            }
        }
        let fires = !self.is_recovering();
        let due = |claim: &Kept| fires && claim.release.is_some_and(|at| at <= now);
        let gone: Vec<_> = self
            .claims
            .iter()
            .filter(|(_, claim)| due(claim))
            .map(|(id, _)| *id)
            .collect();
        for id in gone {
            let claim = self.claims.remove(&id).expect("listed");
            self.cool(claim.vswitch, &claim.addresses);
            rows += 1;
        }
        let before = self.tombstones.len() + self.requests.len();
        self.tombstones.retain(|_, (.., at)| *at > now);
        self.requests.retain(|_, (.., at)| *at > now);
        Said::Rows(rows + (before - self.tombstones.len() - self.requests.len()) as u32)
    }
}

/// A repeat asks for the same; of what was adopted nobody knows more than the pod.
fn asked_for(old: &Bind, new: &Bind) -> bool {
    if is_of_its_pod(old) {
        old.pod == new.pod
    } else {
        old.parameters == new.parameters
    }
}
