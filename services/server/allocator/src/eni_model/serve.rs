//! Decides whether a node's ENIs can give a pod an address, and which steps that takes.

use super::{AddressKind, Class, EniUsage, Need, NodeEnis, Primary, Shortage, Status};
use berth_domain::id::{EniNumber, VSwitchId};
use berth_domain::row::{EniKind, VSwitchChoice};
use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hash, Hasher};

/// One step towards giving a pod an address. The `usize` is the ENI's index in [`NodeEnis::enis`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The pod takes a warm (pre-allocated) address of the ENI.
    Take(usize),
    /// The pod's new or static address is assigned to the ENI.
    Assign(usize),
    /// The pod waits for one of the ENI's addresses that is temporarily unavailable. Such an
    /// address was recently released, or is lent to the agent.
    Await(usize),
    /// A warm (pre-allocated) address is unassigned from a full ENI, to make room.
    Unassign(usize),
    /// An idle static address is moved off a full ENI, to make room. It is stored on another ENI
    /// instead.
    Evict(usize),
    /// An ENI without pods is removed, to free its slot.
    Remove(usize),
    /// A new ENI is created. It gets the next index, and its primary address is available to pods.
    Create(EniKind, Class),
    /// The pod's static address comes with its own dedicated ENI.
    Attach(EniKind, Class),
}

impl NodeEnis {
    /// Returns the steps, in order, that give one more pod an address. The quickest option is
    /// preferred. Removing other addresses or ENIs to make room is the last resort.
    pub fn serve(&self, need: &Need) -> Result<Vec<Step>, Shortage> {
        // Check the node's pod limit first. Pods on trunk member ENIs count towards it too.
        let pods: u32 = self.enis.iter().map(|eni| eni.pods).sum();
        if pods
            >= self
                .spec
                .eni_slots
                .saturating_mul(self.spec.addresses_per_eni)
        {
            return Err(Shortage::Full);
        }
        let is_static = need.address == AddressKind::Static;
        if !is_static
            && let Some(eni) = self.fullest(need, |eni| {
                self.has_address_in_state(need, eni, Primary::Warm)
            })
        {
            return Ok(vec![Step::Take(eni)]);
        }
        let has_room =
            |eni: &EniUsage| eni.load() < eni.limit.unwrap_or(self.spec.addresses_per_eni);
        if let Some(eni) = self.fullest(need, |eni| self.can_assign(need, eni) && has_room(eni)) {
            return Ok(vec![Step::Assign(eni)]);
        }
        match self.on_new_eni(need) {
            Ok(steps) if !matches!(steps[0], Step::Remove(_)) => Ok(steps),
            last_resort => self.on_full_eni(need).map_or(last_resort, Ok),
        }
    }

    /// Finds the steps that serve the need, and applies them to the model, so that the pod is
    /// counted from now on.
    pub fn admit(&mut self, need: &Need) -> Result<Vec<Step>, Shortage> {
        let steps = self.serve(need)?;
        self.apply(need, &steps);
        Ok(steps)
    }

    /// Returns how many more pods with this need fit on the node, if no other pods arrive.
    pub fn room(&self, need: &Need) -> u32 {
        let mut node = self.clone();
        let mut pods = 0;
        while node.admit(need).is_ok() {
            pods += 1;
        }
        pods
    }

    /// Returns the number of the instance's ENI slots that are free or can be freed. One slot is
    /// reserved if the node still needs a trunk ENI.
    pub fn spare_slots(&self) -> u32 {
        let lacks_trunk =
            self.spec.member_slots.is_some_and(|slots| slots > 0) && self.trunk().is_none();
        let slots = self.spec.eni_slots.saturating_sub(u32::from(lacks_trunk));
        (1..=slots)
            .map(|slots| u32::from(self.steps_to_free_slot(false, slots).is_some()))
            .sum()
    }

    /// Accounts for a pod whose static address is already on the ENI with this `number`, but not in
    /// use. Returns true if the pod may use that ENI. Otherwise the address is counted as leaving
    /// the ENI, and the caller must still find a new place for it.
    pub fn unpark(&mut self, need: &Need, number: EniNumber) -> bool {
        let Some(eni) = self
            .enis
            .iter_mut()
            .find(|eni| eni.number == Some(number) && eni.parked > 0)
        else {
            return false;
        };
        let fits = self.spec.fits(need, eni.kind, &eni.class);
        eni.parked -= 1;
        if fits {
            eni.pods += 1;
        } else {
            eni.pending += 1;
        }
        fits
    }

