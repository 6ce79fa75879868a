//! Decides which addresses to withhold from pods because they are in use without an allocation, and
//! when to free them again.

use super::RoundOutcome;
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
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// How long the audit stops blocking an address so that an import can take it. Within this time,
/// the import first frees the blocked address, and then assigns it.
const IMPORT_MS: u64 = 5_000;

/// Once a round has this many `Withhold` commands, further Services share one. The leader proposes
/// the commands in turn, so many of them would delay the protection of the last addresses.
const COMMANDS_MAX: usize = 32;

/// Tracks the addresses that are withheld from pods because they are in use without an allocation.
#[derive(Debug, Default)]
pub(super) struct Withheld {
    entries: BTreeMap<IpAddr, Entry>,
    /// The addresses that a previous leader blocked because they were in use. This leader may not
    /// know their users yet, because the node or cluster that reported them may not have reported
    /// again.
    inherited: BTreeSet<IpAddr>,
    /// Addresses that pod annotations claim to use, but that are not blocked for other pods. Their
    /// namespace has already blocked as many addresses as it may.
    over_limit: BTreeMap<IpAddr, (Source, Limit)>,
}

#[derive(Debug)]
struct Entry {
    vswitch: VSwitchId,
    /// The reported user of the address, or `None` if the address is about to be freed.
    user: Option<User>,
    /// A released address may only be reused after a cooling period. This is the time at which that
    /// period ends. The audit does not free the address earlier, because blocking and freeing it
    /// would otherwise shorten the period.
    cools_until_ms: u64,
    paused_until_ms: u64,
}

/// Something that is reported to use an address without having an allocation. Because of it, no pod
/// may get the address.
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
    /// The addresses of each `Withhold` command. A Service gets a command of its own, so that the
    /// history can name it.
    withhold: BTreeMap<(VSwitchId, Option<Arc<ServiceKey>>), Vec<IpAddr>>,
    free: BTreeMap<VSwitchId, Vec<IpAddr>>,
    lent: BTreeSet<IpAddr>,
    /// Counts how many addresses each namespace has blocked through annotations or Services. It is
    /// computed when the round first needs it.
    limits: Option<Limits<'a>>,
}

impl User {
    fn source(&self) -> Option<&Source> {
        match self {
            Self::Reported(source) => Some(source),
            Self::Service(_) => None,
        }
    }

