//! Implements `berthctl trace`. It resolves both ends of a connection from the ledger and the
//! reported Kubernetes state, and evaluates the NetworkPolicies for it.

use super::NetworkPolicies;
use super::addresses::binding;
use super::enforcement::{Enforcement, other_network_note};
use super::service::{self, Frontend};
use berth_domain::id::{ClusterName, Namespace, NodeName, PodName};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berth_policy::{Connection, Direction, Endpoint, Owner, Pod, Policy};
use berth_proto::v1::{IpProtocol, TraceResponse};
use berthd_facts::{Facts, PolicyList, is_outside};
use berthd_replica::failure::Failure;
use std::net::IpAddr;
use tokio::time::Instant;

const NO_SERVICES: &str = "berth-operator does not report Services; start it with --services, or give a backend and its target port";

/// One end of a connection, as the user specifies it.
#[derive(Clone, Debug)]
pub enum Target {
    /// A pod's namespace and name. For a destination, this may also name a Service if no such pod
    /// exists.
    Pod((Namespace, PodName)),
    /// A Service's namespace and name.
    Service((Namespace, PodName)),
    /// An IP address, which may belong to a pod, a node or anything else.
    Address(IpAddr),
}

/// A connection for which to evaluate the NetworkPolicies.
#[derive(Clone, Debug)]
pub struct TraceQuery {
    /// The Kubernetes cluster. It may be `None` if only one cluster reports NetworkPolicies.
    pub cluster: Option<ClusterName>,
    /// The end that opens the connection.
    pub from: Target,
    /// The end that accepts the connection.
    pub to: Target,
    /// The connection's protocol: TCP, UDP or SCTP.
    pub protocol: IpProtocol,
    /// The destination port, as a number or as the name of one of the destination's ports.
    pub port: String,
}

/// One resolved end of a connection: the pod, node or outside host, with all its addresses.
struct End {
    owner: Owner,
    addresses: Vec<IpAddr>,
    note: Option<String>,
}

struct Tracer<'a> {
    facts: &'a Facts,
    enforcement: Enforcement<'a>,
}

impl NetworkPolicies {
    /// Evaluates whether the NetworkPolicies allow a connection, and explains which rules decide
    /// that.
    pub async fn trace(&self, query: TraceQuery) -> Result<TraceResponse, Failure> {
        let ledger = self.0.reads.read(|ledger| ledger.clone()).await?;
        let facts = self.0.reads.facts();
        let list = choose_cluster(facts.policy_lists(), query.cluster.as_ref())?;
        let nodes = self.0.nodes.lock().statuses(Instant::now());
        let enforcement = Enforcement {
            list: &list,
            ledger: &ledger,
            nodes: &nodes,
        };
        Ok(Tracer { facts, enforcement }.trace(&query)?)
    }
}