    /// Updates the model with the steps that [`Self::serve`] has just returned for this need.
    pub fn apply(&mut self, need: &Need, steps: &[Step]) {
        let may_have_primary = self.may_have_primary(need);
        for step in steps {
            match step {
                Step::Take(index) => {
                    let eni = &mut self.enis[*index];
                    eni.warm -= 1;
                    eni.pods += 1;
                    if may_have_primary && eni.primary == Primary::Warm {
                        eni.primary = Primary::Taken;
                    }
                }
                Step::Assign(index) => {
                    self.enis[*index].pods += 1;
                    if need.address != AddressKind::Static {
                        self.consume_free_address(self.enis[*index].class.vswitch);
                    }
                }
                Step::Await(index) => {
                    let eni = &mut self.enis[*index];
                    eni.pending -= 1;
                    eni.warm += 1;
                    if may_have_primary && eni.primary == Primary::Pending {
                        eni.primary = Primary::Warm;
                    }
                }
                Step::Unassign(index) => self.enis[*index].warm -= 1,
                Step::Evict(index) => self.enis[*index].parked -= 1,
                Step::Remove(index) => {
                    self.enis[*index].status = Status::Removed;
                    self.enis[*index].parked = 0;
                }
                Step::Create(kind, class) => {
                    self.consume_free_address(class.vswitch);
                    self.enis.push(EniUsage {
                        warm: 1,
                        primary: Primary::Warm,
                        ..EniUsage::new(*kind, class.clone())
                    });
                }
                Step::Attach(kind, class) => self.enis.push(EniUsage {
                    pods: 1,
                    ..EniUsage::new(*kind, class.clone())
                }),
            }
        }
    }

    /// Returns the index of the fullest ENI that accepts new pods, fits the need and satisfies
    /// `is_wanted`. Filling the fullest ENI first lets the other ENIs become empty, so that their
    /// slots can be freed.
    fn fullest(&self, need: &Need, is_wanted: impl Fn(&EniUsage) -> bool) -> Option<usize> {
        let found = self.enis.iter().enumerate().filter(|(_, eni)| {
            eni.status == Status::Open
                && is_wanted(eni)
                && self.spec.fits(need, eni.kind, &eni.class)
        });
        found
            .min_by_key(|(_, eni)| Reverse((eni.pods, eni.load())))
            .map(|(index, _)| index)
    }

    fn may_have_primary(&self, need: &Need) -> bool {
        match need.address {
            AddressKind::Dynamic => true,
            AddressKind::NewStatic => self.spec.is_dedicated(need),
            AddressKind::Static => false,
        }
    }

    /// Returns true if the ENI has an address in the given state (warm or pending) that the pod can
    /// take or replace.
    fn has_address_in_state(&self, need: &Need, eni: &EniUsage, state: Primary) -> bool {
        let count = if state == Primary::Warm {
            eni.warm
        } else {
            eni.pending
        };
        count > u32::from(eni.primary == state && !self.may_have_primary(need))
    }

    fn can_assign(&self, need: &Need, eni: &EniUsage) -> bool {
        !self.spec.is_dedicated(need)
            && !self.is_refused(&eni.class)
            && (need.address == AddressKind::Static || self.free_in(eni.class.vswitch) > 0)
    }

    fn is_refused(&self, class: &Class) -> bool {
        let groups = self.spec.groups_or_pools(&class.groups);
        let mut refused = self.refused_classes.iter();
        !self.spec.is_ordinary(class)
            && (groups.iter().any(|id| self.bad_groups.contains(id))
                || refused.any(|(vswitch, its)| *vswitch == class.vswitch && its == groups))
    }

    fn free_in(&self, vswitch: VSwitchId) -> u64 {
        self.free.get(&vswitch).copied().unwrap_or(u64::MAX)
    }

    fn consume_free_address(&mut self, vswitch: VSwitchId) {
        self.free
            .entry(vswitch)
            .and_modify(|free| *free = free.saturating_sub(1));
    }

    /// Returns the steps that put the pod on a full ENI, in the place of an address that no pod is
    /// using.
    fn on_full_eni(&self, need: &Need) -> Option<Vec<Step>> {
        let with = |state| {
            self.fullest(need, |eni| {
                self.has_address_in_state(need, eni, state)
                    && (need.address != AddressKind::Static || self.can_assign(need, eni))
            })
        };
        if need.address != AddressKind::Static {
            if let Some(eni) = with(Primary::Pending) {
                return Some(vec![Step::Await(eni), Step::Take(eni)]);
            }
        } else if let Some(eni) = with(Primary::Warm) {
            return Some(vec![Step::Unassign(eni), Step::Assign(eni)]);
        } else if let Some(eni) = with(Primary::Pending) {
            return Some(vec![
                Step::Await(eni),
                Step::Unassign(eni),
                Step::Assign(eni),
            ]);
        }
        let may_evict = |eni: &EniUsage| eni.parked > 0 && self.can_park;
        let eni = self.fullest(need, |eni| may_evict(eni) && self.can_assign(need, eni))?;
        Some(vec![Step::Evict(eni), Step::Assign(eni)])
    }

