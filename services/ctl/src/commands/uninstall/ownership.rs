//! Decides which of the objects with Berth's names Berth has made. This module does no I/O.
//!
//! The chart, the operator and berthctl put the label [`OWNED_LABEL`] on what they create. Objects
//! from releases up to 0.9.0 lack it, and an upgrade adds it only to the chart's objects. An
//! unlabelled object therefore counts as Berth's if it has another mark that Berth wrote, if it is
//! linked to an object that has such a mark, or if Berth's Helm release or GitOps application owns
//! it. Every other object stays.

use std::collections::BTreeSet;

use berth_conventions::installation::KEY;
use berth_conventions::installation::OWNED_LABEL;
use berth_conventions::rebuild::{COPY, HOLDER};
use k8s_openapi::api::core::v1::PersistentVolumeSpec;

use super::helm;
use super::names::{ACCOUNT, CLEAN_UP, CLUSTER_ROLE, Name, Part, ROLE};
use super::object::{Body, COMPONENT_LABEL, Id, NAME_LABEL, Object, Texts};
use berthctl_common::kubernetes::states::SubjectKind;
use berthctl_common::variant;

/// The annotation in which the chart states the highest cluster version that its release supports.
pub const VERSION_ANNOTATION: &str = "berth.io/max-cluster-version";
/// The field managers under which the API server records the operator's writes. It uses "unknown"
/// for a client that sends no user agent, as the operator does.
const OPERATOR_MANAGERS: [&str; 2] = ["berth-operator", "unknown"];

/// Sorts `objects` by their maker. Only an object with one of `names`, or Helm's record of Berth's
/// release, can count as Berth's.
pub fn classify(objects: Vec<Object>, names: &[Name]) -> Classified {
    let mut classified = Classified::default();
    let mut undecided = Vec::new();
    for object in objects {
        let name = names.iter().find(|name| name.matches(&object.id));
        let is_marked_workload = object.pod_spec().is_some() && has_mark(&object);
        match name.map(|name| name.part) {
            _ if helm::is_berths_release(&object) => classified.own.push((Part::Release, object)),
            Some(part) if has_label(&object) || is_marked_workload => {
                classified.own.push((part, object));
            }
            // Every provisioner names its volumes as Berth does, so these are not worth reporting.
            Some(_) if matches!(object.body, Body::Volume(_)) && !has_mark(&object) => {}
            Some(part) => undecided.push((part, object)),
            None => classified.rest.push(object),
        }
    }
    let origin = Origin::of(&classified.own);
    let origin_of = |part: &Part| origin.as_ref().filter(|_| *part == Part::Release);
    let is_excluded = |(part, object): &mut (Part, Object)| {
        origin_of(part).is_some_and(|origin| origin.excludes(object))
    };
    classified
        .foreign
        .extend(undecided.extract_if(.., is_excluded));
    let is_included = |(part, object): &mut (Part, Object)| {
        has_mark(object) || origin_of(part).is_some_and(|origin| origin.includes(object))
    };
    classified.own.extend(undecided.extract_if(.., is_included));
    // Follow the links of each of Berth's objects, also of those that this loop adds.
    let mut index = 0;
    while let Some((_, known)) = classified.own.get(index) {
        let linked = undecided.extract_if(.., |(_, object)| is_linked(object, known));
        let linked = Vec::from_iter(linked);
        classified.own.extend(linked);
        index += 1;
    }
    classified.foreign.extend(undecided);
    classified
}

#[derive(Default)]
pub struct Classified {
    /// The objects that Berth has made.
    pub own: Vec<(Part, Object)>,
    /// The objects that have one of Berth's names, but no sign that Berth has made them.
    pub foreign: Vec<(Part, Object)>,
    /// The objects that an uninstall only reads, such as pods and Nodes.
    pub rest: Vec<Object>,
}

/// Returns the position of an object in a deletion. An object is deleted before those that show it
/// to be Berth's, so a run that follows an interrupted one still recognizes all that is left.
pub fn deletion_rank(part: Part, object: &Object) -> u8 {
    match object.body {
        Body::Role(_) => 0,
        Body::Binding { .. } | Body::PolicyBinding { .. } => 1,
        Body::Volume(_) => 3,
        // An old clean-up goes before the agents, whose presence shows that it is outdated.
        Body::Workload { .. } if part != Part::Release => 3,
        Body::Workload { .. } => 4,
        _ if helm::release_name(object).is_some() => 5,
        _ => 2,
    }
}

fn has_label(object: &Object) -> bool {
    object.label(OWNED_LABEL) == Some("true")
}

