//! Builds the messages for the problems that the audit finds, each with advice on fixing it. A
//! problem with a pod becomes a Kubernetes event in the pod's namespace, so its message must not
//! name objects in other namespaces.

use super::index::Source;
use super::limits::Limit;
use super::reports::PodKey;
use super::services::ServiceKey;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace, NodeName, VSwitchName};
use berth_domain::row::{Allocation, Claim, VSwitch};
use std::fmt;
use std::net::IpAddr;

/// The maximum number of users of an address that one message names, because an event's message is
/// limited to 1,024 bytes.
const USERS_NAMED_MAX: usize = 3;
const OTHER_TENANT: &str = "a pod of another namespace";
const READDRESS_SERVICE: &str = "give the Service another address, and take the vSwitch's range out of the load balancer's pool";

/// A problem that the audit has found with one pod, node or vSwitch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub reason: Reason,
    /// The object that has the problem, and on which the Kubernetes event is recorded.
    pub object: Object,
    /// The address that is in conflict. It is only set if the problem is that the address has
    /// several users.
    pub contested: Option<IpAddr>,
    /// A message that explains the cause of the problem and how to fix it.
    pub message: String,
}

/// The object that a problem found by the audit is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    /// A pod in Kubernetes.
    Pod(PodKey),
    /// A node. Used when the affected pod is unknown.
    Node(NodeName),
    VSwitch(VSwitchName),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(on_node) if on_node.sighting.user.is_empty() => write!(f, "a container")?,
            Self::Node(on_node) => write!(f, "{}", on_node.sighting.user)?,
            Self::Status(pod) => write!(f, "pod {}/{}", pod.key.namespace, pod.key.name)?,
            Self::Annotation(pod) => write!(
                f,
                "pod {}/{} (by its network-status annotation)",
                pod.key.namespace, pod.key.name
            )?,
        }
        write!(f, " on node {}", self.node())
    }
}

impl Object {
    fn from_user(user: &Source) -> Self {
        match user.pod() {
            Some(pod) => Self::Pod(pod.key.clone()),
            None => Self::Node(user.node().clone()),
        }
    }

    fn from_allocation(row: &Allocation) -> Option<Self> {
        let pod = PodKey {
            cluster: row.key.cluster.clone(),
            namespace: row.pod.namespace.clone(),
            name: row.pod.name.clone(),
        };
        (!pod.name.as_str().is_empty()).then_some(Self::Pod(pod))
    }

    /// Returns true if a message about this object may mention objects in the given namespace. A
    /// message about a pod may only mention objects in the pod's own namespace.
    fn may_name(&self, cluster: &ClusterName, namespace: &Namespace) -> bool {
        match self {
            Self::Pod(pod) => pod.cluster == *cluster && pod.namespace == *namespace,
            Self::Node(_) | Self::VSwitch(_) => true,
        }
    }

    fn name(&self, user: &Source) -> String {
        let is_hidden = match (self, user) {
            (_, Source::Status(pod) | Source::Annotation(pod)) => {
                !self.may_name(&pod.key.cluster, &pod.key.namespace)
            }
            (Self::Pod(reader), Source::Node(seen)) => {
                let pod = seen.sighting.user.strip_prefix("pod ");
                pod.is_some_and(|pod| pod.split('/').next() != Some(reader.namespace.as_str()))
            }
            _ => false,
        };
        if is_hidden {
            OTHER_TENANT.into()
        } else {
            user.to_string()
        }
    }
}

fn finding_about(user: &Source, reason: Reason, message: String) -> Finding {
    Finding {
        reason,
        object: Object::from_user(user),
        contested: None,
        message,
    }
}

/// Reports a problem on each of `objects`, by creating one `Finding` for each.
///
/// A message about a pod hides the names of objects in other namespaces. So it can happen that no
/// message has all the names. In that case, one more `Finding` is added for the vSwitch, so that
/// administrators can see them.
fn findings_about_each(
    ledger: &Ledger,
    address: IpAddr,
    reason: Reason,
    objects: Vec<Object>,
    message: impl Fn(&Object) -> String,
) -> Vec<Finding> {
    let finding = |object| Finding {
        reason: reason.clone(),
        message: message(&object),
        object,
        contested: Some(address),
    };
    let mut all: Vec<Finding> = objects.into_iter().map(&finding).collect();
    all.dedup();
    if let Some(vswitch) = ledger.vswitch_containing(address) {
        let whole = finding(Object::VSwitch(vswitch.name.clone()));
        if all.iter().all(|other| other.message != whole.message) {
            all.insert(0, whole);
        }
    }
    all
}

pub(super) fn duplicate(
    ledger: &Ledger,
    address: IpAddr,
    holder: Option<&Allocation>,
    users: &[&Source],
) -> Vec<Finding> {
    let users = &users[..users.len().min(USERS_NAMED_MAX)];
    let is_announced = |row: &Allocation| {
        ledger
            .vswitch(row.vswitch)
            .is_some_and(|vswitch| vswitch.outside.is_announced())
    };
    let remedy = if holder.is_some_and(|row| row.claim.is_some() || is_announced(row)) {
        "take the address off the other user, because outside hosts may rely on the pod's address"
    } else if users.iter().any(|user| user.is_host()) {
        "take the address off the node, or delete the pod and exclude the address from its vSwitch"
    } else if holder.is_some() {
        "delete one of them"
    } else {
        "delete all but one of them"
    };
    let message = |object: &Object| {
        let names = Vec::from_iter(users.iter().map(|user| object.name(user))).join(" and ");
        let assigned = match holder {
            None => return format!("{address} is in use twice, by {names}; {remedy}"),
            Some(row) if object.may_name(&row.key.cluster, &row.pod.namespace) => {
                describe(ledger, row)
            }
            Some(_) => OTHER_TENANT.into(),
        };
        format!(
            "{address} is in use twice: Berth assigned it to {assigned}, but it is also used by {names}; {remedy}"
        )
    };
    let mut objects: Vec<Object> = users.iter().copied().map(Object::from_user).collect();
    objects.extend(holder.and_then(Object::from_allocation));
    findings_about_each(ledger, address, Reason::DuplicateAddress, objects, message)
}

