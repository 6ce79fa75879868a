//! Handles ADDs for networks whose CNI configuration defines subnets or ranges (a `Definition`).
//! Creates the vSwitches of such networks, and tries to free addresses when their ranges are full.
//!
//! Also caches the definitions, so that the `mismatches` diagnostic can compare them with the
//! running pods.

use super::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::address::Family;
use berth_domain::id::{ClusterName, Namespace, NetworkName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Allocation, Provenance};
use berthd_replica::definition::{Definition, FIELD, SUBNET};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocated};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of cached network definitions. It keeps a client from exhausting memory by
/// inventing network names.
const DEFINITIONS_MAX: usize = 4_096;
/// The maximum number of times that an ADD is retried after we try to fix the cause of its failure.
/// One retry may not be enough, because another pod can take the address that we freed for this
/// pod.
const REMEDIES_MAX: usize = 4;

/// The key of a cached network definition. It includes the namespace, because networks in two
/// namespaces can have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DefinitionKey {
    pub cluster: ClusterName,
    pub network: NetworkName,
    pub namespace: Namespace,
}

/// Maps each network to the IPAM settings (subnets and ranges) sent with its last successful ADD.
#[derive(Debug, Default)]
pub struct Definitions(Mutex<BTreeMap<DefinitionKey, Arc<Definition>>>);

enum Remedy {
    None,
    TryAgain,
    /// Retry the ADD, ignoring the network's configured ranges. An older Berth version ignored them
    /// too, so the network already has pods outside these ranges.
    DropLimits,
}

fn definition_key(request: &Allocate) -> DefinitionKey {
    let key = &request.key;
    DefinitionKey {
        cluster: key.cluster.clone(),
        network: key.network.clone(),
        namespace: request.pod.namespace.clone(),
    }
}

fn is_in(row: &Allocation, key: &DefinitionKey) -> bool {
    row.key.network == key.network
        && row.pod.namespace == key.namespace
        && row.key.cluster == key.cluster
}

// === impl Definitions ===

