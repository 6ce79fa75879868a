//! Deletes the Kubernetes objects that `helm uninstall` would delete. Berth's remaining objects are
//! patched so that a later install can reuse them, with either Helm or `kubectl apply`.

use std::collections::BTreeMap;
use std::io::Read;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use berth_conventions::installation::{SPARE_ACCOUNT, helm_ownership};
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::chart::Chart;
use super::cluster::{Cluster, SYSTEM, as_list, is_terminating};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, name, text};

const FINALIZER: &str = "berth.io/ledger";
const RELEASE_NAME: &str = "meta.helm.sh/release-name";
const POLICIES: &str = "validatingadmissionpolicies,validatingadmissionpolicybindings";
/// The API group of the Prometheus Operator. Its kinds exist only in clusters that have its CRDs,
/// so we check for them first. The chart's other kinds need no such check.
const MONITORING: &str = ".monitoring.coreos.com/";

/// Runs the uninstall steps that change only Kubernetes objects, not the nodes. Returns notes for
/// the user.
pub fn remove(cluster: &Cluster, chart: &Chart, record: &Value) -> Result<Vec<String>, Error> {
    let namespace = &cluster.namespace;
    let agents = cluster.get("daemonset", "berth-agent")?;
    let mut deleted = resolve(cluster, &chart.deleted)?;
    for kind in ["clusterrolebinding", "clusterrole", "serviceaccount"] {
        deleted.push(format!("{kind}/{SPARE_ACCOUNT}"));
    }
    // Also delete leftovers of earlier attempts: the hook objects of a failed `helm uninstall`, and
    // the DaemonSet of an interrupted `--purge`.
    let hooks = ["job", "clusterrolebinding", "clusterrole", "serviceaccount"];
    let mut hooks = Vec::from(hooks.map(|kind| format!("{kind}/berth-uninstall")));
    hooks.push(format!("daemonset/{}", super::purge::DAEMON_SET));
    deleted.extend(hooks.clone());
    cluster.delete(namespace, &deleted)?;
    cluster.delete(SYSTEM, &hooks)?;

    let mut notes = Vec::new();
    let releases = delete_releases(cluster)?;
    if let Some(parent) = agents["metadata"]["annotations"][RELEASE_NAME].as_str()
        && !releases.iter().any(|release| release == parent)
    {
        notes.push(format!(
            "Berth belonged to the Helm release {parent}, which stays. Disable or remove Berth there, or its next upgrade installs Berth again."
        ));
    }
    cluster.wait(|| remove_finalizers(cluster))?;
    restore_services(cluster, record)?;
    disown_kept_objects(cluster, chart)?;
    if has_enis(cluster)? {
        notes.push(
            "WARNING: Berth's ENIs are left in your cloud account. To return them, install Berth again with the same values, run \
             `kubectl berth cloud release`, and uninstall."
                .to_owned(),
        );
    }
    Ok(notes)
}

/// Returns true if, according to the operator's last report, the cloud account still has network
/// interfaces (ENIs) that belong to Berth.
pub fn has_enis(cluster: &Cluster) -> Result<bool, Error> {
    let map = cluster.get("configmap", "berth-cluster")?;
    Ok(map["metadata"]["annotations"]["berth.io/has-enis"] == "true")
}

/// Expands the object names from [`Chart`], which can contain the placeholders `*` and `$`, into
/// real names for kubectl. Skips Prometheus Operator objects whose CRD is not installed.
pub fn resolve(cluster: &Cluster, patterns: &[String]) -> Result<Vec<String>, Error> {
    let policies = names(cluster, POLICIES)?;
    let definitions = names(cluster, "customresourcedefinitions")?;
    let is_served = |pattern: &str| {
        let kind = pattern.split('.').next().unwrap_or_default();
        let definition = format!("/{kind}s{}", MONITORING.trim_end_matches('/'));
        !pattern.contains(MONITORING)
            || definitions.iter().any(|found| found.ends_with(&definition))
    };
    let mut all = Vec::new();
    for pattern in patterns.iter().filter(|pattern| is_served(pattern)) {
        let pattern = pattern.replace('$', &cluster.namespace);
        match pattern.split_once('*') {
            Some((start, end)) => {
                let matches = |found: &&String| found.starts_with(start) && found.ends_with(end);
                all.extend(policies.iter().filter(matches).cloned());
            }
            None => all.push(pattern),
        }
    }
    Ok(all)
}

/// Lists the objects of the given kinds as `KIND.GROUP/NAME`. Namespaced kinds are listed only in
/// Berth's namespace.
pub fn names(cluster: &Cluster, kinds: &str) -> Result<Vec<String>, Error> {
    let output = cluster.run_in(&cluster.namespace, &["get", kinds, "--output=name"])?;
    let output = String::from_utf8_lossy(&output);
    Ok(output.lines().map(str::to_owned).collect())
}

/// Deletes the Secrets or ConfigMaps in which Helm stores Berth's release, so that the release name
/// can be reused. If Berth was installed as a subchart, the parent chart's release is kept. Returns
/// the names of the deleted releases.
fn delete_releases(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let words = ["secrets,configmaps", "--selector=owner=helm"];
    let mut records = cluster.list(&cluster.namespace, &words)?;
    records
        .retain(|record| decode(record).is_some_and(|release| is_berths_chart(&release["chart"])));
    let objects = records
        .iter()
        .map(|record| format!("{}/{}", text(&record["kind"]), name(record)));
    cluster.delete(&cluster.namespace, &Vec::from_iter(objects))?;
    let releases = records
        .iter()
        .map(|record| text(&record["metadata"]["labels"]["name"]).to_owned());
    Ok(releases.collect())
}

