//! The naive model's part for what comes after a restore.

use super::claims::is_for;
use super::naive::{Model, Place, Said, Sandbox};
use super::strays::{StrayKey, Strayed};
use berth_domain::Ledger;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::{Policy, ReportedBind, UNKNOWN_PARAMETERS};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Sandboxes in one word, as the ledger counts them for generations.
const LIVE_MAX: u64 = 2_048;

/// The claim that a sandbox would have: its pod's, or that of the interface which was added to the pod.
pub fn own_claim(key: &AttachmentKey, pod: &PodIdentity) -> ClaimName {
    ClaimName {
        cluster: key.cluster.clone(),
        namespace: pod.namespace.clone(),
        identity: match key.interface.as_str() {
            "eth0" => ClaimIdentity::Pod(pod.name.clone()),
            _ => ClaimIdentity::of_interface(pod.name.clone(), key.interface.clone()),
        },
    }
}

/// The running totals while the sandboxes of one node's report are processed.
#[derive(Default)]
struct Reported {
    touched: BTreeSet<IpAddr>,
    fitting: u32,
    unfit: u32,
}

impl Model {
    pub fn is_recovering(&self) -> bool {
        !self.recovery.waiting.is_empty()
    }

    pub fn available(&self) -> Result<(), &'static str> {
        if self.is_recovering() {
            Err("Recovering")
        } else {
            Ok(())
        }
    }

    /// Returns the time at which a claim's next pod may start. During a recovery that pod always
    /// waits, because the backup may lack the claim's last holder.
    pub fn settled_after(&self, settle: u64) -> u64 {
        self.now + if self.is_recovering() { 2_000 } else { settle }
    }

    pub fn contested(&self, address: IpAddr) -> bool {
        self.strays
            .values()
            .any(|stray| stray.live.addresses.contains(&address))
    }

    pub fn recover(&mut self, command: &Recover, next: u64) -> Result<Said, &'static str> {
        let known = self.cluster.as_ref().map_or("test", ClusterId::as_str);
        if known == command.cluster.as_str() || command.revision_jump < 1 << 40 {
            return Err("Invalid");
        }
        self.cluster = Some(command.cluster.clone());
        for place in self.places.values_mut() {
            match place {
                Place::Quarantined => *place = Place::Free(next),
                Place::Disputed(claim) => *place = Place::Held(*claim),
                _ => {}
            }
        }
        self.strays.clear();
        self.recovery.follows = next - command.revision_jump - 1;
        self.recovery.began = next;
        self.recovery.waiting = self.nodes.keys().copied().collect();
        if command.unknown_nodes {
            self.recovery.waiting.insert(0);
        }
        Ok(Said::Done)
    }

    pub fn confirm_node(&mut self, command: &ConfirmNode, next: u64) -> Result<Said, &'static str> {
        let node = command.node.0;
        if node != 0 && !self.nodes.contains_key(&node) {
            return Err("NotFound");
        }
        let keys: BTreeSet<_> = command.live.iter().map(|live| &live.key).collect();
        let from_nobody = node == 0 && command.word == Word::Report;
        let admin_lists = command.word == Word::Admin && !command.live.is_empty();
        let no_address = command.live.iter().any(|live| live.addresses.is_empty());
        if from_nobody || admin_lists || no_address || keys.len() != command.live.len() {
            return Err("Invalid");
        }
        let ended = self.sessions.get(&node).map(|row| row.ended.clone());
        let ended = ended.unwrap_or_default();
        if command.live.iter().any(|live| ended.contains(&live.boot)) {
            return Err("SessionOver");
        }
        let mut report = Reported::default();
        let session = self.sessions.get(&node);
        let has_session = session.is_some_and(|row| row.epoch > self.recovery.began);
        if self.recovery.waiting.contains(&node) {
            self.take_report(command, &mut report, next);
            self.recovery.waiting.remove(&node);
        } else if self.recovery.began > 0 && !has_session {
            self.take_late_report(command, &mut report, next);
        }
        let waiting = self.recovery.waiting.len() as u32;
        Ok(Said::Confirmed(report.fitting, report.unfit, waiting))
    }

    fn take_report(&mut self, command: &ConfirmNode, report: &mut Reported, next: u64) {
        let (node, was) = (command.node.0, self.clone());
        let keys: BTreeSet<_> = command.live.iter().map(|live| &live.key).collect();
        let (mut strays, mut leaving) = (Vec::new(), Vec::new());
        for live in command.live.iter().filter(|live| !was.is_known(node, live)) {
            if was.is_buried(live) {
                leaving.push(live);
                continue;
            }
            // Another node may report a later holder of a static address.
            let may_be_static = |bind: &ReportedBind| {
                bind.claim.is_some() || bind.generation == ReportedBind::OLDEST
            };
            match was.fit(node, live, &keys, &report.touched) {
                Some((vswitch, None, gone)) if !live.bind.as_ref().is_some_and(may_be_static) => {
                    report.touched.extend(&live.addresses);
                    for key in gone {
                        report.touched.extend(&self.sandboxes[&key].bind.addresses);
                        self.end(&key, 0, false);
                    }
                    self.adopt(
                        (node, self.next_generation(report, next)),
                        live,
                        vswitch,
                        None,
                    );
                    report.fitting += 1;
                }
                fit => strays.push((live, fit.is_some())),
            }
        }
        for (key, sandbox) in &was.sandboxes {
            let is_unreported = sandbox.bind.node.0 == node && !keys.contains(key);
            if is_unreported && command.word == Word::Report {
                report.touched.extend(&sandbox.bind.addresses);
                self.end(key, 0, false);
            }
        }
        for (live, fits) in strays {
            self.add_stray(node, live, fits, report, next);
        }
        for live in leaving {
            let own = own_claim(&live.key, &live.pod);
            for address in live
                .addresses
                .iter()
                .filter(|at| !report.touched.contains(*at))
            {
                self.let_rest(*address, &own);
            }
        }
        for (address, place) in &mut self.places {
            let warm = matches!(place, Place::Idle(at) | Place::Lent(at, _) if *at == node);
            if warm && !report.touched.contains(address) {
                *place = Place::Free(next);
            }
        }
    }

    /// Handles a report that no recovery is waiting for. Such a report only adds strays, and only
    /// for sandboxes whose bind the agent remembers.
    fn take_late_report(&mut self, command: &ConfirmNode, report: &mut Reported, next: u64) {
        let (node, was) = (command.node.0, self.clone());
        let keys: BTreeSet<_> = command.live.iter().map(|live| &live.key).collect();
        for live in command.live.iter().filter(|live| live.bind.is_some()) {
            let is_stray = was.strays.contains_key(&(live.key.clone(), node));
            if !is_stray && !was.is_known(node, live) && !was.is_buried(live) {
                let fits = was.fit(node, live, &keys, &report.touched).is_some();
                self.add_stray(node, live, fits, report, next);
            }
        }
    }

    fn is_known(&self, node: u64, live: &Live) -> bool {
        let own = self.sandboxes.get(&live.key);
        own.is_some_and(|own| own.bind.node.0 == node && own.bind.addresses == live.addresses)
    }

    /// Returns true if a tombstone shows that the sandbox was deleted.
    pub fn is_buried(&self, live: &Live) -> bool {
        let tombstone = self.tombstones.get(&live.key);
        tombstone.is_some_and(|(boot, at, _)| *boot == live.boot && *at >= live.invoked_at_ms)
    }

    /// Returns the generation for the next reported sandbox. These generations count down through
    /// the revisions that the recovery has skipped.
    fn next_generation(&self, report: &Reported, next: u64) -> u64 {
        let began = self.recovery.began;
        let taken = (next - began) * LIVE_MAX + u64::from(report.fitting + report.unfit);
        // The subtraction saturates only in `next_addresses.rs`, where the model drifts.
        began.saturating_sub(1 + taken)
    }

    fn add_stray(&mut self, node: u64, live: &Live, fits: bool, report: &mut Reported, next: u64) {
        let stray = Strayed {
            live: live.clone(),
            since: next,
            generation: self.next_generation(report, next),
        };
        self.strays.insert((live.key.clone(), node), stray);
        for address in &live.addresses {
            report.touched.insert(*address);
            self.contest(*address);
        }
        report.fitting += u32::from(fits);
        report.unfit += u32::from(!fits);
    }

    /// Returns the vSwitch in which these addresses form a complete set, with one of
    /// each IP family.
    pub fn vswitch_of(&self, addresses: &[IpAddr]) -> Option<u64> {
        self.vswitches.keys().copied().find(|id| {
            let usable = self.usable(*id);
            self.families(*id, addresses).is_ok() && addresses.iter().all(|at| usable.contains(at))
        })
    }

    /// The sandbox is leaving: its address rests, or its claim settles; its own claim is held from now.
    fn let_rest(&mut self, address: IpAddr, own: &ClaimName) {
        match self.places.get(&address) {
            None
            | Some(
                Place::Free(_)
                | Place::Idle(_)
                | Place::Lent(..)
                | Place::Cooling(_)
                | Place::Foreign(_),
            ) => {
                let mut vswitches = self.vswitches.keys().copied();
                if let Some(id) = vswitches.find(|id| self.usable(*id).contains(&address)) {
                    self.cool(id, &[address]);
                }
            }
            Some(Place::Held(id)) => {
                let id = *id;
                self.settle(id, std::slice::from_ref(own), 2_000);
            }
            Some(_) => {}
        }
    }

    fn settle(&mut self, id: u64, gone: &[ClaimName], settle: u64) {
        let settled = self.settled_after(settle);
        let claim = self.claims.get_mut(&id).expect("its claim");
        claim.settled = claim.settled.max(settled);
        if gone.iter().any(|own| is_for(&claim.name, own)) {
            claim.is_used = true;
            if let Policy::Ttl { ttl_ms } = claim.policy {
                claim.release = Some(self.now + ttl_ms);
            }
        }
    }

    /// Where a living sandbox fits: its vSwitch, its claim, and who is gone for it.
    fn fit(
        &self,
        node: u64,
        live: &Live,
        named: &BTreeSet<&AttachmentKey>,
        touched: &BTreeSet<IpAddr>,
    ) -> Option<(u64, Option<u64>, Vec<AttachmentKey>)> {
        let vswitch = self.vswitch_of(&live.addresses)?;
        let own = |name: &ClaimName| is_for(name, &own_claim(&live.key, &live.pod));
        let mut claims = self.claims.iter();
        let claim = claims.find(|(_, claim)| own(&claim.name) && claim.addresses == live.addresses);
        let claim = claim.map(|(id, _)| *id);
        let mut gone: Vec<AttachmentKey> = self
            .sandboxes
            .contains_key(&live.key)
            .then(|| live.key.clone())
            .into_iter()
            .collect();
        for address in &live.addresses {
            if touched.contains(address) || self.contested(*address) {
                return None;
            }
            match self.places.get(address) {
                Some(Place::Bound(key)) if !gone.contains(key) => gone.push(key.clone()),
                Some(Place::Held(id)) if claim != Some(*id) => return None,
                _ => {}
            }
        }
        for key in &gone {
            let other = &self.sandboxes[key];
            let free = other.claim.is_none() || other.claim == claim;
            let unnamed = *key == live.key || !named.contains(key);
            let untouched = !other.bind.addresses.iter().any(|at| touched.contains(at));
            if other.bind.node.0 != node || !free || !unnamed || !untouched {
                return None;
            }
        }
        Some((vswitch, claim, gone))
    }

    pub fn adopt(
        &mut self,
        (node, generation): (u64, u64),
        live: &Live,
        vswitch: u64,
        claim: Option<u64>,
    ) {
        for address in &live.addresses {
            self.places.insert(*address, Place::Bound(live.key.clone()));
        }
        if let Some(claim) = claim.and_then(|id| self.claims.get_mut(&id)) {
            claim.give_to(&live.key, generation);
        }
        let bind = Bind {
            key: live.key.clone().into(),
            node: NodeId(node),
            boot: live.boot.clone(),
            invoked_at_ms: live.invoked_at_ms,
            pod: live.pod.clone(),
            vswitch: VSwitchId(vswitch),
            eni: live.eni.clone(),
            addresses: live.addresses.clone(),
            claim: BindClaim::None,
            parameters: UNKNOWN_PARAMETERS,
            session: None,
            owners: None,
            machine: None,
        };
        self.sandboxes.insert(
            live.key.clone(),
            Sandbox {
                bind,
                generation,
                claim,
            },
        );
    }

    fn contest(&mut self, address: IpAddr) {
        let given = self
            .vswitches
            .keys()
            .any(|id| self.usable(*id).contains(&address));
        let place = match self.places.get(&address) {
            Some(Place::Held(claim) | Place::Disputed(claim)) => Place::Disputed(*claim),
            Some(Place::Bound(key)) => Place::Bound(key.clone()),
            _ => Place::Quarantined,
        };
        if given {
            self.places.insert(address, place);
        }
    }

    pub fn strays_named(&self, release: &Release) -> Result<Vec<StrayKey>, &'static str> {
        let of_key: Vec<_> = self
            .strays
            .iter()
            .filter(|((key, _), _)| *key == release.key)
            .collect();
        let unnamed = release.generation.is_none() && !self.sandboxes.contains_key(&release.key);
        let must_name = matches!(
            release.proof,
            Proof::Collect | Proof::Admin | Proof::Absent { .. }
        );
        if !of_key.is_empty() && unnamed && must_name {
            return Err("Invalid");
        }
        let ends = |((_, node), stray): &(&StrayKey, &Strayed)| match release.generation {
            Some(named) => [stray.since, stray.generation].contains(&named.0),
            None => {
                matches!(
                    release.proof,
                    Proof::Del | Proof::LinkGone { .. } | Proof::Answered { .. }
                ) && [0, *node].contains(&release.node.0)
                    && (release.boot != stray.live.boot
                        || stray.live.invoked_at_ms <= release.invoked_at_ms)
            }
        };
        Ok(of_key
            .into_iter()
            .filter(ends)
            .map(|(place, _)| place.clone())
            .collect())
    }

    pub fn end_strays(&mut self, places: &[StrayKey], settle: u64) {
        let strays = places
            .iter()
            .map(|place| self.strays.remove(place).expect("listed"));
        let strays: Vec<Strayed> = strays.collect();
        let addresses = strays.iter().flat_map(|stray| stray.live.addresses.clone());
        let addresses: BTreeSet<IpAddr> = addresses.collect();
        for address in addresses {
            if self.contested(address) {
                continue;
            }
            match self.places.get(&address) {
                Some(Place::Quarantined) => {
                    let ids: Vec<u64> = self.vswitches.keys().copied().collect();
                    let vswitch = ids
                        .into_iter()
                        .find(|id| self.usable(*id).contains(&address));
                    self.cool(vswitch.expect("it has a row"), &[address]);
                }
                Some(Place::Disputed(id)) => {
                    let id = *id;
                    self.places.insert(address, Place::Held(id));
                    let claimed = self.claims[&id].addresses.clone();
                    let used = |stray: &&Strayed| {
                        stray.live.addresses.iter().any(|at| claimed.contains(at))
                    };
                    let pods: Vec<ClaimName> =
                        strays.iter().filter(used).map(Strayed::own_claim).collect();
                    self.settle(id, &pods, settle);
                }
                _ => {}
            }
        }
    }

    pub fn compare_recovery(&self, ledger: &Ledger) {
        let waiting: BTreeSet<u64> = ledger
            .recovery()
            .into_iter()
            .flat_map(|row| &row.waiting)
            .map(|node| node.0)
            .collect();
        assert_eq!(waiting, self.recovery.waiting, "waiting");
        assert_eq!(ledger.is_recovering(), self.is_recovering());
        let strays: Vec<_> = ledger
            .strays()
            .map(|row| {
                let live = Live {
                    bind: row.bind().cloned(),
                    ..Live::from(&row.allocation())
                };
                let stray = Strayed {
                    live,
                    since: row.since.0,
                    generation: row.generation().0,
                };
                (((*row.key).clone(), row.node.0), stray)
            })
            .collect();
        assert_eq!(
            strays,
            self.strays.clone().into_iter().collect::<Vec<_>>(),
            "strays"
        );
        for vswitch in ledger.vswitches().filter(|_| self.is_recovering()) {
            for (_, counts) in ledger.counts(vswitch.id).expect("counts").families() {
                assert_eq!((counts.free, counts.idle, counts.cooling), (0, 0, 0));
            }
        }
    }
}
