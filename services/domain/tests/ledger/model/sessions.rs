//! The naive model's part for sessions of node agents.

use super::naive::{Answer, Model, Place, Said, Sandbox};
use berth_domain::Ledger;
use berth_domain::command::*;
use berth_domain::id::*;
use std::net::IpAddr;

/// The last session of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spoken {
    pub boot: BootId,
    pub epoch: u64,
    /// Since which revision; none = it cannot.
    pub fences: Option<u64>,
    pub fenced: u64,
    pub expired: Option<u64>,
    /// Oldest first.
    pub ended: Vec<BootId>,
}

/// The revision that created a claim. The top byte of its ID numbers the claims of one command.
fn revision_of(claim: u64) -> u64 {
    claim % (1 << 56)
}

impl Model {
    /// Open, and not of before a recovery.
    pub fn speaks(&self, node: u64) -> Option<&Spoken> {
        let row = self.sessions.get(&node)?;
        (row.expired.is_none() && row.epoch > self.recovery.began).then_some(row)
    }

    fn is_over(&self, node: u64, boot: &BootId) -> bool {
        let row = self.sessions.get(&node);
        row.is_some_and(|row| row.ended.contains(boot))
    }

    pub fn open_session(&mut self, open: &OpenSession, next: u64) -> Answer {
        self.available()?;
        let node = open.node.0;
        self.nodes.get(&node).ok_or("NotFound")?;
        if open.boot.as_str().is_empty() || open.fenced.0 >= next {
            return Err("Invalid");
        }
        if self.is_over(node, &open.boot) {
            return Err("SessionOver");
        }
        if let Some(row) = self.speaks(node).filter(|row| row.boot == open.boot) {
            let told = row.fenced.max(row.epoch);
            let is_new = |vswitch: (&u64, &CreateVSwitch)| vswitch.1.lease && *vswitch.0 > told;
            let became_static = |pod: &Sandbox| {
                let claimed = pod.claim.map_or(0, revision_of);
                pod.bind.node == open.node
                    && claimed > told.max(pod.generation)
                    && self.vswitches[&pod.bind.vswitch.0].lease
            };
            let has_news =
                self.vswitches.iter().any(is_new) || self.sandboxes.values().any(became_static);
            let matters = row.fenced == 0 || row.fences.is_some() && has_news;
            let row = self.sessions.get_mut(&node).expect("it speaks");
            row.fences = open.fences.then(|| row.fences.unwrap_or(next));
            if !open.fences {
                row.fenced = 0;
            } else if open.fenced.0 >= row.epoch && matters {
                row.fenced = row.fenced.max(open.fenced.0);
            }
            return Ok(Said::Done);
        }
        let last = self.sessions.get(&node);
        let last = last.filter(|row| row.boot != open.boot);
        if last.is_some_and(|row| open.after != Some(SessionEpoch(row.epoch))) {
            return Err("SessionOver");
        }
        let mut ended: Vec<BootId> = Vec::new();
        if let Some(row) = self.sessions.get(&node) {
            ended.extend(row.ended.iter().cloned());
        }
        let mut gone: Vec<Sandbox> = self.sandboxes.values().cloned().collect();
        gone.retain(|row| row.bind.node == open.node && row.bind.boot != open.boot);
        gone.sort_by_key(|row| row.generation);
        ended.extend(gone.iter().map(|row| row.bind.boot.clone()));
        ended.extend(self.sessions.get(&node).map(|row| row.boot.clone()));
        // Each where it was named last.
        let mut once: Vec<BootId> = Vec::new();
        for boot in ended.into_iter().rev() {
            if boot != open.boot && !once.contains(&boot) && once.len() < 8 {
                once.insert(0, boot);
            }
        }
        for sandbox in &gone {
            self.end(&sandbox.bind.key, 0, false);
        }
        let strays = self.strays.iter();
        let strays = strays.filter(|((_, at), row)| *at == node && row.live.boot != open.boot);
        let strays: Vec<_> = strays.map(|(place, _)| place.clone()).collect();
        self.end_strays(&strays, 0);
        let before = self.sessions.get(&node);
        let before = before.filter(|row| row.boot == open.boot && row.epoch > self.recovery.began);
        let since = before.and_then(|row| row.fences).unwrap_or(next);
        let fenced = before.map_or(0, |row| row.fenced);
        let row = Spoken {
            boot: open.boot.clone(),
            epoch: next,
            fences: open.fences.then_some(since),
            fenced: if open.fences { fenced } else { 0 },
            expired: None,
            ended: once,
        };
        self.sessions.insert(node, row);
        Ok(Said::Done)
    }

