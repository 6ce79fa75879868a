//! Plans a node's cloud jobs. The planner asks the ENI model which steps each pod needs. It
//! combines the steps that can start now into jobs, with at most one job per ENI.
//!
//! Later steps are not stored, because a new plan is made whenever a job ends.

use super::{Action, Intent, Inventory, SETS_PER_JOB, shrink};
use crate::eni_model::{AddressKind, Need, NodeEnis, Shortage, Status, Step};
use berth_domain::command::Plan;
use berth_domain::id::EniNumber;
use berth_domain::row::EniKind;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(in crate::eni_manager) struct Planner<'a> {
    inventory: &'a Inventory,
    /// A copy of the node's ENI model that includes the pods planned so far.
    model: NodeEnis,
    /// The jobs planned so far, keyed by the ENI's index in the model.
    actions: BTreeMap<usize, Action>,
    member_creates: usize,
    /// True if the node's last ENI slot must stay free for a pod that cannot be served yet. Either
    /// the pod's vSwitches are exhausted, or the cloud refuses to create its ENI.
    ///
    /// Without this flag, pre-allocation would fill the slot with a new ENI, and every retry for
    /// the pod would delete that ENI again.
    keeps_a_slot: bool,
    /// The ENIs that are being emptied, because their slots are needed for other ENIs. They must
    /// not get new pods. Their last addresses are either in the cooling period that follows a
    /// release, or must still be returned by the agent.
    pub vacating: BTreeSet<EniNumber>,
    /// True if a pod is waiting for a temporarily unavailable address, or for that address's place
    /// on an ENI. An address is temporarily unavailable while it is lent to the agent, or during
    /// the cooling period after its release.
    pub awaits_pending: bool,
}

impl<'a> Planner<'a> {
    pub fn new(inventory: &'a Inventory) -> Self {
        let mut model = inventory.model.clone();
        model.free.extend(inventory.dry.iter().map(|id| (*id, 0)));
        Self {
            inventory,
            model,
            actions: BTreeMap::new(),
            member_creates: inventory.member_creates,
            vacating: BTreeSet::new(),
            awaits_pending: false,
            keeps_a_slot: false,
        }
    }

    /// Plans an address for a pod whose ADD is waiting. Only such a pod may cause other nodes' warm
    /// (pre-allocated) addresses to be reclaimed.
    pub fn plan_waiting_pod(&mut self, need: &Need) -> Result<Vec<Step>, Shortage> {
        let mut steps = self.model.serve(need);
        if !self.inventory.dry.is_empty()
            && matches!(steps.as_deref(), Err(_) | Ok([Step::Await(_), ..]))
        {
            let free = std::mem::replace(&mut self.model.free, self.inventory.model.free.clone());
            steps = self.model.serve(need);
            self.model.free = free;
        }
        self.keeps_a_slot |= matches!(steps, Err(Shortage::Addresses | Shortage::Quota));
        steps.inspect(|steps| self.apply_steps(need, steps))
    }

    /// Plans room on an ENI for the static addresses of a waiting pod, and returns the steps. The
    /// caller must perform the last step, which moves the addresses. The list is empty if the
    /// addresses are already on a suitable ENI of this node.
    pub fn plan_incoming_static(
        &mut self,
        need: &Need,
        addresses: &[IpAddr],
    ) -> Result<Vec<Step>, Shortage> {
        let details = &self.inventory.details;
        let here = details
            .iter()
            .find(|eni| eni.parked.iter().any(|parked| parked == addresses));
        if here.is_some_and(|eni| self.model.unpark(need, eni.row.number)) {
            return Ok(Vec::new());
        }
        self.plan_static_move(need, addresses)
    }

    /// Plans room for static addresses that must move to another ENI, and returns the steps. It
    /// avoids any ENI that these addresses have recently left, because a delayed unassign call
    /// could remove them from it again.
    pub fn plan_static_move(
        &mut self,
        need: &Need,
        addresses: &[IpAddr],
    ) -> Result<Vec<Step>, Shortage> {
        let details = &self.inventory.details;
        let mut barred = Vec::new();
        for (index, eni) in self.model.enis.iter_mut().enumerate().take(details.len()) {
            if eni.status == Status::Open
                && addresses.iter().any(|at| details[index].left.contains(at))
            {
                eni.status = Status::Stuck;
                barred.push(index);
            }
        }
        let steps = self.plan_waiting_pod(need);
        for index in barred {
            self.model.enis[index].status = Status::Open;
        }
        steps
    }