impl Tracer<'_> {
    fn trace(&self, query: &TraceQuery) -> Result<TraceResponse, Refusal> {
        let from = self.find(&query.from)?;
        let to = self.find(&query.to);
        let owner = to.as_ref().ok().map(|end| &end.owner);
        let is_node = matches!(
            (&query.to, owner),
            (Target::Address(_), Some(Owner::Node(_)))
        );
        let may_be_service = is_node || matches!(owner, None | Some(Owner::Outside));
        let cluster = &self.enforcement.list.cluster;
        let catalog = may_be_service.then(|| self.facts.services(cluster));
        if let Some(Some(catalog)) = &catalog
            && let Some(frontend) = service::find(catalog, query, is_node)?
        {
            return self.trace_service(&from, &frontend, query.protocol);
        }
        let lacks_services = catalog == Some(None);
        if lacks_services && matches!(query.to, Target::Service(_)) {
            return Err(invalid("to", NO_SERVICES.into()));
        }
        let to = to?;
        let mut answer =
            self.trace_ends(&from, &to, query.protocol, port_number(query, &to.owner)?)?;
        if lacks_services && to.owner == Owner::Outside {
            answer.notes.push(format!(
                "If this address is a Service's, the result is not valid: {NO_SERVICES}."
            ));
        }
        Ok(answer)
    }

    /// Evaluates a connection to a Service. The client may be sent to any ready backend, so the
    /// connection only counts as allowed if it is allowed to all of them.
    fn trace_service(
        &self,
        from: &End,
        frontend: &Frontend,
        protocol: IpProtocol,
    ) -> Result<TraceResponse, Refusal> {
        let mut answers = Vec::new();
        for &(address, port) in &frontend.backends {
            let to = End::new(self.owner(address), vec![address]);
            if !pairs(from, &to).is_empty() {
                answers.push(self.trace_ends(from, &to, protocol, port)?);
            }
        }
        let name = &frontend.name;
        let count = answers.len();
        let denied = answers.iter().filter(|answer| !answer.allowed).count();
        let Some(mut answer) = answers.into_iter().min_by_key(|answer| answer.allowed) else {
            let reason = format!(
                "{name} has no ready backend in the caller's IP family, so every call fails; see its pods with kubectl"
            );
            return Err(invalid("to", reason));
        };
        let note = match (count, denied) {
            (1, _) => format!("This is the only ready backend of {name}."),
            (_, 0) => format!(
                "This is one of the {count} ready backends of {name}, and the policies allow all of them."
            ),
            _ => format!(
                "This is one of the {count} ready backends of {name}, and the policies deny {denied} of them."
            ),
        };
        answer.notes.insert(0, note);
        if frontend.is_external {
            answer.notes.push("kube-proxy may give this call a node's address as its source. Trace from that node's address too.".into());
        }
        Ok(answer)
    }

    fn trace_ends(
        &self,
        from: &End,
        to: &End,
        protocol: IpProtocol,
        port: u16,
    ) -> Result<TraceResponse, Refusal> {
        let namespaces = [from.namespace(), to.namespace()];
        let policies: Vec<_> = self
            .enforcement
            .list
            .policies
            .iter()
            .filter(|fact| namespaces.contains(&Some(fact.namespace.as_str())))
            .map(|fact| Policy::new(fact))
            .collect();
        let mut answers = pairs(from, to).into_iter().map(|(from, to)| {
            answer(
                Connection {
                    from: &from,
                    to: &to,
                    protocol,
                    port,
                },
                &policies,
            )
        });
        let mut first = answers.next().ok_or_else(|| {
            invalid(
                "to",
                "the destination has no address in the source's IP family; give two IPv4 or two IPv6 addresses".into(),
            )
        })?;
        if let Some(other) = answers.find(|other| other.allowed != first.allowed) {
            let verdict = if other.allowed { "allowed" } else { "denied" };
            first.notes.push(format!(
                "The result differs for another pair of addresses: the connection from {} to {} is {verdict}. \
                 Trace those addresses to see why.",
                other.from, other.to
            ));
        }
        first.notes.extend(self.enforcement.cluster_notes());
        for (end, side) in [(from, Direction::Egress), (to, Direction::Ingress)] {
            first.notes.extend(match &end.owner {
                Owner::Pod(pod, _) if self.enforcement.is_on_other_network(self.facts, pod) => {
                    Some(other_network_note(pod, side))
                }
                Owner::Pod(pod, _) => self.enforcement.pod_note(pod, &policies),
                _ => None,
            });
            first.notes.extend(end.note.clone());
        }
        first.notes.dedup();
        Ok(first)
    }

    fn find(&self, target: &Target) -> Result<End, Refusal> {
        let Enforcement { list, ledger, .. } = self.enforcement;
        let key = match target {
            Target::Address(address) => return Ok(End::new(self.owner(*address), vec![*address])),
            Target::Pod(key) => key,
            Target::Service((namespace, name)) => {
                let name = format!("{namespace}/{name}");
                return Err(Refusal::NotFound {
                    what: "Service",
                    name,
                });
            }
        };
        let name = format!("{}/{}", key.0, key.1);
        let Some((fact, labels)) = self.facts.policy_pod(&list.cluster, key) else {
            return Err(Refusal::NotFound { what: "pod", name });
        };
        if fact.no_address {
            let node = NodeName::parse_lenient(&fact.node)
                .ok()
                .and_then(|name| ledger.node_named(&name));
            let addresses = node
                .and_then(|node| node.endpoint.as_ref())
                .map(|endpoint| endpoint.addresses.clone());
            return Ok(End {
                note: Some(format!(
                    "Pod {name} uses the host network or has finished, so it is treated as its node."
                )),
                ..End::new(
                    Owner::Node(fact.node.to_string()),
                    addresses.unwrap_or_default(),
                )
            });
        }
        let pod = fact.to_pod(key);
        let rows = ledger.pod_allocations(&list.cluster, &key.0, &key.1);
        let pod_rows = rows.iter().filter(|row| self.owns(&pod, row));
        let mut addresses: Vec<_> = pod_rows
            .flat_map(|row| row.addresses.iter().copied())
            .collect();
        addresses.extend(
            fact.addresses
                .iter()
                .filter(|address| is_outside(ledger, **address)),
        );
        Ok(End {
            note: addresses.is_empty().then(|| {
                format!("{name} has no address from Berth, so no ipBlock matches it here.")
            }),
            ..End::new(Owner::Pod(pod, labels), addresses)
        })
    }

    fn owner(&self, address: IpAddr) -> Owner {
        let Enforcement { list, ledger, .. } = self.enforcement;
        let Some(row) = ledger
            .holder(address)
            .filter(|row| row.key.cluster == list.cluster)
        else {
            let mut nodes = ledger.nodes();
            let node = nodes.find(|node| {
                node.endpoint
                    .as_ref()
                    .is_some_and(|endpoint| endpoint.addresses.contains(&address))
            });
            return match node {
                Some(node) => Owner::Node(node.name.to_lowercase().to_string()),
                None => self.pod_of_other_network(address).unwrap_or(Owner::Outside),
            };
        };
        let key = (row.pod.namespace.clone(), row.pod.name.clone());
        let known = self
            .facts
            .policy_pod(&list.cluster, &key)
            .filter(|(fact, _)| !fact.no_address);
        match known.map(|(fact, labels)| (fact.to_pod(&key), labels)) {
            Some((pod, labels)) if self.owns(&pod, row) => Owner::Pod(pod, labels),
            _ => Owner::UnknownPod {
                namespace: key.0.to_string(),
                name: key.1.to_string(),
            },
        }
    }

    fn pod_of_other_network(&self, address: IpAddr) -> Option<Owner> {
        let Enforcement { list, ledger, .. } = self.enforcement;
        let key = self.facts.pod_with_ip(&list.cluster, address)?;
        let (fact, labels) = self.facts.policy_pod(&list.cluster, &key)?;
        is_outside(ledger, address).then(|| Owner::Pod(fact.to_pod(&key), labels))
    }

    fn owns(&self, pod: &Pod, row: &Allocation) -> bool {
        let node = self.enforcement.ledger.node(row.node);
        node.is_some_and(|node| pod.owns(&binding(row, node.name.to_lowercase().as_str())))
    }
}