/// Returns true if the object has something that Berth has written into it since before the label.
fn has_mark(object: &Object) -> bool {
    let has_version = object.annotation(VERSION_ANNOTATION).is_some();
    let names_component = object.metadata.labels.as_ref().is_some_and(are_berths);
    match &object.body {
        Body::Workload { template, .. } => {
            let labels = template.metadata.iter().flat_map(|data| &data.labels);
            let is_on_host = object.pod_spec().and_then(|pod| pod.host_network) == Some(true);
            is_on_host && labels.into_iter().any(are_berths)
        }
        Body::Role(rules) => {
            let mut named = rules.iter().flat_map(|rule| &rule.resource_names).flatten();
            let is_hook = object.annotation("helm.sh/hook").is_some();
            has_version || names_component || is_hook && named.any(|name| name == CLEAN_UP)
        }
        Body::Binding { .. } | Body::ServiceAccount => names_component,
        Body::Service(spec) => spec.selector.as_ref().is_some_and(|selector| {
            let pod = selector.get("statefulset.kubernetes.io/pod-name");
            let is_of_server = pod == Some(&object.id.name)
                && spec.publish_not_ready_addresses == Some(true)
                && spec.ports.iter().flatten().any(|port| port.port == 7401);
            let serves_webhook = spec.ports.iter().flatten().any(|port| port.port == 7405);
            is_of_server || are_berths(selector) && (names_component || serves_webhook)
        }),
        // The operators' budget is recognized by its owner instead.
        Body::Budget(selector) => {
            are_berths(selector)
                && selector
                    .get(COMPONENT_LABEL)
                    .is_some_and(|name| name == "server")
        }
        Body::Quota(spec) => {
            let selector = spec.scope_selector.iter();
            let scopes = selector.flat_map(|selector| &selector.match_expressions);
            let mut classes = scopes.flatten().flat_map(|scope| &scope.values).flatten();
            classes.any(|class| class == "system-node-critical")
        }
        // berthctl has written the first two keys for a recovery, and the third for an uninstall.
        Body::ConfigMap(data) => {
            let keys = ["BERTH_INITIAL_CLUSTER_STATE", HOLDER, KEY];
            let has_key = keys.iter().any(|key| data.contains_key(*key));
            has_version || has_key || is_written_by_operator(object)
        }
        Body::Secret(_) => object.label(NAME_LABEL) == Some(COPY) || is_created_by_operator(object),
        Body::Lease => is_written_by_operator(object),
        Body::StorageClass { provisioner } => provisioner == "berth.io/host-path",
        // The StatefulSet copies its selector's labels to the claims that it creates.
        Body::VolumeClaim { .. } => {
            names_component && object.label(COMPONENT_LABEL) == Some("server")
        }
        Body::Volume(spec) => is_servers_folder(object, spec),
        // Kubernetes requires a definition's name to end with its API group.
        Body::Definition => object.id.name.ends_with(".berth.io"),
        Body::Policy(expressions) => expressions
            .iter()
            .any(|text| text.contains("'berth.io/") || text.contains(":berth-operator'")),
        Body::Webhooks(names) => names.iter().all(|name| name.ends_with(".berth.io")),
        _ => false,
    }
}

/// Returns true if the labels name one of Berth's components.
fn are_berths(labels: &Texts) -> bool {
    let components = [
        "agent",
        "cleanup",
        "operator",
        "purge",
        "server",
        "teams",
        "uninstall",
    ];
    let label = |key| labels.get(key).map_or("", String::as_str);
    label(NAME_LABEL) == "berth" && components.contains(&label(COMPONENT_LABEL))
}

fn is_written_by_operator(object: &Object) -> bool {
    let entries = object.metadata.managed_fields.iter().flatten();
    let mut managers = entries.filter_map(|entry| entry.manager.as_deref());
    managers.any(|manager| OPERATOR_MANAGERS.contains(&manager))
}

/// Returns true if the operator has created the Secret. Having written it is not enough, because
/// the operator also renews an authority that the user has supplied. A Secret's type cannot change,
/// so the manager of that field is the creator.
fn is_created_by_operator(secret: &Object) -> bool {
    let entries = secret.metadata.managed_fields.iter().flatten();
    let mut creators = entries.filter(|entry| {
        let fields = entry.fields_v1.as_ref();
        fields.is_some_and(|fields| fields.0.get("f:type").is_some())
    });
    let creator = creators.next().and_then(|entry| entry.manager.as_deref());
    creator.is_some_and(|manager| OPERATOR_MANAGERS.contains(&manager))
}

