//! Deletes claims that are in the way when a user creates or deletes an IPClaim or IPClaimTemplate
//! object in Kubernetes. The pods of those claims keep their addresses until their sandboxes end.

use super::{AdminService, pool};
use berth_conventions::kind::Kind;
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::apply::in_use_error;
use berth_domain::command::{ClaimNote, Command, DeleteClaim, NoteClaim};
use berth_domain::id::{
    ClaimId, ClaimIdentity, ClaimName, ClaimTemplateName, PodIdentity, VSwitchName,
};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, Claim, ClaimState};
use berth_proto::v1::{DeclaredState, DeleteResponse};
use berthd_allocator::out_of_range;
use berthd_api::grpc::decode::Change;
use berthd_api::grpc::principal::Caller;
use berthd_facts::Lookup;
use berthd_facts::declared::is_created_with_resource;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The reply to the deletion of the last claim, or `None` if no claim had to be deleted.
type Ended = Result<Option<DeleteResponse>, Failure>;

/// The name, vSwitches and addresses that an IPClaim object requests, and when the object was
/// created.
pub(super) struct Declaration {
    pub name: ClaimName,
    pub vswitches: Vec<VSwitchName>,
    pub ranges: Vec<AddressRange>,
    pub created_wall_ms: u64,
}

/// Makes room for a new IPClaim object. If the pod started before its IPClaim was applied, Berth
/// has already created a claim for the pod. This deletes that claim, so that the IPClaim can
/// reserve the address.
pub(super) async fn make_way_for_ip_claim(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    declared: Declaration,
) -> Ended {
    let found = service
        .backend
        .reads
        .read(move |ledger| declared.replaces(ledger));
    let claims = Vec::from_iter(found.await??);
    end(service, caller, change, claims).await
}

/// Makes room for the claim `name` to move to the addresses in `ranges`. If a pod template in the
/// same namespace names such an address too, Berth holds it in a provisional claim, which no pod
/// has used. This deletes those provisional claims.
pub(super) async fn make_way_for_move(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    name: &ClaimName,
    ranges: &[AddressRange],
) -> Ended {
    let singles = ranges.iter().filter(|range| range.first == range.last);
    let addresses = Vec::from_iter(singles.map(|range| range.first));
    let name = name.clone();
    let found = service.backend.reads.read(move |ledger| {
        let claims = addresses.iter().filter_map(|at| ledger.claim_with(*at));
        let others = claims.filter(|claim| claim.name != name && claim.yields_to(&name));
        Vec::from_iter(others.cloned())
    });
    end(service, caller, change, found.await?).await
}

/// Deletes the claim of an IPClaim object that is being deleted, even though a terminating pod
/// still uses the claim. Returns `None` if no IPClaim of this name is being deleted, or if no pod
/// uses the claim.
pub(super) async fn end_deleted_ip_claim(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    name: &ClaimName,
) -> Ended {
    let objects = service
        .backend
        .reads
        .facts()
        .unsettled_in(&name.cluster, &name.namespace);
    if !objects.iter().any(|object| {
        object.fact.state() == DeclaredState::Terminating
            && object.claim(&name.cluster).as_ref() == Some(name)
    }) {
        return Ok(None);
    }
    let name = name.clone();
    let claims = claims_of_terminating_pods(service, move |_| vec![name]).await?;
    end(service, caller, change, claims).await
}

/// Deletes the claim with this ID, after the IPClaim object that was generated for it has been
/// deleted. Using the ID protects a newer claim with the same name.
///
/// Refuses while the claim's pod exists and is not terminating, even if that pod currently has no
/// sandbox.
pub(super) async fn delete_if_unused(
    service: &AdminService,
    caller: &Caller,
    change: Change,
    name: &ClaimName,
    id: ClaimId,
) -> Result<DeleteResponse, Failure> {
    let reads = &service.backend.reads;
    let wanted_name = name.clone();
    let claim = reads.read(move |ledger| {
        ledger
            .claim(id)
            .filter(|row| row.name == wanted_name)
            .cloned()
    });
    let claim = claim.await?.ok_or_else(|| Refusal::NotFound {
        what: "claim",
        name: name.to_string(),
    })?;
    if name.template().is_none() && matches!(claim.state, ClaimState::Bound { .. }) {
        let wanted_name = name.clone();
        let mut claims = claims_of_terminating_pods(service, move |_| vec![wanted_name]).await?;
        claims.retain(|row| row.id == id);
        if let Some(ended) = end(service, caller, &change, claims).await? {
            return Ok(ended);
        }
    }
    let last_pod = claim
        .life_cycle
        .as_ref()
        .and_then(|life| life.last_pod.as_ref());
    if let Some(pod) = name
        .pod()
        .or(last_pod)
        .filter(|_| name.template().is_none())
    {
        let by = match reads.pod_facts(&name.cluster, &name.namespace, pod) {
            Lookup::Known(fact, _) if !fact.is_terminating && !fact.no_address => Some(format!(
                "pod {}/{pod} still exists; delete the pod first",
                name.namespace
            )),
            Lookup::Missing(why) => Some(format!(
                "pod {}/{pod} may still exist, because berth-operator's reports from Kubernetes {why}; try again shortly",
                name.namespace
            )),
            _ => None,
        };
        if let Some(by) = by {
            let name = name.to_string();
            return Err(Refusal::InUse {
                what: "claim",
                name,
                by,
            }
            .into());
        }
    }
    let command = Command::DeleteClaim(DeleteClaim {
        claim: id,
        override_holder: false,
        policy_fired: false,
    });
    service.propose_for_revision(caller, change, command).await
}