impl End {
    fn new(owner: Owner, addresses: Vec<IpAddr>) -> Self {
        Self {
            owner,
            addresses,
            note: None,
        }
    }

    fn namespace(&self) -> Option<&str> {
        match &self.owner {
            Owner::Pod(Pod { namespace, .. }, _) | Owner::UnknownPod { namespace, .. } => {
                Some(namespace)
            }
            _ => None,
        }
    }

    /// Returns one endpoint for each of this end's addresses, or a single endpoint without an
    /// address if it has none.
    fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        let addresses = self
            .addresses
            .iter()
            .copied()
            .map(Some)
            .chain(self.addresses.is_empty().then_some(None));
        addresses.map(|address| Endpoint {
            address,
            owner: self.owner.clone(),
        })
    }
}

/// Returns every combination of a source and a destination endpoint whose addresses are of the same
/// IP family.
fn pairs(from: &End, to: &End) -> Vec<(Endpoint, Endpoint)> {
    let all = from
        .endpoints()
        .flat_map(|from| to.endpoints().map(move |to| (from.clone(), to)));
    let same_family = |(from, to): &(Endpoint, Endpoint)| {
        from.address
            .zip(to.address)
            .is_none_or(|(from, to)| from.is_ipv4() == to.is_ipv4())
    };
    all.filter(same_family).collect()
}

fn answer(connection: Connection, policies: &[Policy]) -> TraceResponse {
    let [ingress, egress] = Direction::ALL.map(|direction| connection.trace(policies, direction));
    TraceResponse {
        allowed: ingress.allowed && egress.allowed,
        from: connection.from.to_string(),
        to: connection.to.to_string(),
        port: connection.port_name(),
        egress: Some(egress),
        ingress: Some(ingress),
        notes: Vec::new(),
    }
}

fn port_number(query: &TraceQuery, to: &Owner) -> Result<u16, Refusal> {
    let port = query.port.as_str();
    if port.bytes().all(|byte| byte.is_ascii_digit()) {
        let number = port.parse().ok().filter(|number| *number != 0);
        return number.ok_or_else(|| {
            invalid(
                "port",
                format!("{port:?} is neither a number from 1 to 65535 nor a port name"),
            )
        });
    }
    let named = match to {
        Owner::Pod(pod, _) => pod.port_numbers(query.protocol, port).next(),
        _ => None,
    };
    named.ok_or_else(|| {
        invalid(
            "port",
            format!("{to} has no port named {port:?} for this protocol; give its number"),
        )
    })
}

fn choose_cluster(
    mut lists: Vec<PolicyList>,
    cluster: Option<&ClusterName>,
) -> Result<PolicyList, Refusal> {
    let mut names: Vec<_> = lists.iter().map(|list| list.cluster.to_string()).collect();
    names.sort();
    lists.retain(|list| cluster.is_none_or(|name| *name == list.cluster));
    match lists.pop() {
        Some(list) if lists.is_empty() => Ok(list),
        _ if names.is_empty() => Err(invalid(
            "cluster",
            "the leader has not received NetworkPolicies from any cluster; check that berth-operator is running".into(),
        )),
        _ => Err(invalid("cluster", format!("choose one of the clusters that report NetworkPolicies: {}", names.join(", ")))),
    }
}

pub(super) fn invalid(field: &'static str, reason: String) -> Refusal {
    Refusal::Invalid { field, reason }
}