/// Decodes a Helm release from its Secret or ConfigMap. Helm serializes the release as JSON,
/// compresses it with gzip, and encodes it in base64. A Secret adds a second layer of base64.
fn decode(record: &Value) -> Option<Value> {
    let mut bytes = BASE64_STANDARD
        .decode(text(&record["data"]["release"]))
        .ok()?;
    if record["kind"] == "Secret" {
        bytes = BASE64_STANDARD.decode(bytes).ok()?;
    }
    let mut json = Vec::new();
    GzDecoder::new(&bytes[..]).read_to_end(&mut json).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Returns true if `chart` is Berth's own chart. This also checks for the agent's template, because
/// a parent chart may be named `berth` too.
fn is_berths_chart(chart: &Value) -> bool {
    chart["metadata"]["name"] == "berth"
        && items(&chart["templates"]).any(|file| file["name"] == "templates/agent.yaml")
}

/// Removes Berth's finalizer from all of Berth's custom resources. This does not release any IP
/// address. The inner result is `Ok` once no object has the finalizer.
fn remove_finalizers(cluster: &Cluster) -> Result<Result<(), String>, Error> {
    let definitions = names(cluster, "customresourcedefinitions")?;
    let kinds = definitions
        .iter()
        .filter_map(|found| Some(found.split_once('/')?.1))
        .filter(|kind| kind.ends_with(".berth.io"));
    let kinds = Vec::from_iter(kinds).join(",");
    if kinds.is_empty() {
        return Ok(Ok(()));
    }
    // Listing fails if one of the CRDs has just been deleted. Return the inner `Err`, so that the
    // caller retries.
    let objects = match cluster.list(SYSTEM, &[&kinds, "--all-namespaces"]) {
        Ok(objects) => objects,
        Err(error) => return Ok(Err(error.to_string())),
    };
    let mut by_position = BTreeMap::<usize, Vec<Value>>::new();
    for object in objects {
        let position = items(&object["metadata"]["finalizers"]).position(|own| own == FINALIZER);
        if let Some(position) = position {
            by_position.entry(position).or_default().push(object);
        }
    }
    let mut outcome = Ok(());
    for (position, objects) in by_position {
        let path = format!("/metadata/finalizers/{position}");
        let patch = json!([{"op": "test", "path": path, "value": FINALIZER}, {"op": "remove", "path": path}]);
        let patch = format!("--patch={patch}");
        let words = ["patch", "--filename=-", "--type=json", &patch];
        let output = cluster
            .kubectl
            .output(&words, as_list(&objects).to_string().as_bytes())?;
        let errors = String::from_utf8_lossy(&output.stderr);
        outcome = Err(format!(
            "{} objects keep the finalizer {FINALIZER}. {}",
            objects.len(),
            errors.lines().next().unwrap_or_default()
        ));
    }
    Ok(outcome)
}

/// Recreates the servers' Services if they were deleted together with the install manifest. The
/// servers' database refers to the Services' cluster IPs, so a later install needs the same IPs.
fn restore_services(cluster: &Cluster, record: &Value) -> Result<(), Error> {
    if cluster.get("configmap", "berth-members")?.is_null()
        || is_terminating(&cluster.get("namespace", &cluster.namespace)?)
    {
        return Ok(());
    }
    let existing = names(cluster, "services")?;
    for service in items(&record["services"]) {
        if !existing.contains(&format!("service/{}", name(service)))
            && let Err(error) = cluster.apply(service)
        {
            berth_conventions::output::note(&format!(
                "berthctl: {error}; if the servers of a later install find no leader, run `kubectl berth recover`"
            ));
        }
    }
    Ok(())
}

/// Rewrites the ownership metadata of the objects that remain, so that any tool can reinstall
/// Berth. Helm refuses objects that are not marked as its own, and a server-side apply refuses
/// fields that another tool owns.
fn disown_kept_objects(cluster: &Cluster, chart: &Chart) -> Result<(), Error> {
    let kept = resolve(cluster, &chart.kept)?;
    let suffix = format!("-members.{}", cluster.namespace);
    let release = kept
        .iter()
        .find_map(|object| object.split_once('/')?.1.strip_suffix(&suffix));
    let ownership = helm_ownership(release.unwrap_or("berth"), &cluster.namespace);
    let mut words = vec!["get", "--ignore-not-found", "--output=json"];
    words.extend(kept.iter().map(String::as_str));
    let found = cluster.run_in(&cluster.namespace, &words)?;
    let found: Value = serde_json::from_slice(&found).unwrap_or_default();
    let mut by_patch = BTreeMap::<String, Vec<String>>::new();
    for object in items(&found["items"]).filter(|object| !is_terminating(object)) {
        let is_owned = object["metadata"]["annotations"][RELEASE_NAME].is_string();
        let mut metadata = if is_owned {
            json!({})
        } else {
            ownership.clone()
        };
        // Replace the field managers with one placeholder, instead of clearing the list. With an
        // empty list, the next server-side apply would assign all existing fields to a default
        // manager. The apply could then fail with a conflict against that manager.
        metadata["managedFields"] = json!([{
            "manager": "berthctl",
            "operation": "Update",
            "apiVersion": object["apiVersion"],
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:annotations": {}}},
        }]);
        let patch = format!("--patch={}", json!({"metadata": metadata}));
        let name = format!("{}/{}", text(&object["kind"]), name(object));
        by_patch.entry(patch).or_default().push(name);
    }
    for (patch, objects) in &by_patch {
        let mut words = vec!["patch", "--type=merge", patch];
        words.extend(objects.iter().map(String::as_str));
        cluster.run_in(&cluster.namespace, &words)?;
    }
    Ok(())
}
