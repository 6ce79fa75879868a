//! Releases addresses by hand, when an administrator confirms that their sandboxes are gone. This
//! is for cases in which Berth will never learn that by itself.

use super::super::{AdminService, view};
use berth_domain::Ledger;
use berth_domain::command::{Command, Proof, Release};
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::net::IpAddr;
use std::sync::Arc;

/// Selects the allocations to release: by address, by pod, or by a node and one of its boot IDs.
enum Target {
    Address(IpAddr),
    Pod {
        cluster: Option<ClusterName>,
        /// The pod's namespace. `None` matches any namespace.
        namespace: Option<Namespace>,
        name: PodName,
    },
    Boot {
        node: NodeName,
        boot: BootId,
    },
}

/// An allocation to be released, with the name and the open session of its node.
struct Found {
    row: Arc<Allocation>,
    shown: v1::Allocation,
    node: NodeName,
    session: Option<SessionEpoch>,
    /// True if the request names the allocation's boot ID, and the node has since booted at another
    /// IP address. The node's agent and Kubernetes then report on the new boot, so their reports do
    /// not show whether the old boot's pod is alive.
    is_confirmed_gone: bool,
}

pub(crate) async fn release(
    service: &AdminService,
    caller: &Caller,
    request: v1::ReleaseAllocationsRequest,
) -> Result<v1::ReleaseAllocationsResponse, Failure> {
    let wanted = Target::read(&request)?;
    let change = decode::change(request.change)?;
    let (ledger, _) = service.backend.reads.freeze().await?;
    let found = tokio::task::spawn_blocking(move || wanted.find(&ledger))
        .await
        .map_err(|panic| Failure::Unavailable {
            reason: panic.to_string(),
        })?;
    let found = match found {
        Ok(found) => found,
        // No allocation matches. Succeed if an earlier attempt of this request has already released
        // it.
        Err(missing) => {
            let principal = &caller.principal;
            let id = &change.request_id;
            let before = service
                .backend
                .admission
                .earlier_outcome(principal, id)
                .await?;
            let (_, revision) = before.ok_or(missing)?;
            return Ok(v1::ReleaseAllocationsResponse {
                allocations: Vec::new(),
                revision: revision.0,
            });
        }
    };
    if !request.force {
        found
            .iter()
            .try_for_each(|allocation| allocation.check(service))?;
    }
    let mut answer = v1::ReleaseAllocationsResponse::default();
    for (number, allocation) in found.into_iter().enumerate() {
        let change = decode::Change {
            request_id: numbered_request_id(&change.request_id, number),
            reason: change.reason.clone(),
        };
        let (revision, _) = service
            .propose(caller, change, allocation.release())
            .await?;
        answer.revision = answer.revision.max(revision.0);
        answer.allocations.push(allocation.shown);
    }
    Ok(answer)
}

/// Derives a request ID for each of the commands that one request produces. The first keeps the
/// request's ID, and later ones get `.1`, `.2` and so on appended.
fn numbered_request_id(id: &RequestId, number: usize) -> RequestId {
    let own = (number > 0).then(|| RequestId::new(&format!("{id}.{number}")).ok());
    own.flatten().unwrap_or_else(|| id.clone())
}

// === impl Wanted ===

impl Target {
    fn read(request: &v1::ReleaseAllocationsRequest) -> Decoded<Self> {
        if !request.node.is_empty() || !request.boot_id.is_empty() {
            if request.boot_id.is_empty() || !request.address.is_empty() || !request.pod.is_empty()
            {
                let reason = "must be given together with a node, and without a pod or an address";
                return Err(decode::invalid("boot_id", reason));
            }
            return Ok(Self::Boot {
                node: decode::name("node", &request.node, NodeName::parse_lenient)?,
                boot: decode::name("boot_id", &request.boot_id, BootId::new)?,
            });
        }
        match (request.address.as_str(), request.pod.as_str()) {
            ("", "") => Err(decode::invalid(
                "pod",
                "is missing: name a pod or an address",
            )),
            ("", pod) => Ok(Self::Pod {
                cluster: optional_name("cluster", &request.cluster, ClusterName::new)?,
                namespace: optional_name("namespace", &request.namespace, Namespace::new)?,
                name: decode::name("pod", pod, PodName::new)?,
            }),
            (text, "") => decode::address("address", text).map(Self::Address),
            _ => Err(decode::invalid(
                "address",
                "cannot be combined with a pod; specify only one of them",
            )),
        }
    }

