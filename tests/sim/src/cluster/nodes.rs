//! What the leader does for the nodes beside their calls.

use super::Cluster;
use crate::admin::proposal;
use crate::call::Body;
use crate::world::{Moment, Violation};

/// Nodes get their routes and rules, and are judged, in every so manyth moment.
const PACKETS_EVERY: u64 = 20;
/// The same for the audit's rounds. What one proposes is given up before the next.
const AUDIT_EVERY: u64 = 50;

impl Cluster {
    pub(super) fn packets(&mut self, moment: &Moment<'_>) -> Result<(), Violation> {
        if !self.now.is_multiple_of(PACKETS_EVERY) {
            return Ok(());
        }
        self.leader(moment)
            .map_or(Ok(()), |member| self.update_nodes(member))
    }

    /// One turn of this leader's streams.
    pub(crate) fn update_nodes(&mut self, member: u64) -> Result<(), Violation> {
        let Some(server) = self.servers.get(&member) else {
            return Ok(());
        };
        // The servers' clock is the runtime's.
        let _runtime = self.runtime.enter();
        self.dataplane.turn(
            server.backend(),
            self.oracle.ledger(),
            |machine| !self.wire.is_cut(machine, member) && !self.ahead.contains(&machine),
            &mut self.fleet,
        )
    }

    pub(super) fn audit(&mut self, moment: &Moment<'_>) -> Result<(), Violation> {
        if !self.plan.has_foreign_container || !self.now.is_multiple_of(AUDIT_EVERY) {
            return Ok(());
        }
        let Some(member) = self.leader(moment) else {
            return Ok(());
        };
        let term = self.servers[&member].backend().reads.role().term;
        let hears = |machine| !self.wire.is_cut(machine, member);
        for command in self
            .auditor
            .round(term, hears, self.oracle.ledger(), &self.fleet)?
        {
            let body = Body::Propose(Box::new(proposal("", command)));
            self.desk.call(
                body,
                None,
                (self.now, self.now + AUDIT_EVERY),
                self.oracle.floor,
            );
        }
        Ok(())
    }

    /// The newest that is awake.
    fn leader(&self, moment: &Moment<'_>) -> Option<u64> {
        let roles = self
            .servers
            .iter()
            .map(|(member, server)| (*member, server.backend().reads.role()));
        let leaders =
            roles.filter(|(member, role)| role.ready && moment.running.contains(&(*member, false)));
        leaders
            .max_by_key(|(_, role)| role.term)
            .map(|(member, _)| member)
    }
}
