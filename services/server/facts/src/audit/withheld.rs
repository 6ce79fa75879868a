//! Decides which addresses to withhold from pods because they are in use without an allocation, and
//! when to free them again.

use super::Verdict;
use super::findings::{self, Finding};
use super::index::Source;
use super::limits::{Limit, Limits};
use super::reports::PodKey;
use super::services::ServiceKey;
use berth_domain::Ledger;
use berth_domain::apply::ADDRESSES_MAX;
use berth_domain::command::{Command, NoteForeign, Withhold};
use berth_domain::id::{Revision, VSwitchId};
use berth_domain::row::{AddressState, NO_NODE, Phase, VSwitch};
use berth_domain::version::{AUDIT, CLOUD};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// How long the audit leaves an address alone so that an import can take it. The import first frees
/// the withheld address, and then assigns it within this time.
const IMPORT_MS: u64 = 5_000;

/// Tracks the addresses that are withheld from pods because they are in use without an allocation.
#[derive(Debug, Default)]
pub(super) struct Withheld {
    entries: BTreeMap<IpAddr, Entry>,
    /// The addresses that a previous leader withheld from pods. The node or cluster that reported
    /// them in use may not have reported to this leader yet.
    inherited: BTreeSet<IpAddr>,
    /// The addresses that are not withheld, because only pod annotations name them and their
    /// namespace has reached a limit.
    over_limit: BTreeMap<IpAddr, (Source, Limit)>,
}

#[derive(Debug)]
struct Entry {
    vswitch: VSwitchId,
    /// The reported user of the address, or `None` if the address is about to be freed.
    user: Option<User>,
    /// The time at which the address's cooling period (the delay before reuse) ends. The address is
    /// not freed earlier, so that withholding it cannot shorten that period.
    cools_until_ms: u64,
    paused_until_ms: u64,
}

/// The reported user of an address, because of which the address is withheld from pods.
#[derive(Debug)]
pub(super) enum User {
    Reported(Source),
    /// A Service has the address as a load balancer address or an external IP. The `services`
    /// module reports those problems separately.
    Service(Arc<ServiceKey>),
}

/// Collects the addresses that one audit round has decided to withhold from pods or to free.
pub(super) struct Round<'a> {
    ledger: &'a Ledger,
    now_ms: u64,
    withhold: BTreeMap<VSwitchId, Vec<IpAddr>>,
    free: BTreeMap<VSwitchId, Vec<IpAddr>>,
    lent: BTreeSet<IpAddr>,
    /// The per-namespace counters, computed when the round first needs them for an annotation or a
    /// Service.
    limits: Option<Limits<'a>>,
}

impl User {
    fn source(&self) -> Option<&Source> {
        match self {
            Self::Reported(source) => Some(source),
            Self::Service(_) => None,
        }
    }

    /// Returns the pod or Service if the address comes from a field that a tenant can write: a pod
    /// annotation or a Service. Returns `None` for reports from a node or the kubelet.
    fn author(&self) -> Option<&PodKey> {
        match self {
            Self::Reported(source) => source.author(),
            Self::Service(key) => Some(key),
        }
    }
}