    /// Returns the matching allocations. Fails if there are none, or if a pod's name matches
    /// several different pods.
    fn find(&self, ledger: &Ledger) -> Result<Vec<Found>, Refusal> {
        let rows: Vec<&Arc<Allocation>> = match self {
            Self::Address(address) => ledger.holder(*address).into_iter().collect(),
            Self::Pod { .. } => {
                let nodes = ledger.nodes();
                let rows = nodes.flat_map(|node| ledger.node_allocations(node.id));
                rows.filter(|row| self.is_of(row)).collect()
            }
            Self::Boot { node, boot } => {
                let nodes = ledger.node_named(node).into_iter();
                let rows = nodes.flat_map(|node| ledger.node_allocations(node.id));
                rows.filter(|row| row.boot == *boot).collect()
            }
        };
        let (what, name) = match self {
            Self::Address(address) => ("sandbox with address", address.to_string()),
            Self::Pod { name, .. } => ("address of pod", name.to_string()),
            Self::Boot { node, boot } => ("address of boot", format!("{boot} of node {node}")),
        };
        let names_boot = matches!(self, Self::Boot { .. });
        if rows.is_empty() {
            return Err(Refusal::NotFound { what, name });
        }
        let mut owners: Vec<String> = rows.iter().map(|row| owner(row)).collect();
        owners.sort();
        owners.dedup();
        if owners.len() > 1 && !names_boot {
            let reason = format!(
                "matches several pods; specify one of {}",
                owners.join(" or ")
            );
            return Err(decode::invalid("pod", reason));
        }
        Ok(rows
            .into_iter()
            .filter_map(|row| Found::of(ledger, row, names_boot && ledger.is_displaced(row)))
            .collect())
    }

    fn is_of(&self, row: &Allocation) -> bool {
        let Self::Pod {
            cluster,
            namespace,
            name,
        } = self
        else {
            return false;
        };
        row.pod.name == *name
            && namespace
                .as_ref()
                .is_none_or(|known| *known == row.pod.namespace)
            && cluster
                .as_ref()
                .is_none_or(|known| *known == row.key.cluster)
    }
}

/// Formats the allocation's pod for an error message, so that the user can enter it to select that
/// pod.
fn owner(row: &Allocation) -> String {
    let cluster = &row.key.cluster;
    let pod = &row.pod;
    format!("{}/{} (cluster {cluster})", pod.namespace, pod.name)
}

// === impl Found ===

impl Found {
    fn of(ledger: &Ledger, row: &Arc<Allocation>, is_confirmed_gone: bool) -> Option<Self> {
        Some(Self {
            shown: view::allocation(ledger, row),
            node: ledger.node(row.node)?.name.clone(),
            session: ledger.open_session(row.node).map(|session| session.epoch),
            row: Arc::clone(row),
            is_confirmed_gone,
        })
    }

    /// Refuses the release if the pod may still be running, because two pods could then end up with
    /// the same address.
    fn check(&self, service: &AdminService) -> Result<(), Failure> {
        let witness = service
            .backend
            .sessions
            .sign_of_life(&self.row, &self.node, self.session);
        match witness.filter(|_| !self.is_confirmed_gone) {
            None => Ok(()),
            Some(witness) => Err(Failure::Refused(Refusal::InUse {
                what: "address",
                name: self.shown.addresses.join(", "),
                by: format!(
                    "{witness}; delete the pod, or add --force if you are sure that it is no longer running"
                ),
            })),
        }
    }

    /// Returns the command that releases this allocation. It names the generation, so that it
    /// cannot release a later allocation of the same attachment.
    fn release(&self) -> Command {
        let row = &self.row;
        Command::Release(Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: row.invoked_at_ms,
            generation: Some(row.generation),
            proof: Proof::Admin,
            pod_gone: false,
        })
    }
}