    fn on_new_eni(&self, need: &Need) -> Result<Vec<Step>, Shortage> {
        let is_dedicated = self.spec.is_dedicated(need);
        // Count the free addresses that the new ENI needs. A shared ENI needs a primary address in
        // addition to a static one.
        let addresses = match need.address {
            AddressKind::Static if is_dedicated => 0,
            AddressKind::NewStatic if !is_dedicated => 2,
            _ => 1,
        };
        let mut vswitches = need.vswitches.clone();
        vswitches.retain(|id| !self.is_refused(&self.spec.class_for(need, *id)));
        if vswitches.is_empty() && !need.vswitches.is_empty() {
            return Err(Shortage::Quota);
        }
        let vswitch = self
            .choose(&vswitches, need.choice, addresses)
            .ok_or(Shortage::Addresses)?;
        let class = self.spec.class_for(need, vswitch);
        let lacks_trunk =
            self.spec.member_slots.is_some_and(|slots| slots > 0) && self.trunk().is_none();
        let (kind, mut steps) = if need.is_member {
            (EniKind::Member, self.member_slot(need, vswitch, addresses)?)
        } else if lacks_trunk && self.spec.is_ordinary(&class) {
            (
                EniKind::Trunk,
                self.steps_to_free_slot(false, self.spec.eni_slots)
                    .ok_or(Shortage::Slots)?,
            )
        } else {
            let slots = self.spec.eni_slots.saturating_sub(u32::from(lacks_trunk));
            (
                EniKind::Secondary,
                self.steps_to_free_slot(false, slots)
                    .ok_or(Shortage::Slots)?,
            )
        };
        if !self.can_create {
            return Err(Shortage::Quota);
        }
        let index = self.enis.len() + usize::from(need.is_member && lacks_trunk);
        if addresses == 0 {
            steps.push(Step::Attach(kind, class));
        } else if self.may_have_primary(need) {
            steps.extend([Step::Create(kind, class), Step::Take(index)]);
        } else {
            steps.extend([Step::Create(kind, class), Step::Assign(index)]);
        }
        Ok(steps)
    }

    /// Chooses the vSwitch for a new ENI, among those that have at least `addresses` free
    /// addresses.
    fn choose(
        &self,
        vswitches: &[VSwitchId],
        choice: VSwitchChoice,
        addresses: u64,
    ) -> Option<VSwitchId> {
        let usable = vswitches
            .iter()
            .copied()
            .filter(|id| self.free_in(*id) >= addresses);
        usable.min_by_key(|id| match choice {
            VSwitchChoice::Ordered => 0,
            VSwitchChoice::MostFree => u64::MAX - self.free_in(*id),
            VSwitchChoice::Random => {
                let mut hasher = DefaultHasher::new();
                (id.0, self.spec.name.as_str(), self.enis.len()).hash(&mut hasher);
                hasher.finish()
            }
        })
    }

    fn trunk(&self) -> Option<&EniUsage> {
        self.enis.iter().find(|eni| eni.kind == EniKind::Trunk)
    }

    /// Returns the steps that make room for a new member ENI on the trunk, creating the trunk ENI
    /// if necessary. The member will take `addresses` addresses from `vswitch`.
    fn member_slot(
        &self,
        need: &Need,
        vswitch: VSwitchId,
        addresses: u64,
    ) -> Result<Vec<Step>, Shortage> {
        let slots = self.spec.member_slots.ok_or(Shortage::TrunkUnknown)?;
        if self.trunk().is_some() {
            return self
                .steps_to_free_slot(true, slots)
                .ok_or(Shortage::Members);
        }
        let mut steps = self
            .steps_to_free_slot(false, self.spec.eni_slots)
            .ok_or(Shortage::Trunk)?;
        let mut vswitches = need.trunk_vswitches.clone();
        vswitches.retain(|id| *id != vswitch || self.free_in(*id) > addresses);
        let vswitch = self
            .choose(&vswitches, self.spec.pool.choice, 1)
            .ok_or(Shortage::Trunk)?;
        steps.push(Step::Create(
            EniKind::Trunk,
            Class {
                vswitch,
                groups: Vec::new(),
            },
        ));
        Ok(steps)
    }

    /// Finds a free ENI slot, either on the trunk or on the instance, where `slots` is the total
    /// number of slots. Returns the steps that free a slot, which are empty if one is free already.
    /// Returns `None` if no slot can be freed.
    fn steps_to_free_slot(&self, on_trunk: bool, slots: u32) -> Option<Vec<Step>> {
        let takes_one = |eni: &EniUsage| {
            eni.status != Status::Removed && (eni.kind == EniKind::Member) == on_trunk
        };
        let mut enis: Vec<_> = self
            .enis
            .iter()
            .enumerate()
            .filter(|(_, eni)| takes_one(eni))
            .collect();
        let missing = (enis.len() + 1).saturating_sub(slots as usize);
        // A claim's dedicated ENI can always be removed, because it is only detached and keeps its
        // address. A shared ENI with unused static addresses can be removed only if those addresses
        // can be stored elsewhere.
        let is_dedicated = on_trunk || self.spec.addresses_per_eni == 1;
        enis.retain(|(_, eni)| {
            let guards_addresses =
                eni.parked > 0 && !is_dedicated && eni.status == Status::Open && !self.can_park;
            eni.pods == 0
                && eni.kind != EniKind::Trunk
                && eni.status != Status::Stuck
                && !guards_addresses
        });
        enis.sort_by_key(|(_, eni)| {
            (
                eni.status == Status::Open,
                eni.pending > 0,
                eni.parked,
                eni.load(),
            )
        });
        Some(
            enis.get(..missing)?
                .iter()
                .map(|(index, _)| Step::Remove(*index))
                .collect(),
        )
    }
}
