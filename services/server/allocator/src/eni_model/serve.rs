//! Whether a node can serve a need, and by which steps.

use super::{AddressKind, Class, EniUsage, Need, NodeEnis, Primary, Shortage, Status};
use berth_domain::id::{EniNumber, VSwitchId};
use berth_domain::row::{EniKind, VSwitchChoice};
use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A step towards a pod's address. The number is the ENI's index in [`NodeEnis::enis`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The pod takes a warm address.
    Take(usize),
    /// The pod's address, new or static, is assigned to the ENI.
    Assign(usize),
    /// A pending address becomes warm. That takes only time.
    Await(usize),
    /// A warm address leaves a full ENI.
    Unassign(usize),
    /// A parked static address leaves a full ENI, to be parked elsewhere.
    Evict(usize),
    /// An ENI without pods gives its slot up.
    Remove(usize),
    /// A new ENI gets the next index, and a warm primary address.
    Create(EniKind, Class),
    /// The pod's static address comes with an ENI of its own.
    Attach(EniKind, Class),
}

impl NodeEnis {
    /// The steps that give one more pod its address, in order. The quickest way comes first, and what disturbs others last.
    pub fn serve(&self, need: &Need) -> Result<Vec<Step>, Shortage> {
        // Trunk members count against a node's limit of pods too.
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
            && let Some(eni) = self.fullest(need, |eni| self.has(need, eni, Primary::Warm))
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

    /// Serves the need, and counts its pod from now on.
    pub fn admit(&mut self, need: &Need) -> Result<Vec<Step>, Shortage> {
        let steps = self.serve(need)?;
        self.apply(need, &steps);
        Ok(steps)
    }

    /// How many more pods with this need fit, if no others come.
    pub fn room(&self, need: &Need) -> u32 {
        let mut node = self.clone();
        let mut pods = 0;
        while node.admit(need).is_ok() {
            pods += 1;
        }
        pods
    }

    /// The instance's slots that are free or can be freed, less the one that is kept for a missing trunk.
    pub fn spare_slots(&self) -> u32 {
        let lacks_trunk =
            self.spec.member_slots.is_some_and(|slots| slots > 0) && self.trunk().is_none();
        let slots = self.spec.eni_slots.saturating_sub(u32::from(lacks_trunk));
        (1..=slots)
            .map(|slots| u32::from(self.slot(false, slots).is_some()))
            .sum()
    }

    /// Counts a pod whose static address is parked on this ENI. False if the pod may not be there: the address then counts as
    /// leaving, and the need is still to be admitted.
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

    /// Takes the steps that [`Self::serve`] has just given for this need.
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
                        self.draw(self.enis[*index].class.vswitch);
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
                    self.draw(class.vswitch);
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

    /// Of the open ENIs that fit the need. Filling the fullest first lets the others become empty, and give their slots up.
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

    /// Whether the ENI has a warm, or a pending, address that the pod can take or replace.
    fn has(&self, need: &Need, eni: &EniUsage, state: Primary) -> bool {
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

    fn draw(&mut self, vswitch: VSwitchId) {
        self.free
            .entry(vswitch)
            .and_modify(|free| *free = free.saturating_sub(1));
    }

    /// In the place of an address that no pod uses.
    fn on_full_eni(&self, need: &Need) -> Option<Vec<Step>> {
        let with = |state| {
            self.fullest(need, |eni| {
                self.has(need, eni, state)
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
        // A shared ENI needs a primary address beside a static one.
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
                self.slot(false, self.spec.eni_slots)
                    .ok_or(Shortage::Slots)?,
            )
        } else {
            let slots = self.spec.eni_slots.saturating_sub(u32::from(lacks_trunk));
            (
                EniKind::Secondary,
                self.slot(false, slots).ok_or(Shortage::Slots)?,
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

    /// The vSwitch of a new ENI, of those that give so many addresses.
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

    /// The steps that give a member, which takes so many addresses of this vSwitch, a place on the trunk.
    fn member_slot(
        &self,
        need: &Need,
        vswitch: VSwitchId,
        addresses: u64,
    ) -> Result<Vec<Step>, Shortage> {
        let slots = self.spec.member_slots.ok_or(Shortage::TrunkUnknown)?;
        if self.trunk().is_some() {
            return self.slot(true, slots).ok_or(Shortage::Members);
        }
        let mut steps = self
            .slot(false, self.spec.eni_slots)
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

    /// The steps that free one of so many slots, of the trunk or of the instance.
    fn slot(&self, on_trunk: bool, slots: u32) -> Option<Vec<Step>> {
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
        // A claim's own ENI is only detached, and keeps its address. A shared one needs another place for its parked addresses.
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