    /// Plans an ENI for a scheduled pod that needs other settings than the pool's default ENIs
    /// have. Doing this early reserves an ENI slot for the pod, before ordinary pods fill all
    /// slots.
    pub fn plan_scheduled_pod(&mut self, need: &Need) {
        match self.model.serve(need).as_deref() {
            Ok([Step::Evict(_), ..]) => {}
            Ok(steps) => self.apply_steps(need, steps),
            Err(shortage) => {
                self.keeps_a_slot |= matches!(shortage, Shortage::Addresses | Shortage::Quota)
            }
        }
    }

    /// Plans `count` warm (pre-allocated) address sets, as far as that is possible without removing
    /// other addresses or ENIs.
    pub fn keep_warm(&mut self, need: &Need, count: u32) {
        for _ in 0..count {
            match self.model.serve(need).as_deref() {
                Ok([Step::Create(..), ..]) if self.keeps_a_slot && self.is_last_slot() => return,
                Ok(steps @ [Step::Take(_) | Step::Assign(_) | Step::Create(..), ..]) => {
                    self.apply_steps(need, steps)
                }
                _ => return,
            }
        }
    }

    /// Returns the jobs to start now. If some addresses are missing in the cloud, only the jobs
    /// that clean them up are returned. Unneeded addresses, including `surplus` pre-allocated ones,
    /// are released only if no other job is planned.
    pub fn finish(self, surplus: u32) -> Vec<Action> {
        let repairs = shrink::missing(self.inventory);
        if !repairs.is_empty() {
            repairs
        } else if self.actions.is_empty() {
            shrink::unneeded(self.inventory, &self.model, surplus)
        } else {
            self.actions.into_values().collect()
        }
    }

    fn is_last_slot(&self) -> bool {
        let enis = self.model.enis.iter();
        let used = enis.filter(|eni| eni.kind != EniKind::Member && eni.status != Status::Removed);
        used.count() + 1 >= self.model.spec.eni_slots as usize
    }

    fn apply_steps(&mut self, need: &Need, steps: &[Step]) {
        let new_index = self.model.enis.len();
        self.model.apply(need, steps);
        self.awaits_pending |= matches!(steps[0], Step::Await(_));
        if self.inventory.is_blocked {
            return;
        }
        for step in steps {
            match step {
                Step::Create(EniKind::Member, _) if self.member_creates == 0 => return,
                Step::Create(kind, class) => {
                    self.member_creates -= usize::from(*kind == EniKind::Member);
                    self.actions.insert(
                        new_index,
                        self.fetch(Intent::Create {
                            kind: *kind,
                            class: class.clone(),
                        }),
                    );
                }
                Step::Assign(index) if need.address != AddressKind::Static => self.assign(*index),
                Step::Unassign(index) | Step::Evict(index) | Step::Remove(index) => {
                    return self.make_room(step, *index);
                }
                Step::Assign(_) | Step::Take(_) | Step::Await(_) | Step::Attach(..) => return,
            }
        }
    }

    fn fetch(&self, intent: Intent) -> Action {
        let scarce = self.inventory.dry.contains(&intent.vswitch());
        Action::Fetch {
            intent,
            sets: 1,
            scarce,
        }
    }

    fn assign(&mut self, index: usize) {
        let inventory = self.inventory;
        let vswitch = self.model.enis[index].class.vswitch;
        match self.actions.get_mut(&index) {
            Some(Action::Fetch { intent, sets, .. }) if !inventory.tight.contains(&vswitch) => {
                let is_bulk =
                    matches!(intent, Intent::Assign { .. }) && inventory.bulk.contains(&vswitch);
                let most = if is_bulk {
                    Plan::ASSIGN_IPV4_MAX as u32
                } else {
                    SETS_PER_JOB
                };
                *sets = most.min(*sets + 1);
            }
            Some(_) => {}
            None => {
                if let Some(eni) = inventory.details.get(index).filter(|eni| eni.is_ready) {
                    let eni = eni.row.number;
                    self.actions
                        .insert(index, self.fetch(Intent::Assign { vswitch, eni }));
                }
            }
        }
    }

    fn make_room(&mut self, step: &Step, index: usize) {
        let inventory = self.inventory;
        let Some((usage, eni)) = inventory.enis().nth(index) else {
            return;
        };
        let action = match step {
            Step::Unassign(_) => shrink::unassign(eni, 1),
            Step::Evict(_) => shrink::evict(usage, eni),
            _ => {
                self.vacating.insert(eni.row.number);
                let may_go = usage.pending == 0 && (usage.parked > 0 || !inventory.keeps_all);
                may_go.then(|| {
                    if inventory.detaches(eni) {
                        Action::Detach(eni.row.number)
                    } else {
                        shrink::remove(usage, eni)
                    }
                })
            }
        };
        if let Some(action) = action.filter(|_| eni.is_ready) {
            self.actions.entry(index).or_insert(action);
        }
    }
}