impl Withheld {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.inherited.is_empty()
    }

    pub(crate) fn inherit(&mut self, ledger: &Ledger) {
        for row in ledger.vswitches().filter(|row| row.cloud.is_none()) {
            if ledger
                .counts(row.id)
                .unwrap_or_default()
                .families()
                .any(|(_, counts)| counts.foreign > 0)
            {
                let foreign = ledger
                    .addresses(row.id)
                    .filter(|(_, state)| *state == AddressState::Foreign);
                self.inherited.extend(foreign.map(|(address, _)| address));
            }
        }
    }

    pub(crate) fn has_inherited(&self) -> bool {
        !self.inherited.is_empty()
    }

    /// Returns the addresses that a previous leader withheld from pods, and that no node has
    /// reported to this leader yet.
    fn unconfirmed(&self, ledger: &Ledger) -> impl Iterator<Item = IpAddr> {
        let all = self.inherited.iter().copied();
        all.filter(move |address| ledger.address_state(*address) == Some(AddressState::Foreign))
    }

    /// Returns an address that stays withheld only because some node or cluster has not reported to
    /// this leader yet. The address has either no known user, or only one named by an annotation or
    /// a Service.
    pub(crate) fn awaiting_witness(&self, ledger: &Ledger) -> Option<IpAddr> {
        self.unconfirmed(ledger).find(|address| {
            self.user(*address)
                .is_none_or(|user| user.author().is_some())
        })
    }

    /// Returns true if a previous leader withheld `address`, and its user may be known only to a
    /// node or cluster that has not reported to this leader yet.
    pub(crate) fn is_inherited(&self, address: IpAddr) -> bool {
        self.inherited.contains(&address)
    }

    pub(crate) fn has_cooled(&self, address: IpAddr, now_ms: u64) -> bool {
        let entry = self.entries.get(&address);
        entry.is_none_or(|entry| now_ms >= entry.cools_until_ms)
    }

    fn user(&self, address: IpAddr) -> Option<&User> {
        self.entries.get(&address)?.user.as_ref()
    }

    pub(crate) fn take_inherited(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.inherited)
    }

    /// Suspends the withholding of `address` for `IMPORT_MS`, so that the caller can free and
    /// assign it. Returns false if the address is not withheld.
    pub fn pause(&mut self, address: IpAddr, now_ms: u64) -> bool {
        let Some(entry) = self.entries.get_mut(&address) else {
            return self.inherited.contains(&address);
        };
        entry.paused_until_ms = now_ms + IMPORT_MS;
        true
    }

    /// Decides whether to withhold or free `address`, given its reported `users`, and records the
    /// decision in `round`. Returns true if the next round must check the address again.
    pub fn decide(&mut self, round: &mut Round<'_>, address: IpAddr, users: Vec<User>) -> bool {
        self.over_limit.remove(&address);
        let ledger = round.ledger;
        let vswitch = ledger
            .holder(address)
            .is_none()
            .then(|| ledger.vswitch_containing(address));
        let Some(vswitch) = vswitch
            .flatten()
            .filter(|row| row.cloud.is_none() && !row.excludes(address))
        else {
            self.entries.remove(&address);
            return false;
        };
        if users.is_empty() {
            return self.free(round, vswitch, address);
        }
        self.withhold(round, vswitch, address, users)
    }

    fn withhold(
        &mut self,
        round: &mut Round<'_>,
        vswitch: &VSwitch,
        address: IpAddr,
        users: Vec<User>,
    ) -> bool {
        let state = round.ledger.address_state(address);
        let phase = Phase::of(state.as_ref());
        let is_free = matches!(phase, Phase::NeverUsed | Phase::Free);
        if !is_free && !matches!(phase, Phase::Idle | Phase::Cooling | Phase::Foreign) {
            self.entries.remove(&address);
            return false;
        }
        // Only a node's report confirms an address that a previous leader withheld. A report from
        // Kubernetes may be refuted later, while a node that has not reported yet may still use the
        // address.
        if users
            .iter()
            .filter_map(User::source)
            .any(|user| user.sighting().is_some())
        {
            self.inherited.remove(&address);
        }
        let Some(user) = self.first_within_limits(round, address, users) else {
            return self.free(round, vswitch, address);
        };
        let entry = self.entries.entry(address).or_insert_with(|| Entry {
            vswitch: vswitch.id,
            user: None,
            cools_until_ms: if phase == Phase::Cooling {
                round.now_ms + vswitch.cooling_ms
            } else {
                0
            },
            paused_until_ms: 0,
        });
        entry.user = Some(user);
        entry.vswitch = vswitch.id;
        let version = round.ledger.version();
        match state {
            Some(AddressState::Foreign) => return false,
            _ if round.now_ms < entry.paused_until_ms => {}
            Some(AddressState::Lent { .. }) => round.lent.extend([address]),
            _ if version >= AUDIT || is_free && version >= CLOUD => {
                round.withhold.entry(vswitch.id).or_default().push(address)
            }
            _ => {}
        }
        true
    }

    /// Returns the first of `users` that is allowed to block `address` for other pods. Limits apply
    /// only to annotations and Services. They are checked every time, because they may have changed
    /// since the address was first withheld.
    fn first_within_limits(
        &mut self,
        round: &mut Round<'_>,
        address: IpAddr,
        users: Vec<User>,
    ) -> Option<User> {
        if users.first()?.author().is_none() {
            return users.into_iter().next();
        }
        let ledger = round.ledger;
        let limits = round.limits.get_or_insert_with(|| self.limits(ledger));
        let former = self.user(address).and_then(User::author);
        if let Some(pod) = former {
            limits.count(pod, address, -1);
        }
        let mut refused = None;
        for user in users {
            let pod = user.author()?;
            let was_admitted = former == Some(pod) || self.is_inherited(address);
            match limits.admit(pod, address, was_admitted) {
                Ok(()) => return Some(user),
                Err(limit) => refused = user.source().map(|one| (one.clone(), limit)).or(refused),
            }
        }
        self.over_limit.insert(address, refused?);
        None
    }

    fn limits<'a>(&self, ledger: &'a Ledger) -> Limits<'a> {
        let without_user = self
            .unconfirmed(ledger)
            .filter(|address| self.user(*address).is_none());
        let mut limits = Limits::new(ledger, without_user);
        for (address, entry) in &self.entries {
            if let Some(pod) = entry.user.as_ref().and_then(User::author) {
                limits.count(pod, *address, 1);
            }
        }
        limits
    }

    fn free(&mut self, round: &mut Round<'_>, vswitch: &VSwitch, address: IpAddr) -> bool {
        if round.ledger.address_state(address) != Some(AddressState::Foreign)
            || self.inherited.contains(&address)
        {
            self.entries.remove(&address);
            return false;
        }
        if let Some(entry) = self.entries.get_mut(&address) {
            entry.user = None;
        }
        if self.has_cooled(address, round.now_ms) && !round.ledger.is_recovering() {
            round.free.entry(vswitch.id).or_default().push(address);
        }
        true
    }

    /// Returns one problem report for each vSwitch with withheld addresses, and one for each
    /// namespace that exceeds a limit. The nodes' own addresses are not reported, because they need
    /// no action.
    pub fn findings(&self, ledger: &Ledger) -> Vec<Finding> {
        let mut by_vswitch = BTreeMap::new();
        for (address, entry) in &self.entries {
            if let Some(user) = entry
                .user
                .as_ref()
                .and_then(User::source)
                .filter(|user| !user.is_host())
            {
                let (.., count) = by_vswitch
                    .entry(entry.vswitch)
                    .or_insert((*address, user, 0));
                *count += 1;
            }
        }
        let mut by_namespace = BTreeMap::new();
        for (address, (user, limit)) in &self.over_limit {
            let namespace = user.author().map(|pod| (&pod.cluster, &pod.namespace));
            let (.., count) = by_namespace
                .entry((namespace, *limit))
                .or_insert((*address, user, 0));
            *count += 1;
        }
        let withheld = by_vswitch
            .into_iter()
            .filter_map(|(id, (address, user, count))| {
                Some(findings::withheld(
                    ledger.vswitch(id)?,
                    address,
                    user,
                    count,
                ))
            });
        let ignored = by_namespace
            .into_iter()
            .map(|((_, limit), (address, user, count))| {
                findings::over_limit(address, user, limit, count)
            });
        withheld.chain(ignored).collect()
    }
}