impl Definitions {
    pub(super) fn record(&self, request: &Allocate) {
        let mut known = self.known();
        match &request.definition {
            Some(definition)
                if known.len() < DEFINITIONS_MAX
                    || known.contains_key(&definition_key(request)) =>
            {
                known.insert(definition_key(request), Arc::clone(definition));
            }
            None if !known.is_empty() => drop(known.remove(&definition_key(request))),
            _ => {}
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<DefinitionKey, Arc<Definition>>> {
        self.0.lock()
    }
}

impl AdmissionGate {
    /// Returns the IPAM settings (subnets and ranges) of each network for which this replica has
    /// handled an ADD.
    pub fn definitions(&self) -> BTreeMap<DefinitionKey, Arc<Definition>> {
        self.definitions.known().clone()
    }

    pub(super) async fn allocate_defined(
        &self,
        request: &Allocate,
        definition: &Arc<Definition>,
    ) -> Result<Allocated, Failure> {
        let end = Instant::now() + Duration::from_millis(request.deadline_ms);
        let mut request = request.clone();
        let gateway = self.gateway_in_use(&request, definition).await?;
        if let Some(conflict) = self
            .other_address_space(&request, definition)
            .await?
            .or(gateway)
        {
            let mut refused = (**definition).clone();
            refused.refused.push(conflict);
            request.definition = Some(Arc::new(refused));
        }
        for _ in 0..REMEDIES_MAX {
            let failure = match self.allocate_requested(&request).await {
                Ok(allocated) => {
                    self.reserve_gateways(&request, definition, &allocated)
                        .await;
                    return Ok(allocated);
                }
                Err(failure) => failure,
            };
            match self.remedy(&request, definition, &failure, end).await? {
                Remedy::None => return Err(failure),
                Remedy::TryAgain => {}
                Remedy::DropLimits => {
                    request.definition = Some(Arc::new(definition.without_subnets()))
                }
            }
            let left = end.saturating_duration_since(Instant::now()).as_millis();
            request.deadline_ms = u64::try_from(left).unwrap_or(request.deadline_ms);
        }
        self.allocate_requested(&request).await
    }

    async fn remedy(
        &self,
        request: &Allocate,
        definition: &Arc<Definition>,
        failure: &Failure,
        end: Instant,
    ) -> Result<Remedy, Failure> {
        let cause = match failure {
            Failure::Interface { why, .. } => why,
            failure => failure,
        };
        match cause {
            Failure::Refused(Refusal::NotFound { what: SUBNET, .. }) => {
                self.provide_vswitch(request, definition).await?;
                return Ok(Remedy::TryAgain);
            }
            Failure::RangeFull { .. }
            | Failure::Cooling { .. }
            | Failure::OutOfRange { field: FIELD, .. } => {}
            _ => return Ok(Remedy::None),
        }
        let place = definition_key(request);
        let definition = Arc::clone(definition);
        let query = move |ledger: &Ledger| {
            (
                has_pods_outside_ranges(ledger, &place, &definition),
                warm_addresses(ledger, &definition),
            )
        };
        let (has_outgrown, warm) = self.scan(query).await?;
        if has_outgrown {
            return Ok(Remedy::DropLimits);
        }
        if warm.is_empty() || matches!(cause, Failure::OutOfRange { .. }) {
            return Ok(Remedy::None);
        }
        self.recall_addresses(warm.clone()).await?;
        for address in warm {
            // Take the pre-allocated address from its node, so that the retried ADD can get it. No
            // node will pre-allocate it again right away, because nodes prefer addresses that were
            // never used.
            drop(self.take_back(address, end).await);
        }
        Ok(Remedy::TryAgain)
    }

    /// Returns an error message if this network asks for a separate address space that Berth cannot
    /// provide.
    ///
    /// That happens if its ranges overlap those of another network which has running pods and a
    /// different `network_name`. The Whereabouts IPAM plugin would let both networks use the same
    /// addresses, but Berth assigns each address only once.
    async fn other_address_space(
        &self,
        request: &Allocate,
        definition: &Definition,
    ) -> Result<Option<String>, Failure> {
        // The cache may hold a network with the same name in another namespace. Count that as a
        // conflict only on our network's first ADD. Later, the cached entry may just be an older
        // version of the same configuration.
        let is_new = !self
            .definitions
            .known()
            .contains_key(&definition_key(request));
        let is_conflicting = |(place, other): &(&DefinitionKey, &Arc<Definition>)| {
            (is_new || place.network != request.key.network)
                && other.network_name != definition.network_name
                && other.overlaps(definition)
        };
        let conflicting: Vec<DefinitionKey> = {
            let known = self.definitions.known();
            known
                .iter()
                .filter(is_conflicting)
                .map(|(place, _)| place.clone())
                .collect()
        };
        if conflicting.is_empty() {
            return Ok(None);
        }
        let living = self.scan(move |ledger| {
            let mut rows = ledger.allocations_unordered();
            let row = rows.find(|row| conflicting.iter().any(|place| is_in(row, place)))?;
            Some(row.key.network.clone())
        });
        Ok(living.await?.map(|other| format!(
            "ipam.network_name asks for an address space separate from that of network {other}, but their ranges overlap and Berth assigns \
             each address only once; use another subnet, or the same network_name to share the range"
        )))
    }

    /// Returns an error message if a pod or claim already has the gateway address from the CNI
    /// configuration. This can happen if the vSwitch does not exclude the address, and Berth
    /// assigned it before it was configured as the gateway.
    async fn gateway_in_use(
        &self,
        request: &Allocate,
        definition: &Arc<Definition>,
    ) -> Result<Option<String>, Failure> {
        if definition.subnets.is_empty() {
            return Ok(None);
        }
        let request = request.clone();
        let definition = Arc::clone(definition);
        let used = self.reads.read_stale(move |ledger, _| {
            let links = definition.links(&request, definition.vswitch(ledger.vswitches())?);
            let mut gateways = links.iter().filter_map(|link| link.gateway);
            gateways.find(|at| ledger.holder(*at).is_some() || ledger.claim_with(*at).is_some())
        });
        Ok(used.await?.map(|at| format!(
            "the network's gateway {at} is the address of a pod or claim; correct ipam.gateway, or delete what `berthctl whohas {at}` shows"
        )))
    }

    /// Runs a query that reads many rows on a blocking thread, using a snapshot of the ledger, so
    /// that it does not delay other requests.
    async fn scan<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Ledger) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        let ledger = self.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let result = tokio::task::spawn_blocking(move || query(&ledger)).await;
        result.map_err(|_| Failure::Unavailable {
            reason: "the check of the network's existing pods was interrupted; try again".into(),
        })
    }
}

/// Returns true if the network has pods whose dynamic addresses lie outside its configured ranges.
/// Only addresses assigned by an older Berth version count, because that version ignored the
/// ranges.
fn has_pods_outside_ranges(ledger: &Ledger, key: &DefinitionKey, definition: &Definition) -> bool {
    let is_outside = |row: &Arc<Allocation>| {
        row.key.cluster == key.cluster
            && row.key.network == key.network
            && row.claim.is_none()
            && row.provenance() == Provenance::Legacy
            && !row.addresses.iter().all(|at| definition.allows(*at))
    };
    !definition.is_minimal
        && definition.limits().is_some()
        && ledger.allocations_unordered().any(is_outside)
}

/// Finds addresses in the network's ranges that nodes have pre-allocated but not given to a pod.
/// Returns at most one per IP family, and prefers addresses that are not lent to an agent.
fn warm_addresses(ledger: &Ledger, definition: &Definition) -> Vec<IpAddr> {
    let vswitch = definition
        .vswitch(ledger.vswitches())
        .filter(|row| definition.limits().is_some() || definition.subnet_mismatch(row).is_some());
    let addresses = vswitch.into_iter().flat_map(|row| ledger.addresses(row.id));
    let warm: Vec<(bool, IpAddr)> = addresses
        .filter_map(|(address, state)| match state {
            _ if !definition.allows(address) => None,
            AddressState::Idle { .. } => Some((false, address)),
            AddressState::Lent { .. } => Some((true, address)),
            _ => None,
        })
        .collect();
    let best = |family| {
        warm.iter()
            .filter(|(_, at)| Family::of(*at) == family)
            .min()
    };
    Family::ALL
        .into_iter()
        .filter_map(best)
        .map(|(_, at)| *at)
        .collect()
}