/// Deletes the claims of an IPClaimTemplate object that is being deleted, even though pods still
/// use them. Fails unless all these pods are terminating.
pub(super) async fn end_deleted_template(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    name: &ClaimTemplateName,
) -> Ended {
    let objects = service
        .backend
        .reads
        .facts()
        .unsettled_in(&name.cluster, &name.namespace);
    if !objects.iter().any(|object| {
        object.fact.state() == DeclaredState::Terminating
            && object.kind == Kind::IPClaimTemplate
            && object.name == name.name.as_str()
    }) {
        return Ok(None);
    }
    let name = name.clone();
    let slots = move |ledger: &Ledger| {
        let count = ledger.claim_template(&name).map_or(0, |row| row.slots);
        (0..count).map(|number| name.slot(number)).collect()
    };
    end(
        service,
        caller,
        change,
        claims_of_terminating_pods(service, slots).await?,
    )
    .await
}

/// Returns the named claims that are in use by a pod. Fails unless all these pods are terminating.
///
/// The caller deletes the claims without waiting for the pods to end, so that the Kubernetes object
/// disappears quickly. If it lingered, a `helm install` could apply the object again in the
/// meantime, and then lose it when the deletion completes.
async fn claims_of_terminating_pods(
    service: &AdminService,
    names: impl FnOnce(&Ledger) -> Vec<ClaimName> + Send + 'static,
) -> Result<Vec<Arc<Claim>>, Failure> {
    let reads = &service.backend.reads;
    let ledger = reads.read(|ledger| ledger.clone()).await?;
    let may_end = !ledger.is_recovering();
    let mut claims = Vec::new();
    for claim in names(&ledger)
        .iter()
        .filter_map(|name| ledger.claim_named(name))
    {
        let Some(row) = holder(&ledger, claim) else {
            continue;
        };
        let fact = reads.facts().last_known_pod(&row.key.cluster, &row.pod);
        // A terminating pod on an unreachable node may not end soon, so keep its claim. Berth can
        // only recover an address from a dead node while the address has a claim.
        let ends_soon = fact
            .is_some_and(|fact| fact.is_terminating && !reads.facts().is_unreachable(&fact.node));
        if !(may_end && ends_soon) {
            let by = format!(
                "pod {}/{} has its address; delete the pod first",
                row.pod.namespace, row.pod.name
            );
            return Err(Failure::Refused(Refusal::InUse {
                what: "claim",
                name: claim.name.to_string(),
                by,
            }));
        }
        claims.push(Arc::clone(claim));
    }
    Ok(claims)
}

async fn end(
    service: &AdminService,
    caller: &Caller,
    change: &Change,
    claims: Vec<Arc<Claim>>,
) -> Ended {
    let change = change.for_earlier_step();
    let mut last = None;
    for claim in claims {
        let command = Command::NoteClaim(NoteClaim {
            claim: claim.id,
            name: claim.name.clone(),
            note: ClaimNote::GivesWay(claim.generation),
        });
        last = Some(
            service
                .propose_for_revision(caller, change.clone(), command)
                .await?,
        );
    }
    Ok(last)
}

fn needs_restart(claim: &Claim, pod: &PodIdentity) -> Failure {
    Failure::Refused(Refusal::InUse {
        what: "claim",
        name: claim.name.to_string(),
        by: format!(
            "pod {0}/{1} was faster than this object; restart it with `kubectl delete pod {1} -n {0}`",
            pod.namespace, pod.name
        ),
    })
}