impl<'a> Round<'a> {
    pub fn new(ledger: &'a Ledger, now_ms: u64) -> Self {
        Self {
            ledger,
            now_ms,
            withhold: BTreeMap::new(),
            free: BTreeMap::new(),
            lent: BTreeSet::new(),
            limits: None,
        }
    }

    pub fn verdict(self) -> Verdict {
        let mut commands = Vec::new();
        for (&vswitch, addresses) in &self.withhold {
            commands.extend(addresses.chunks(ADDRESSES_MAX).map(|part| {
                match self.ledger.version() >= AUDIT {
                    true => Command::Withhold(Withhold {
                        addresses: part.to_vec(),
                        returned_by: NO_NODE,
                        returned_at: Revision(0),
                    }),
                    false => Command::NoteForeign(NoteForeign {
                        vswitch,
                        come: part.to_vec(),
                        gone: Vec::new(),
                    }),
                }
            }));
        }
        for (&vswitch, addresses) in &self.free {
            let free = |part: &[IpAddr]| {
                Command::NoteForeign(NoteForeign {
                    vswitch,
                    come: Vec::new(),
                    gone: part.to_vec(),
                })
            };
            commands.extend(addresses.chunks(ADDRESSES_MAX).map(free));
        }
        Verdict {
            commands,
            lent: self.lent,
        }
    }
}
