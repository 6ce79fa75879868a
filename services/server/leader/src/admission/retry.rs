//! Recognises retries of an administrator's request.
//!
//! The ledger recognises a retry by its request ID and the digest of its command. Two cases need
//! extra handling:
//! - If the server chooses a claim's addresses, it could choose different ones on each attempt. A
//!   retry must therefore reuse the addresses of the first attempt.
//! - The retry of a deletion no longer finds the object, because the first attempt deleted it.

use super::AdmissionGate;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::{Principal, RequestId, Revision};
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berthd_replica::failure::Failure;

impl AdmissionGate {
    /// Proposes a command that may be a retry.
    ///
    /// The first attempt of a `CreateClaim` can be committed while its retry is in progress. The
    /// ledger then refuses the retry, because it has the same request ID but other addresses. In
    /// that case, proposes it again with the addresses of the first attempt.
    pub(super) async fn propose_repeatable(
        &self,
        proposal: Proposal,
        timeout_ms: u64,
    ) -> Result<Answer, Failure> {
        let first = self.with_addresses(proposal.clone()).await?;
        let was_filled = first != proposal;
        let answer = self.propose_requested(first, timeout_ms).await?;
        let overtaken =
            matches!(&answer.result, Err(Refusal::Invalid { field, .. }) if *field == "request_id");
        if !overtaken || was_filled {
            return Ok(answer);
        }
        let again = self.with_addresses(proposal.clone()).await?;
        if again == proposal {
            Ok(answer)
        } else {
            self.propose_requested(again, timeout_ms).await
        }
    }

    /// If the proposal is a retry of a `CreateClaim` that lets the server choose the addresses,
    /// fills in the addresses that the first attempt got. Returns any other proposal unchanged.
    async fn with_addresses(&self, mut proposal: Proposal) -> Result<Proposal, Failure> {
        let Command::CreateClaim(create) = &mut proposal.command else {
            return Ok(proposal);
        };
        if create.addresses.is_empty()
            && let Some((Outcome::Claim { addresses, .. }, _)) = self
                .earlier_outcome(&proposal.principal, &proposal.request_id)
                .await?
        {
            let first = addresses.first().copied();
            create.addresses = addresses;
            // Also reuse the vSwitch of the first attempt, which may differ from the one that would
            // be chosen now.
            let of_first = self.reads.read(move |ledger| {
                let mut rows = ledger.vswitches();
                rows.find(|row| first.is_some_and(|first| row.contains(first)))
                    .map(|row| row.id)
            });
            create.vswitch = of_first.await?.unwrap_or(create.vswitch);
        }
        Ok(proposal)
    }

    /// Returns the outcome of an earlier request with this ID, together with the current revision.
    /// Returns `None` if the ledger has no record of such a request.
    pub async fn earlier_outcome(
        &self,
        principal: &Principal,
        request_id: &RequestId,
    ) -> Result<Option<(Outcome, Revision)>, Failure> {
        if request_id.as_str().is_empty() {
            return Ok(None);
        }
        let principal = principal.clone();
        let request_id = request_id.clone();
        self.reads
            .read(move |ledger| {
                let seen = ledger.request(&principal, &request_id)?;
                Some((seen.outcome.clone(), ledger.revision()))
            })
            .await
    }
}