/// Returns the error that asks the user to scale the workload down.
///
/// Restarting the pod would not be enough. The pod's annotation has an older claim on the address,
/// and the next pod would use that claim without waiting for the IPClaim.
fn needs_stop(claim: &Claim, pod: &PodIdentity) -> Failure {
    Failure::Refused(Refusal::InUse {
        what: "claim",
        name: claim.name.to_string(),
        by: format!(
            "pod {}/{} has the address through its annotation; scale the workload down until the change is applied",
            pod.namespace, pod.name
        ),
    })
}

fn holder<'a>(ledger: &'a Ledger, claim: &Claim) -> Option<&'a Arc<Allocation>> {
    match &claim.state {
        ClaimState::Bound { key, .. } => ledger.allocation(key),
        ClaimState::Held { .. } => None,
    }
}

impl Declaration {
    /// Returns the existing claim that this IPClaim replaces, if there is one. There are two kinds:
    /// - A claim with the same name that was created recently.
    /// - A claim that Berth created because a pod's annotation requested the same address.
    fn replaces(&self, ledger: &Ledger) -> Result<Option<Arc<Claim>>, Failure> {
        let Some(claim) = ledger.claim_named(&self.name) else {
            return self.claim_from_annotation(ledger);
        };
        if !is_created_with_resource(claim, self.created_wall_ms) {
            return Err(Failure::Refused(Refusal::AlreadyExists {
                what: "claim",
                name: self.name.to_string(),
            }));
        }
        self.check_replaceable(ledger, claim).map(Some)
    }

    /// Looks for a claim that Berth created because a pod's annotation requested one of this
    /// IPClaim's addresses.
    ///
    /// If this IPClaim is for that same pod, it can take over the address while the pod runs. If it
    /// is for a key instead of a pod, it has to wait until the pod's sandbox has ended.
    fn claim_from_annotation(&self, ledger: &Ledger) -> Result<Option<Arc<Claim>>, Failure> {
        let singles = self.ranges.iter().filter(|range| range.first == range.last);
        let found = singles
            .filter_map(|range| ledger.claim_with(range.first))
            .find(|claim| {
                matches!(&claim.name.identity, ClaimIdentity::Key(key) if key.address().is_some())
                    && claim.name.is_in_namespace_of(&self.name)
                    && !claim.yields_to(&self.name)
                    && (self.name.pod().is_none()
                        || is_created_with_resource(claim, self.created_wall_ms))
            });
        let Some(claim) = found else {
            return Ok(None);
        };
        match (holder(ledger, claim).map(|row| &row.pod), self.name.pod()) {
            (Some(pod), None) if is_created_with_resource(claim, self.created_wall_ms) => {
                Err(needs_restart(claim, pod))
            }
            (Some(pod), None) => Err(needs_stop(claim, pod)),
            (Some(pod), Some(own)) if pod.name != *own => Ok(None),
            _ => self.check_replaceable(ledger, claim).map(Some),
        }
    }

    /// Checks that this IPClaim can replace `claim`, before `claim` is deleted. Common mistakes,
    /// such as a wrong or taken address, are refused here. Otherwise the pod would lose its claim
    /// and get no new one.
    fn check_replaceable(
        &self,
        ledger: &Ledger,
        claim: &Arc<Claim>,
    ) -> Result<Arc<Claim>, Failure> {
        let ids = pool::ids(ledger, &self.vswitches)?;
        let vswitches = ids.iter().filter_map(|id| ledger.vswitch(*id));
        for range in self.ranges.iter().filter(|range| range.first == range.last) {
            let address = range.first;
            out_of_range::check("addresses", &[address], vswitches.clone())?;
            let is_taken = ledger.holder(address).is_some() || ledger.claim_with(address).is_some();
            if is_taken
                && !claim.addresses.contains(&address)
                && let Some(refusal) = in_use_error(ledger, address)
            {
                return Err(refusal.into());
            }
        }
        // If the vSwitch uses the fencing mode `lease`, a running pod must be restarted. The agent
        // only renews the leases of addresses that have a claim, so it would cut the pod off once
        // the claim is deleted.
        let has_lease = ledger
            .vswitch(claim.vswitch)
            .is_some_and(|row| row.lease.is_on);
        match holder(ledger, claim) {
            Some(row) if has_lease => Err(needs_restart(claim, &row.pod)),
            _ => Ok(Arc::clone(claim)),
        }
    }
}