fn describe(ledger: &Ledger, row: &Allocation) -> String {
    let node = ledger.node(row.node).map_or("", |node| node.name.as_str());
    match row.pod.name.as_str() {
        "" => format!("container {} on node {node}", row.key.container),
        name => format!("pod {}/{name} on node {node}", row.pod.namespace),
    }
}

pub(super) fn unrecorded(address: IpAddr, user: &Source) -> Finding {
    let message = format!(
        "{user} still uses {address}, which the ledger has released, so other nodes may have no route to it; delete the pod"
    );
    finding_about(user, Reason::AddressNotRecorded, message)
}

pub(super) fn claim_in_use(
    ledger: &Ledger,
    address: IpAddr,
    claim: &Claim,
    user: &Source,
) -> Vec<Finding> {
    let remedy = if user.is_host() {
        "take the address off the node"
    } else {
        "stop it"
    };
    let message = |object: &Object| {
        let keeper = if object.may_name(&claim.name.cluster, &claim.name.namespace) {
            format!("claim {}", claim.name)
        } else {
            "a claim of another namespace".into()
        };
        format!(
            "{user} uses {address}, which {keeper} keeps; {remedy} before the claim's next pod starts"
        )
    };
    let objects = vec![Object::from_user(user)];
    findings_about_each(ledger, address, Reason::ClaimInUse, objects, message)
}

pub(super) fn wrong_annotation(address: IpAddr, user: &Source) -> Finding {
    let message = format!(
        "{user} claims {address}, which another pod holds, and no agent confirms that; correct the annotation, or delete the pod"
    );
    finding_about(user, Reason::NetworkStatusIgnored, message)
}

pub(super) fn over_limit(address: IpAddr, user: &Source, limit: Limit, count: usize) -> Finding {
    let why = match limit {
        Limit::Namespace => "their vSwitch is limited to other namespaces",
        Limit::Quota => "the namespace's quota has no room for them",
        Limit::Half => {
            "they would take more than half of the room in the subnet or in a network's range"
        }
    };
    let message = format!(
        "addresses that only this namespace's annotations name are not withheld ({count} in all), because {why}. One is {address} of \
         {user}. If the pods really have them, run `berthctl import pods`; otherwise delete the pods"
    );
    finding_about(user, Reason::NetworkStatusIgnored, message)
}

pub(super) fn withheld(vswitch: &VSwitch, address: IpAddr, user: &Source, count: usize) -> Finding {
    let others = match count - 1 {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    Finding {
        reason: Reason::AddressesWithheld,
        object: Object::VSwitch(vswitch.name.clone()),
        contested: None,
        message: format!(
            "{address} is withheld, because {user} uses it without an allocation{others}. It is free again when its user is gone. To keep \
             the user, run `berthctl import pods` or `berthctl import host-local`, or exclude the address"
        ),
    }
}

pub(super) fn awaits_node(address: IpAddr, node: NodeName) -> Finding {
    let message = format!(
        "addresses that a former leader withheld, such as {address}, stay withheld, because node {node} has not reported whether it \
         uses them. Start or upgrade its berth-agent, start a pod there if it has no agent, or run `berthctl node remove {node}`"
    );
    Finding {
        reason: Reason::AddressesWithheld,
        object: Object::Node(node),
        contested: None,
        message,
    }
}

/// Reports that `service` uses an address that belongs to a pod or a claim. Returns `None` if
/// neither a pod nor a claim has the address.
pub(super) fn service_conflict(
    ledger: &Ledger,
    address: IpAddr,
    service: &ServiceKey,
) -> Option<Vec<Finding>> {
    let holder = ledger.holder(address);
    let owner = match holder {
        Some(row) => describe(ledger, row),
        None => format!("claim {}", ledger.claim_with(address)?.name),
    };
    let message = |object: &Object| {
        let user = if object.may_name(&service.cluster, &service.namespace) {
            format!("Service {}/{}", service.namespace, service.name)
        } else {
            "a Service of another namespace".into()
        };
        format!(
            "address conflict: {user} has {address} as a LoadBalancer address or in externalIPs, but that is the address of {owner}, \
             which keeps it; {READDRESS_SERVICE}"
        )
    };
    let objects = Vec::from_iter(holder.and_then(|row| Object::from_allocation(row)));
    Some(findings_about_each(
        ledger,
        address,
        Reason::AddressConflict,
        objects,
        message,
    ))
}

pub(super) fn service_in_range(
    vswitch: &VSwitch,
    address: IpAddr,
    service: &ServiceKey,
    count: usize,
) -> Finding {
    Finding {
        reason: Reason::ServiceInRange,
        object: Object::VSwitch(vswitch.name.clone()),
        contested: None,
        message: format!(
            "Services have LoadBalancer addresses or externalIPs in this vSwitch's range ({count} in all), so the next one may conflict \
             with a pod's. One is {address} of Service {}/{}; {READDRESS_SERVICE}. If no pod or claim has an address of that pool, you \
             can exclude it from the vSwitch instead",
            service.namespace, service.name
        ),
    }
}