/// Returns true if the operator has provisioned the volume, as a node's folder for a server.
fn is_servers_folder(volume: &Object, spec: &PersistentVolumeSpec) -> bool {
    let folder = format!("/{}", volume.id.name);
    let mut paths = spec.host_path.iter().map(|source| &source.path);
    let provisioner = volume.annotation("pv.kubernetes.io/provisioned-by");
    spec.storage_class_name.as_deref() == Some("berth")
        && paths.any(|path| path.ends_with(&folder))
        && provisioner.is_none()
}

/// Returns true if `other` is the object's owner, or if one of the two refers to the other.
fn is_linked(object: &Object, other: &Object) -> bool {
    let mut owners = object.metadata.owner_references.iter().flatten();
    owners.any(|owner| Some(&owner.uid) == other.metadata.uid.as_ref())
        || references(object).contains(&other.id)
        || references(other).contains(&object.id)
}

/// Returns the objects that this object runs as, grants, enforces or is bound to.
fn references(object: &Object) -> BTreeSet<Id> {
    let id = |namespace: &Option<String>, kind: &str, name: &String| Id {
        namespace: namespace.clone(),
        kind: kind.to_owned(),
        name: name.clone(),
    };
    let here = &object.id.namespace;
    match &object.body {
        Body::Workload { .. } => {
            let account = object.pod_spec().map(|pod| &pod.service_account_name);
            let accounts = account.into_iter().flatten();
            accounts.map(|name| id(here, ACCOUNT, name)).collect()
        }
        // Each of Berth's bindings has the name of its role.
        Body::Binding { role, subjects } if role.name == object.id.name => {
            let accounts = subjects
                .iter()
                .filter(|subject| variant(&subject.kind) == Some(SubjectKind::ServiceAccount))
                .map(|subject| id(&subject.namespace, ACCOUNT, &subject.name));
            let kind = if here.is_some() { ROLE } else { CLUSTER_ROLE };
            accounts.chain([id(here, kind, &role.name)]).collect()
        }
        Body::PolicyBinding { policy } if policy.as_ref() == Some(&object.id.name) => {
            let kind = "validatingadmissionpolicy.admissionregistration.k8s.io";
            BTreeSet::from([id(&None, kind, &object.id.name)])
        }
        Body::VolumeClaim {
            volume: Some(volume),
        } => BTreeSet::from([id(&None, "persistentvolume", volume)]),
        _ => BTreeSet::new(),
    }
}

/// Describes how Berth's workloads were installed. The chart's other objects came the same way.
struct Origin {
    /// The workloads' owner, or `None` if a manifest was applied by hand.
    installer: Option<String>,
    /// True if the owner is the release of a parent chart, which also has objects of its own.
    is_subchart: bool,
    has_label: bool,
}

impl Origin {
    /// Returns `None` if Berth's workloads are gone.
    fn of(own: &[(Part, Object)]) -> Option<Self> {
        let release = own.iter().filter(|(part, _)| *part == Part::Release);
        let release = release.map(|(_, object)| object);
        let workload = release.clone().find(|object| object.pod_spec().is_some())?;
        let mut records = release.filter_map(helm::release_name);
        let helm_release = workload.annotation(helm::RELEASE_NAME);
        Some(Self {
            installer: installer_of(workload),
            is_subchart: helm_release.is_some_and(|name| records.all(|other| other != name)),
            has_label: has_label(workload),
        })
    }

    /// Returns true if this unlabelled object cannot have come from the chart.
    fn excludes(&self, object: &Object) -> bool {
        installer_of(object) != self.installer || self.installer.is_none() && self.has_label
    }

    /// Returns true if the object's owner alone shows that it came from the chart. That never holds
    /// for a StorageClass, which an application may well define beside Berth, for Berth's volumes.
    fn includes(&self, object: &Object) -> bool {
        let is_class = matches!(object.body, Body::StorageClass { .. });
        let is_owned = self.installer.is_some() && installer_of(object) == self.installer;
        is_owned && !self.is_subchart && !is_class
    }
}

/// Returns the Helm release, Argo CD Application or Flux Kustomization that owns the object.
fn installer_of(object: &Object) -> Option<String> {
    if let Some(release) = object.annotation(helm::RELEASE_NAME) {
        let namespace = object.annotation("meta.helm.sh/release-namespace")?;
        return Some(format!("{namespace}/{release}"));
    }
    let tracking_id = object.annotation("argocd.argoproj.io/tracking-id");
    let application = tracking_id.and_then(|id| id.split(':').next());
    let labels = [
        "kustomize.toolkit.fluxcd.io/name",
        "argocd.argoproj.io/instance",
        "app.kubernetes.io/instance",
    ];
    let installer = application.or_else(|| labels.iter().find_map(|key| object.label(key)));
    installer.map(str::to_owned)
}