    pub fn expire_session(&mut self, expire: &ExpireSession, next: u64) -> Answer {
        self.nodes.get(&expire.node.0).ok_or("NotFound")?;
        let speaks = self.speaks(expire.node.0);
        if speaks.is_some_and(|row| row.epoch == expire.epoch.0) {
            let row = self.sessions.get_mut(&expire.node.0).expect("it speaks");
            row.expired = Some(next);
        }
        Ok(Said::Done)
    }

    pub fn may_bind(&self, bind: &Bind) -> Result<(), &'static str> {
        let vswitch = self.vswitches.get(&bind.vswitch.0);
        let (Some(vswitch), true) = (vswitch, self.nodes.contains_key(&bind.node.0)) else {
            return Ok(());
        };
        if self.is_over(bind.node.0, &bind.boot) {
            return Err("SessionOver");
        }
        let last = self.sessions.get(&bind.node.0);
        let own = last.filter(|row| row.boot == bind.boot && row.epoch > self.recovery.began);
        let speaks = own.is_some_and(|row| row.expired.is_none());
        // The open session of an earlier boot counts too.
        let fences = own
            .or(self.speaks(bind.node.0))
            .is_some_and(|row| row.fences.is_some());
        match bind.session {
            Some(named) if !speaks || own.is_none_or(|row| row.epoch != named.0) => {
                Err("SessionOver")
            }
            None if fences && vswitch.lease && bind.claim != BindClaim::None => Err("Invalid"),
            _ => Ok(()),
        }
    }

    /// Its node's session has ended, and had fenced it.
    pub fn is_silent(&self, holder: &Sandbox) -> bool {
        let Some(row) = self.sessions.get(&holder.bind.node.0) else {
            return false;
        };
        let vswitch = holder.bind.vswitch.0;
        // The agent must have heard of the bind, of its claim and of the vSwitch's fencing.
        let newest = holder
            .generation
            .max(holder.claim.map_or(0, revision_of))
            .max(vswitch);
        let through_it = row.fences.is_some_and(|since| holder.generation > since);
        let has_heard = newest <= row.fenced || through_it && newest == holder.generation;
        let is_covered = self.vswitches[&vswitch].lease && row.fences.is_some() && has_heard;
        let ended = row.expired.is_some_and(|at| holder.generation < at);
        row.epoch > self.recovery.began && is_covered && ended
    }

    /// What a release's word is worth.
    pub fn worth(&self, release: &Release) -> Result<Proof, &'static str> {
        let speaks = |session: SessionEpoch| {
            let row = self.speaks(release.node.0);
            row.is_some_and(|row| row.epoch == session.0)
        };
        match release.proof {
            Proof::LinkGone { session } | Proof::Answered { session, .. } if !speaks(session) => {
                Ok(Proof::Del)
            }
            Proof::Absent { .. } if !self.nodes.contains_key(&release.node.0) => Err("NotFound"),
            Proof::Absent { session } if !speaks(session) => Err("SessionOver"),
            proof => Ok(proof),
        }
    }

    /// Somebody else answers for one of its addresses. A claim that the bind has made was nobody's yet.
    pub fn end_unused(&mut self, release: &Release, sandbox: &Sandbox, address: IpAddr) {
        if sandbox.claim == Some(sandbox.generation) {
            self.claims.remove(&sandbox.generation);
            let own = self.sandboxes.get_mut(&release.key);
            own.expect("it is there").claim = None;
        }
        self.end(&release.key, 0, release.pod_gone);
        if sandbox.bind.addresses.contains(&address)
            && let Some(place @ Place::Cooling(_)) = self.places.get_mut(&address)
        {
            *place = Place::Foreign(self.now + 600_000);
        }
    }

    /// It comes of a boot that is over.
    pub fn is_late(&self, release: &Release, at: u64) -> bool {
        let node = if release.node.0 == 0 {
            at
        } else {
            release.node.0
        };
        self.is_over(node, &release.boot)
    }

    pub fn compare_sessions(&self, ledger: &Ledger) {
        let rows = ledger.sessions_from(NodeId(0)).map(|row| {
            let spoken = Spoken {
                boot: row.boot.clone(),
                epoch: row.epoch.0,
                fences: row.fences_since.map(|since| since.0),
                fenced: row.fenced.0,
                expired: row.expired.map(|at| at.0),
                ended: row.ended_boots.clone(),
            };
            (row.node.0, spoken)
        });
        assert_eq!(
            rows.collect::<std::collections::BTreeMap<_, _>>(),
            self.sessions,
            "sessions"
        );
    }
}
