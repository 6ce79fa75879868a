//! Lists the Kubernetes API writes that must succeed for Berth to start again. This module does no
//! I/O.

use std::collections::BTreeMap;

pub type Labels = BTreeMap<String, String>;

pub const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";
/// The API writes needed to start Berth on new nodes and rebuild its cluster. Each entry names the
/// component that writes, the operations and the resources.
const WRITES: [(Author, &str, &str); 11] = [
    (Author::Controller, "CREATE", "pods persistentvolumeclaims"),
    (Author::Scheduler, "CREATE", "pods/binding"),
    (Author::Kubelet, "CREATE", "serviceaccounts/token"),
    (Author::Kubelet, "UPDATE", "pods/status"),
    (Author::Agent, "CREATE", "certificatesigningrequests"),
    (
        Author::Operator,
        "UPDATE",
        "certificatesigningrequests/approval",
    ),
    (
        Author::Operator,
        "UPDATE",
        "certificatesigningrequests/status",
    ),
    (
        Author::Operator,
        "CREATE UPDATE",
        "leases configmaps secrets",
    ),
    (Author::Operator, "DELETE", "pods persistentvolumeclaims"),
    (Author::Operator, "CREATE", "persistentvolumes"),
    (Author::Operator, "UPDATE", "pods statefulsets/scale"),
];

/// The component that sends a write.
#[derive(Clone, Copy)]
enum Author {
    Controller,
    Scheduler,
    Kubelet,
    Agent,
    Operator,
}

/// The namespace and labels of Berth's installation, against which a webhook's selectors are
/// matched.
pub struct Installation {
    pub namespace: String,
    pub namespace_labels: Labels,
    /// The workloads of the agents, the operator and the servers.
    pub workloads: [Workload; 3],
}

pub struct Workload {
    pub resource: &'static str,
    /// The name of the Kubernetes controller that creates this workload's pods.
    controller: &'static str,
    /// The labels of this workload's pods.
    pub labels: Labels,
}

/// One write request to the API server, with the attributes that a webhook can match on.
pub struct Write {
    pub operation: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
    pub subresource: &'static str,
    /// The object's namespace. Empty for a cluster-scoped object.
    pub namespace: String,
    pub labels: Labels,
    pub user: String,
}

impl Installation {
    /// Describes an installation in `namespace`, with only the labels that every installation has.
    pub fn new(namespace: &str) -> Self {
        let workload = |component: &str, resource, controller| Workload {
            resource,
            controller,
            labels: Labels::from([
                ("app.kubernetes.io/name".into(), "berth".into()),
                ("app.kubernetes.io/component".into(), component.into()),
            ]),
        };
        Self {
            namespace: namespace.to_owned(),
            namespace_labels: [(NAMESPACE_LABEL.into(), namespace.into())].into(),
            workloads: [
                workload("agent", "daemonsets", "daemon-set-controller"),
                workload("operator", "deployments", "replicaset-controller"),
                workload("server", "statefulsets", "statefulset-controller"),
            ],
        }
    }

    /// Returns all API writes needed to start Berth. Each write appears once per workload, because
    /// the workloads' pods have different labels.
    pub fn writes(&self) -> Vec<Write> {
        let mut all = Vec::new();
        for (author, operations, resources) in WRITES {
            for operation in operations.split(' ') {
                for resource in resources.split(' ') {
                    let write = |workload| self.write(author, operation, resource, workload);
                    all.extend(self.workloads.iter().map(write));
                }
            }
        }
        all
    }

    fn write(
        &self,
        author: Author,
        operation: &'static str,
        path: &'static str,
        workload: &Workload,
    ) -> Write {
        let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
        let namespace = self.namespace.as_str();
        let (group, own_namespace) = match resource {
            "certificatesigningrequests" => ("certificates.k8s.io", ""),
            "persistentvolumes" => ("", ""),
            "leases" => ("coordination.k8s.io", namespace),
            "statefulsets" => ("apps", namespace),
            _ => ("", namespace),
        };
        let user = match author {
            Author::Controller => {
                format!("system:serviceaccount:kube-system:{}", workload.controller)
            }
            Author::Scheduler => "system:kube-scheduler".to_owned(),
            Author::Kubelet => "system:node:any".to_owned(),
            Author::Agent => format!("system:serviceaccount:{namespace}:berth-agent"),
            Author::Operator => format!("system:serviceaccount:{namespace}:berth-operator"),
        };
        let has_labels = matches!(path, "pods" | "pods/status" | "persistentvolumeclaims");
        Write {
            operation,
            group,
            resource,
            subresource,
            namespace: own_namespace.to_owned(),
            labels: if has_labels {
                workload.labels.clone()
            } else {
                Labels::new()
            },
            user,
        }
    }
}

impl Write {
    /// Returns the groups that Kubernetes assigns to the request's user.
    pub fn groups(&self) -> Vec<String> {
        let mut groups = vec!["system:authenticated".to_owned()];
        match Vec::from_iter(self.user.split(':'))[..] {
            [_, "serviceaccount", namespace, _] => {
                groups.push("system:serviceaccounts".into());
                groups.push(format!("system:serviceaccounts:{namespace}"));
            }
            [_, "node", _] => groups.push("system:nodes".into()),
            _ => {}
        }
        groups
    }
}
