//! Merges and compares CNI configuration lists that other programs also touch. For example, a
//! service mesh appends its plugin, and Multus wraps the list. This module does no I/O.

use std::path::Path;

use berth_conventions::beside::{Beside, Serve};
use serde_json::Value;

/// The name of Berth's CNI plugin, both as a file and as the `type` in a configuration.
pub const PLUGIN: &str = "berth-cni";

/// The CNI reference plugins that users commonly chain after Berth's plugin.
///
/// Berth keeps a copy of the configuration that it installed, to tell its own entries from those
/// that other programs add. Older releases kept no such copy. If it is missing, Berth assumes that
/// it installed these plugins itself.
const USUALLY_CHAINED: [&str; 6] = ["bandwidth", "firewall", "portmap", "sbr", "tuning", "vrf"];
/// The names of the default networks that container runtimes ship with.
const RUNTIME_NETWORKS: [&str; 3] = ["containerd-net", "crio", "podman"];

/// Returns the plugins of a CNI configuration list. The first one is the main plugin.
pub fn plugins(conflist: &Value) -> &[Value] {
    conflist["plugins"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the main plugin of a CNI configuration list. A single-plugin configuration is returned
/// as it is.
pub fn main_plugin(configuration: &Value) -> &Value {
    plugins(configuration).first().unwrap_or(configuration)
}

/// Returns the new contents for the installed file: `ours`, followed by the plugins that other
/// programs have added. Returns `None` if no change is needed.
///
/// `previous` is the configuration that Berth installed last. An installed plugin that is missing
/// from `ours` is removed if it was in `previous`. Otherwise another program added it, and it is
/// kept.
pub fn merge_with_installed(
    installed: &Value,
    previous: Option<&Value>,
    ours: &Value,
) -> Option<Value> {
    let has = |conflist, plugin: &Value| {
        let mut all = plugins(conflist).iter();
        all.any(|other| other["type"] == plugin["type"])
    };
    let was_ours = |plugin: &Value| match previous {
        Some(previous) => has(previous, plugin),
        None => USUALLY_CHAINED.iter().any(|name| plugin["type"] == *name),
    };
    let all = plugins(installed).iter().enumerate();
    let (added, own): (Vec<_>, Vec<_>) =
        all.partition(|(at, plugin)| *at > 0 && !has(ours, plugin) && !was_ours(plugin));
    let mut own_part = installed.clone();
    if let Some(list) = own_part.get_mut("plugins") {
        *list = own.into_iter().map(|(_, plugin)| plugin.clone()).collect();
    }
    if own_part == *ours {
        return None;
    }
    let mut updated = ours.clone();
    if let Some(Value::Array(list)) = updated.get_mut("plugins") {
        list.extend(added.into_iter().map(|(_, plugin)| plugin.clone()));
    }
    Some(updated)
}

/// Returns true if replacing the `installed` configuration with `ours` would make Berth serve pods
/// that now use the other pod network.
pub fn serves_more_pods(installed: &Value, ours: &Value) -> bool {
    let [old, new] = [installed, ours].map(|conflist| {
        Beside::parse(&conflist["plugins"][0]["beside"]).map_or(Serve::All, |beside| beside.serve)
    });
    old != new && (old == Serve::None || new == Serve::All)
}

/// Updates only the `beside` key of the installed configuration, which controls how Berth shares
/// the node with another pod network. The new value comes from `ours`.
///
/// Returns `None` if that would change nothing. Also returns `None` if the agent must check the
/// change first, for example because Berth would serve more pods.
pub fn with_beside(mut installed: Value, ours: &Value) -> Option<Value> {
    let wanted = &ours["plugins"][0];
    let beside = wanted
        .get("beside")
        .filter(|_| !serves_more_pods(&installed, ours))?;
    let main = installed.pointer_mut("/plugins/0")?;
    if main["type"] != wanted["type"] || main["beside"] == *beside {
        return None;
    }
    main.as_object_mut()?
        .insert("beside".into(), beside.clone());
    Some(installed)
}

/// Returns true if the CNI configuration provides a cluster-wide pod network. Loopback and the
/// container runtimes' default networks do not count, because their pods cannot reach other nodes.
pub fn is_cluster_network(other: &Value) -> bool {
    main_plugin(other)["type"]
        .as_str()
        .is_some_and(|plugin| plugin != "loopback")
        && !RUNTIME_NETWORKS.iter().any(|name| other["name"] == *name)
}

/// Returns true if pods that use the CNI configuration `other` end up in Berth's network. That is
/// the case if `other` contains a copy of Berth's main plugin, or is a Multus configuration that
/// names Berth's network or file.
pub fn delegates_to(other: &Value, ours: &Value, our_file: &Path) -> bool {
    let main = &ours["plugins"][0];
    let is_copy = main["type"].is_string()
        && ["/type", "/mode", "/ipam/type", "/ipam/endpoints"]
            .iter()
            .all(|key| other.pointer(key) == main.pointer(key));
    let is_named = other["clusterNetwork"].as_str().is_some_and(|network| {
        ours["name"] == network || Path::new(network).file_name() == our_file.file_name()
    });
    // Check only the first entry of each nested list, because that one creates the pod's eth0.
    let mut inner = ["plugins", "delegates"]
        .iter()
        .filter_map(|list| other[list].get(0));
    is_copy || is_named || inner.any(|inner| delegates_to(inner, ours, our_file))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{delegates_to, merge_with_installed};

    fn conflist(types: &[&str]) -> Value {
        let plugins: Value = types.iter().map(|name| json!({"type": name})).collect();
        json!({"name": "pods", "plugins": plugins})
    }

    /// Promise: a plugin that somebody added stays, wherever it stands and also when our part changes; what we drop goes.
    #[test]
    fn added_plugins_stay() {
        let before = conflist(&["bridge", "portmap", "own"]);
        let installed = conflist(&["bridge", "portmap", "istio-cni", "own", "bandwidth"]);
        assert_eq!(
            merge_with_installed(&installed, Some(&before), &before),
            None
        );
        let ours = conflist(&["berth-cni"]);
        let kept = conflist(&["berth-cni", "istio-cni", "bandwidth"]);
        assert_eq!(
            merge_with_installed(&installed, Some(&before), &ours),
            Some(kept)
        );
        let released = conflist(&["bridge", "portmap", "linkerd-cni"]);
        let kept = conflist(&["berth-cni", "linkerd-cni"]);
        assert_eq!(merge_with_installed(&released, None, &ours), Some(kept));
    }

    /// Promise: a file that is damaged, or has another main plugin, is put right.
    #[test]
    fn our_part_is_restored() {
        let ours = conflist(&["berth-cni"]);
        for installed in [Value::Null, json!([]), conflist(&["flannel"])] {
            assert_eq!(
                merge_with_installed(&installed, Some(&ours), &ours),
                Some(ours.clone())
            );
        }
    }

    /// Promise: Multus and a mesh's copy lead to our network; they do not if they wrap another one (negative control).
    #[test]
    fn wrappers_are_looked_into() {
        let ours = conflist(&["berth-cni"]);
        let leads = |other: Value| delegates_to(&other, &ours, "/conf/10-berth.conflist".as_ref());
        let shim = |network: &str| json!({"type": "multus-shim", "clusterNetwork": network});
        let multus = |inner: Value| json!({"type": "multus", "delegates": [inner]});
        assert!(leads(multus(ours.clone())));
        assert!(leads(shim("/host/etc/cni/net.d/10-berth.conflist")));
        assert!(leads(json!({"plugins": [shim("pods")]})));
        assert!(leads(conflist(&["berth-cni", "istio-cni"])));
        assert!(!leads(multus(conflist(&["flannel"]))));
        assert!(!leads(shim("/host/etc/cni/net.d/10-flannel.conflist")));
        assert!(!leads(conflist(&["calico", "istio-cni"])));
        assert!(!leads(Value::Null));
    }
}
