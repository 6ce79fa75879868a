//! What a script does to a cluster, where dice do it otherwise.

use super::{Cluster, Owner};
use crate::admin::{Task, proposal};
use crate::call::Body;
use crate::fleet::{Fleet, Wish};
use berth_domain::command::Command;
use berth_domain::id::AttachmentKey;
use berth_testkit_core::random::Random;
use std::sync::atomic::Ordering;

/// How long an administrator waits, in moments.
const CALL_MOMENTS: u64 = 200;

// === impl Cluster ===

impl Cluster {
    /// Something happens on the machines; what they want said is on its way.
    pub fn happens(&mut self, what: impl FnOnce(&mut Fleet, &mut Random, &mut Vec<Wish>)) {
        let mut wishes = Vec::new();
        what(&mut self.fleet, &mut self.random, &mut wishes);
        self.wish(wishes);
    }

    /// An administrator asks for this, or a collector who has looked before.
    pub fn propose(&mut self, request_id: &str, command: Command) {
        if let Command::DeleteClaim(delete) = &command {
            self.oracle.given_up.insert(delete.claim);
        }
        let body = Body::Propose(Box::new(proposal(request_id, command)));
        self.call(body, Owner::Admin(Task::Other));
    }

    /// A client begins a linearizable read at this member.
    pub fn read_at(&mut self, member: u64, key: AttachmentKey) {
        self.desk.prefer(None, member);
        self.call(Body::Read(key), Owner::Reader);
    }

    fn call(&mut self, body: Body, owner: Owner) {
        let times = (self.now, self.now + CALL_MOMENTS);
        let id = self.desk.call(body, None, times, self.oracle.floor);
        self.owners.insert(id, owner);
    }

    /// Whether a machine's agent waits for the answer to a renewal.
    pub fn is_renewing(&self, machine: usize) -> bool {
        self.desk
            .calls()
            .any(|call| call.node == Some(machine) && matches!(call.body, Body::Renew(_)))
    }

    pub fn hold_requests(&mut self) {
        self.wire.hold_requests();
    }

    pub fn deliver_held(&mut self) {
        self.wire.deliver_held(self.now);
    }

    pub fn reconnect(&mut self) {
        self.wire.reconnect();
    }

    pub fn stop_operator(&mut self) {
        self.source.die(u64::MAX);
    }

    /// From now on a machine reaches this member only; none = nobody. For as long as nothing else is said.
    pub fn reaches_only(&mut self, machine: usize, member: Option<u64>) {
        let members: Vec<u64> = self.servers.keys().copied().collect();
        self.wire.leave(machine, member, &members);
    }

    /// Every member's wall clock jumps.
    pub fn jump(&mut self, by_ms: u64) {
        for wall in self.walls.values() {
            wall.fetch_add(by_ms, Ordering::Relaxed);
        }
    }

    /// A leader has heard the source of facts.
    pub fn has_facts(&self) -> bool {
        self.source.is_heard()
    }

    pub fn cloud_calls(&self) -> u64 {
        self.cloud.as_ref().map_or(0, |cloud| cloud.calls)
    }

    /// Networks and machines are known.
    pub fn is_furnished(&self) -> bool {
        self.fleet
            .machines
            .iter()
            .all(|machine| machine.is_registered)
    }
}
