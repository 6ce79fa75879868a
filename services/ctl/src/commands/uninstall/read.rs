//! Finds Berth's namespace, and reads the objects that an uninstall needs, by running kubectl.

use std::collections::BTreeSet;

use berth_conventions::installation;
use berth_conventions::rebuild::COPY;
use serde::Deserialize;

use super::facts::Progress;
use super::names::{CONFIG_MAP, Name, SYSTEM};
use super::object::{Body, COMPONENT_LABEL, NAME_LABEL, Object};
use super::record::Record;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// Returns the namespace in which Berth is or was installed.
///
/// This reads only objects that an ordinary user cannot write. Otherwise an attacker could make us
/// choose a namespace that the attacker controls. The clean-up would then run the attacker's image
/// on every node.
pub fn find_namespace(kubectl: &Kubectl, given: Option<&str>) -> Result<String, Error> {
    let binding: Option<Object> = kubectl.get(SYSTEM, "clusterrolebinding", "berth-agent")?;
    let running = binding.and_then(|binding| match binding.body {
        Body::Binding { subjects, .. } => {
            let mut subjects = subjects.into_iter();
            subjects
                .find(|subject| subject.name == "berth-agent")?
                .namespace
        }
        _ => None,
    });
    match (running, given) {
        (Some(running), Some(given)) if running != given => Err(Error::with_remedy(
            format!(
                "Berth is installed in the namespace {running}, not in {given}; nothing was changed"
            ),
            "leave --namespace out to uninstall it",
        )),
        (Some(running), _) => Ok(running),
        (None, Some(given)) => Ok(given.to_owned()),
        (None, None) => {
            let stored: Option<Object> = kubectl.get(
                installation::NAMESPACE,
                CONFIG_MAP,
                installation::CONFIG_MAP,
            )?;
            let namespace = stored.and_then(|map| Record::stored_in(&map)?.ok()?.namespace);
            Ok(namespace.unwrap_or_else(|| "berth".to_owned()))
        }
    }
}

/// Reads the objects with these names, Helm's records, Berth's namespace and pods, and the Nodes.
pub fn objects(
    kubectl: &Kubectl,
    home: &str,
    names: &[Name],
    progress: &Progress,
) -> Result<Vec<Object>, Error> {
    let mut all = Vec::new();
    // Helm's records and the chart's custom resources matter only until the release is deleted.
    let mut served = Vec::new();
    if !progress.has_removed_finalizers {
        served = definitions(kubectl)?;
        all.extend(kubectl.list::<Object>(
            home,
            "secrets,configmaps",
            &["--selector=owner=helm"],
        )?);
    }
    let names = names.iter().filter(|name| is_served(&name.kind, &served));
    let (patterns, exact): (Vec<&Name>, Vec<&Name>) =
        names.partition(|name| name.pattern.contains('*'));
    for namespace in BTreeSet::from([home, SYSTEM]) {
        let here = exact.iter().filter(|name| name.namespace == namespace);
        let wanted = here.map(|name| format!("{}/{}", name.kind, name.pattern));
        let wanted = Vec::from_iter(wanted.chain([format!("namespace/{home}")]));
        all.extend(get_all(kubectl, namespace, &wanted)?);
    }
    // Of the Secrets, only the ledger's copy has a pattern. Select it, so that no others are read.
    let mut kinds = BTreeSet::from_iter(patterns.iter().map(|name| name.kind.as_str()));
    kinds.remove("secret");
    kinds.insert("node");
    all.extend(kubectl.list::<Object>(home, &Vec::from_iter(kinds).join(","), &[])?);
    let copy = format!("--selector={NAME_LABEL}={COPY}");
    all.extend(kubectl.list::<Object>(home, "secrets", &[&copy])?);
    let pods = format!("--selector={NAME_LABEL}=berth,{COMPONENT_LABEL} in (server,cleanup,purge)");
    all.extend(kubectl.list::<Object>(home, "pods", &[&pods, "--all-namespaces"])?);

    let mut seen = BTreeSet::new();
    all.retain(|object| seen.insert(object.id.clone()));
    Ok(all)
}

/// Fetches the objects that exist among `wanted`, which are at least two and have the form
/// `KIND/NAME`.
fn get_all(kubectl: &Kubectl, namespace: &str, wanted: &[String]) -> Result<Vec<Object>, Error> {
    #[derive(Deserialize)]
    struct List {
        items: Vec<Object>,
    }
    let mut words = vec!["get", "--namespace", namespace, "--output=json"];
    words.extend(["--ignore-not-found", "--show-managed-fields"]);
    words.extend(wanted.iter().map(String::as_str));
    let output = kubectl.run(&words)?;
    if output.trim_ascii().is_empty() {
        return Ok(Vec::new());
    }
    let list = serde_json::from_slice::<List>(&output).map_err(Error::Json)?;
    Ok(list.items)
}

/// Returns the names of all CustomResourceDefinitions. It asks for a table, because the whole
/// definitions of a large cluster take many megabytes.
pub fn definitions(kubectl: &Kubectl) -> Result<Vec<String>, Error> {
    let table = kubectl.run(&["get", "customresourcedefinitions", "--no-headers"])?;
    let table = String::from_utf8_lossy(&table);
    let names = table.lines().filter_map(|line| line.split(' ').next());
    Ok(names.map(str::to_owned).collect())
}

/// Returns true if `kind` is built into Kubernetes, or is defined by one of `definitions`. kubectl
/// fails for other kinds.
fn is_served(kind: &str, definitions: &[String]) -> bool {
    let (singular, group) = kind.split_once('.').unwrap_or((kind, ""));
    let is_its_definition = |definition: &String| {
        let (plural, defined_group) = definition.split_once('.').unwrap_or_default();
        defined_group == group && plural.starts_with(singular.trim_end_matches('y'))
    };
    !group.contains('.') || group.ends_with(".k8s.io") || definitions.iter().any(is_its_definition)
}