    /// Returns the pod or Service that claims the address, if the claim comes from a field that
    /// tenants can write. That is true of pod annotations and of Services. Returns `None` for
    /// reports from a node or the kubelet.
    fn claimant(&self) -> Option<&PodKey> {
        match self {
            Self::Reported(source) => source.annotated_pod(),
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

    /// Returns the addresses that a previous leader blocked because they were in use, and that no
    /// node has reported to this leader yet.
    fn unconfirmed(&self, ledger: &Ledger) -> impl Iterator<Item = IpAddr> {
        let all = self.inherited.iter().copied();
        all.filter(move |address| ledger.address_state(*address) == Some(AddressState::Foreign))
    }

    /// Returns an address that a previous leader blocked, and that cannot be freed until all nodes
    /// and clusters have reported to this leader. Only addresses without a trustworthy user are
    /// considered. They have no known user, or only one that an annotation or a Service names.
    pub(crate) fn address_awaiting_reports(&self, ledger: &Ledger) -> Option<IpAddr> {
        self.unconfirmed(ledger).find(|address| {
            self.user(*address)
                .is_none_or(|user| user.claimant().is_some())
        })
    }

    /// Returns true if a previous leader blocked `address` because it was in use, and this leader
    /// has not confirmed that yet. The node or cluster that knows its user may not have reported to
    /// this leader.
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

    /// Returns why `addresses` are withheld, or `None` if none of them has a known user.
    pub(crate) fn reason(&self, addresses: &[IpAddr]) -> Option<String> {
        let users = addresses.iter().filter_map(|address| self.user(*address));
        let mut reasons = users.map(|user| match user {
            User::Service(key) => format!("Service {}/{} has it", key.namespace, key.name),
            User::Reported(source) => format!("{source} uses it without an allocation"),
        });
        let first = reasons.next()?;
        Some(if reasons.all(|reason| reason == first) {
            first
        } else {
            "a pod, host or Service uses it without an allocation".to_owned()
        })
    }

    pub(crate) fn take_inherited(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.inherited)
    }

    /// Stops blocking `address` for `IMPORT_MS`, so that the caller can free it and then assign it.
    /// Returns false if the audit has not blocked the address.
    pub fn pause(&mut self, address: IpAddr, now_ms: u64) -> bool {
        let Some(entry) = self.entries.get_mut(&address) else {
            return self.inherited.contains(&address);
        };
        entry.paused_until_ms = now_ms + IMPORT_MS;
        true
    }

    /// Decides whether `address` must be withheld from pods because it has `users`, or can be
    /// freed. Records the decision in `round`. Returns true if the next round must check the
    /// address again.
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
        if !matches!(
            phase,
            Phase::NeverUsed | Phase::Free | Phase::Idle | Phase::Cooling | Phase::Foreign
        ) {
            self.entries.remove(&address);
            return false;
        }
        // A previous leader may have blocked this address. Consider its user known only if a node
        // reports it. A report from Kubernetes is not enough, because it may be disproved later. We
        // would then free the address, although a node that has not reported yet may still use it.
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
        let service = match &user {
            User::Service(key) if round.withhold.len() < COMMANDS_MAX => Some(Arc::clone(key)),
            _ => None,
        };
        entry.user = Some(user);
        entry.vswitch = vswitch.id;
        match state {
            Some(AddressState::Foreign) => return false,
            _ if round.now_ms < entry.paused_until_ms => {}
            Some(AddressState::Lent { .. }) => round.lent.extend([address]),
            _ => round
                .withhold
                .entry((vswitch.id, service))
                .or_default()
                .push(address),
        }
        true
    }

    /// Returns the first of `users` that is allowed to block `address` for other pods.
    ///
    /// Only annotations and Services are subject to limits. The limits are checked on every call,
    /// because they may have changed since the address was first blocked.
    fn first_within_limits(
        &mut self,
        round: &mut Round<'_>,
        address: IpAddr,
        users: Vec<User>,
    ) -> Option<User> {
        if users.first()?.claimant().is_none() {
            return users.into_iter().next();
        }
        let ledger = round.ledger;
        let limits = round.limits.get_or_insert_with(|| self.limits(ledger));
        let former = self.user(address).and_then(User::claimant);
        if let Some(pod) = former {
            limits.count(pod, address, -1);
        }
        let mut refused = None;
        for user in users {
            let pod = user.claimant()?;
            let was_admitted = former == Some(pod) || self.is_inherited(address);
            match limits.admit(pod, address, was_admitted) {
                Ok(()) => return Some(user),
                Err(limit) => {
                    refused = user
                        .source()
                        .map(|source| (source.clone(), limit))
                        .or(refused)
                }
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
            if let Some(pod) = entry.user.as_ref().and_then(User::claimant) {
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

    /// Returns the problems to show to users. There is one for each vSwitch in which addresses are
    /// blocked, and one for each namespace that has tried to block too many. Addresses that belong
    /// to the nodes themselves are not reported, because they need no action.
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
            let namespace = user
                .annotated_pod()
                .map(|pod| (&pod.cluster, &pod.namespace));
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

    pub fn into_outcome(self, compared: usize) -> RoundOutcome {
        let mut commands = Vec::new();
        for addresses in self.withhold.values() {
            commands.extend(addresses.chunks(ADDRESSES_MAX).map(|part| {
                Command::Withhold(Withhold {
                    addresses: part.to_vec(),
                    returned_by: NO_NODE,
                    returned_at: Revision(0),
                })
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
        RoundOutcome {
            commands,
            lent: self.lent,
            compared,
        }
    }
}
