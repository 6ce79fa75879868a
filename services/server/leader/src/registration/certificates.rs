//! Tracks which client certificate each node uses, so that removing the node also revokes its
//! certificate. Also finds the nodes that are locked out, which means that the servers no longer
//! accept their certificate.

use super::{Opening, Registration};
use berth_client::{Authorities, Certificates};
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeCertificate};
use berth_domain::id::{AuthorityKeyId, NodeId, NodeName, Principal, SerialNumber};
use berth_domain::row::{Certificate, Identity, Node, Revocation};
use berthd_replica::failure::Failure;
use berthd_replica::request::proposal;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// How often the leader checks for nodes whose certificate is no longer accepted. It is much
/// shorter than the shortest session lifetime.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Describes the client certificate with which a node has made a call.
#[derive(Debug)]
pub struct CertificateNote {
    pub principal: Principal,
    pub node: NodeName,
    pub certificate: Arc<Certificate>,
    /// True if the call opened or renewed the node's session. Otherwise the caller may be a
    /// different machine than the one that runs the node's agent.
    pub has_session: bool,
}

impl Registration {
    /// Stores a node's certificate in the ledger if it differs from the recorded one. If that
    /// fails, the node's next session renewal or ADD tries again.
    pub async fn record_certificate(self: Arc<Self>, note: CertificateNote) {
        if !self.reads.role().leads() {
            return;
        }
        let principal = note.principal.clone();
        let changed_certificate = move |ledger: &Ledger| {
            let node = ledger.node_named(&note.node)?;
            let is_the_node = note.has_session || ledger.last_session(node.id).is_none();
            (is_the_node && recorded_certificate(ledger, node) != Some(&note.certificate))
                .then(|| (node.id, Some((*note.certificate).clone())))
        };
        if let Err(failure) = self.set_certificate(&principal, changed_certificate).await {
            tracing::debug!(%principal, %failure, "a node's certificate is not recorded yet");
        }
    }

    /// Prepares to remove a node that has no agent, so that the removal revokes every certificate
    /// issued to the node so far.
    ///
    /// Revoking only the certificate of its last ADD would not be enough, because the node may have
    /// received a newer one since.
    pub async fn record_all_certificates(
        &self,
        by: &Principal,
        node: NodeId,
    ) -> Result<(), Failure> {
        let all = move |ledger: &Ledger| {
            let certificate = Certificate {
                serial: SerialNumber::new("").ok()?,
                not_before_ms: now_ms(),
                not_after_ms: 0,
                authority: AuthorityKeyId::new("").ok()?,
            };
            let has_no_agent = ledger.last_session(node).is_none();
            // Skip the simulated nodes of load tests. They have no certificate, and a revocation
            // would remain after the test.
            let is_real = ledger.node(node).is_none_or(|row| !row.zone.is_load_test());
            (has_no_agent && is_real).then_some((node, Some(certificate)))
        };
        self.set_certificate(by, all).await
    }

    /// Keeps the caller's certificate valid across the removal of its node. Removing a node
    /// normally revokes its certificate, but this node is about to register again.
    pub(super) async fn keep_certificate_valid(
        &self,
        opening: &Opening,
        node: &Node,
    ) -> Result<(), Failure> {
        let (Some(caller_certificate), node) = (opening.certificate.clone(), node.id) else {
            return Ok(());
        };
        let spared = move |ledger: &Ledger| {
            let revocation = recorded_certificate(ledger, ledger.node(node)?)?.revocation(0);
            revocation
                .covers(&caller_certificate)
                .then_some((node, None))
        };
        self.set_certificate(&opening.principal, spared).await
    }

    /// Proposes a `SetNodeCertificate` command for the node and certificate that `decide` returns.
    /// Does nothing if it returns `None`.
    async fn set_certificate(
        &self,
        by: &Principal,
        decide: impl FnOnce(&Ledger) -> Option<(NodeId, Option<Certificate>)> + Send + 'static,
    ) -> Result<(), Failure> {
        let decided = self.reads.read_stale(|ledger, _| decide(ledger));
        if let Some((node, certificate)) = decided.await? {
            let command = Command::SetNodeCertificate(SetNodeCertificate { node, certificate });
            self.admission
                .propose(proposal(by, None, None, command))
                .await?
                .result?;
        }
        Ok(())
    }

    /// Periodically marks the nodes whose certificate is no longer accepted. Such a node cannot
    /// call the servers even if it is running, so its silence must not cause its addresses to be
    /// released.
    ///
    /// Only acts while this replica is the leader. Never returns.
    pub async fn watch_locked_out(self: Arc<Self>, certificates: Certificates) {
        let mut ticks = berthd_replica::ticker::every(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            if self.reads.role().leads()
                && let Err(failure) = self.find_locked_out(&certificates).await
            {
                tracing::debug!(%failure, "locked-out nodes are not known; looking again");
            }
        }
    }

    async fn find_locked_out(&self, certificates: &Certificates) -> Result<(), Failure> {
        let identities = self
            .reads
            .read_stale(|ledger, _| Arc::clone(ledger.identities()))
            .await?;
        let pem = certificates.current();
        let now_ms = now_ms();
        let rows = identities
            .values()
            .filter(|row| is_locked_out(row, &pem.authorities, now_ms));
        let names: Vec<NodeName> = rows.filter_map(|row| row.node()).collect();
        let nodes = self
            .reads
            .read_stale(move |ledger, _| {
                let nodes = names.iter().filter_map(|name| ledger.node_named(name));
                // Skip a node whose session has already expired, because it stopped calling while
                // its certificate was still valid.
                let nodes = nodes.filter_map(|node| match ledger.last_session(node.id) {
                    Some(last) if last.expired.is_some() => None,
                    last => Some((node.id, node.name.clone(), last.map(|row| row.epoch))),
                });
                nodes.collect::<Vec<_>>()
            })
            .await?;
        let sessions = &self.sessions;
        for (_, node, _) in nodes.iter().filter(|(id, ..)| !sessions.is_locked_out(*id)) {
            tracing::warn!(%node, "this node's certificate is revoked, has expired or is not valid yet, so its addresses are not released even if its agent \
             stays unreachable; issue a new certificate or, if the machine is gone, run `berthctl node remove {node} --confirmed-dead`");
        }
        sessions.lock_out(nodes.iter().map(|(id, _, epoch)| (*id, *epoch)).collect());
        Ok(())
    }
}

pub(super) fn recorded_certificate<'a>(ledger: &'a Ledger, node: &Node) -> Option<&'a Certificate> {
    let row = ledger
        .identities()
        .get(&Identity::name_of_node(&node.name)?)?;
    row.certificate.as_ref()
}

/// Returns true if the servers would refuse the certificate that this identity last used, for
/// example because it is revoked or has expired.
fn is_locked_out(row: &Identity, authorities: &Authorities, now_ms: u64) -> bool {
    let Some(certificate) = &row.certificate else {
        let mut revocations = row.revocations.iter();
        return revocations.any(|revocation| revocation.valid_before_ms == Revocation::ALL);
    };
    let authority = certificate.authority.as_str();
    row.revokes(certificate)
        || now_ms < certificate.not_before_ms
        || (1..now_ms).contains(&certificate.not_after_ms)
        || authorities.lists_serial(certificate.serial.as_str())
        || !authority.is_empty() && !authorities.has_key(authority)
}

/// Returns the current Unix time in milliseconds, rounded down to whole seconds like the times in a
/// certificate.
fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * 1_000
}
