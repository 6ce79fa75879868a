//! Converts a node's Terway configuration (`eni-config`) to a Berth NodePool, and explains what
//! happens to each key that does not carry over. This module does no I/O.

use std::collections::BTreeSet;

use berth_conventions::terway::{pool_field, pool_flag, why_ignored};
use berth_proto::v1::EniMode;
use serde_json::{Value, json};

use super::context::texts;
use super::survey::{ENI_CONFIG, Survey, label};
use crate::report::terway::{Finding, Kind};
use berthctl_common::kubernetes::json::{items, name, text};

/// The node label that names a ConfigMap whose `eni_conf` overrides the cluster-wide Terway
/// configuration for that node.
const CONFIG_LABEL: &str = "terway-config";
const EXCLUSIVE_LABEL: &str = "k8s.aliyun.com/exclusive-mode-eni-type";
/// The address of the NodeLocal DNS cache. It needs no extra setting, because Berth's pods reach it
/// through their node by default.
const NODE_LOCAL_DNS: &str = "169.254.20.10/32";
/// The Terway keys for which the user needs no advice, in addition to those that have a
/// [`pool_flag`]. Either the import uses the key to build the node pool, or Berth determines the
/// value by itself.
const CARRIED_OVER: &str = "vswitches vswitch_selection_policy enable_eni_trunking ip_stack region_id service_cidr version cniversion name type";

#[derive(Debug, Default)]
pub struct Config {
    /// The name of the Berth pool for the node. It is "terway", plus suffixes if the node has its
    /// own configuration or uses exclusive ENIs.
    pool: String,
    pub is_exclusive: bool,
    data: Value,
    daemon: Value,
    plugins: Vec<Value>,
}

/// A NodePool object to create. Its `vSwitchOptions` still contain cloud IDs rather than Berth's
/// vSwitch names.
#[derive(Debug)]
pub struct Pool {
    pub name: String,
    pub spec: Value,
}

fn parse(data: &Value, key: &str) -> Result<Value, String> {
    let content = text(&data[key]).trim_start_matches('\u{feff}').trim();
    let content = if content.is_empty() { "{}" } else { content };
    let keys: serde_json::Map<String, Value> = serde_json::from_str(content).map_err(|error| {
        format!("{key} in Terway's ConfigMap is not a JSON object ({error}); correct it")
    })?;
    // Terway accepts keys in any letter case.
    let keys = keys
        .into_iter()
        .map(|(key, value)| (key.to_lowercase(), value));
    Ok(Value::Object(keys.collect()))
}

/// Applies a JSON merge patch (RFC 7386), as Terway does with a node's own ConfigMap. Unlike in the
/// RFC, a removed key is kept with the value null.
fn merge(base: &mut Value, patch: &Value) {
    match patch.as_object().filter(|_| base.is_object()) {
        Some(keys) => keys
            .iter()
            .for_each(|(key, value)| merge(&mut base[key], value)),
        None => *base = patch.clone(),
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.is_null() && **value != "")
}

impl Config {
    pub fn for_node(survey: &Survey, node: &Value) -> Result<Self, String> {
        let find = |wanted: &str| {
            let found = survey
                .config_maps
                .iter()
                .find(|config_map| name(config_map) == wanted);
            found.map(|config_map| &config_map["data"]).ok_or_else(|| {
                format!(
                    "the ConfigMap {wanted} does not exist; remove the node's label {CONFIG_LABEL}"
                )
            })
        };
        let data = find(ENI_CONFIG)?;
        let own = label(node, CONFIG_LABEL);
        let mut daemon = parse(data, "eni_conf")?;
        if !own.is_empty() {
            merge(&mut daemon, &parse(find(own)?, "eni_conf")?);
        }
        let mut plugins =
            Vec::from_iter(items(&parse(data, "10-terway.conflist")?["plugins"]).cloned());
        if plugins.is_empty() {
            plugins.push(parse(data, "10-terway.conf")?);
        }
        let is_exclusive = label(node, EXCLUSIVE_LABEL).eq_ignore_ascii_case("eniOnly");
        let parts = ["terway", own, if is_exclusive { "exclusive" } else { "" }];
        let pool = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("-");
        Ok(Self {
            pool,
            is_exclusive,
            data: data.clone(),
            daemon,
            plugins,
        })
    }

    pub fn vswitches(&self) -> Vec<String> {
        let ids = entries(&self.daemon["vswitches"]).flat_map(|(_, ids)| items(ids));
        ids.map(|id| text(id).trim().to_owned()).collect()
    }

    pub fn security_groups(&self) -> Vec<String> {
        let all = items(&self.daemon["security_groups"]).chain([&self.daemon["security_group"]]);
        let all = BTreeSet::from_iter(all.map(|id| text(id).trim()).filter(|id| !id.is_empty()));
        all.into_iter().map(str::to_owned).collect()
    }

    pub fn is_dual_stack(&self) -> bool {
        self.daemon["ip_stack"] == "dual"
    }

    /// Returns the node's ENI mode in two spellings: that of the NodePool object, and that of the
    /// API.
    pub fn mode(&self) -> (&'static str, EniMode) {
        match (
            self.is_exclusive,
            self.daemon["enable_eni_trunking"] == true,
        ) {
            (true, _) => ("Exclusive", EniMode::Exclusive),
            (false, true) => ("Trunk", EniMode::SharedTrunk),
            (false, false) => ("Shared", EniMode::Shared),
        }
    }

    /// Returns true if Terway uses Cilium's eBPF programs to forward the pods' packets.
    pub fn has_ebpf(&self) -> bool {
        self.plugins.iter().any(|plugin| {
            !["", "veth"].contains(&text(&plugin["eniip_virtual_type"]).to_lowercase().as_str())
                || plugin["network_policy_provider"] == "ebpf" && self.has_policies()
        })
    }

    pub fn keeps_pods(&self) -> bool {
        !self.is_exclusive && !self.has_ebpf()
    }

    fn has_policies(&self) -> bool {
        ["", "false", "0"].contains(&text(&self.data["disable_network_policy"]).trim())
    }

    pub fn pool(&self) -> Pool {
        // Tag Berth's ENIs as excluded from Terway, so that Terway leaves them alone if it ever
        // runs on the node again.
        let mut tags = json!({"terway.alibabacloud.com/excluded": "true"});
        for (key, value) in
            entries(&self.daemon["eni_tags"]).chain(entries(&self.daemon["eni_tag_filter"]))
        {
            tags[key] = value.clone();
        }
        // Terway's selection policy "random" stays "random". Every other policy becomes "most",
        // which picks the vSwitch with the most free addresses. Despite its name, Terway's
        // "ordered" does the same.
        let is_random = ["", "random"].contains(&text(&self.daemon["vswitch_selection_policy"]));
        let choice = if is_random { "random" } else { "most" };
        let mut spec = json!({"mode": self.mode().0, "vSwitchOptions": self.vswitches(), "vSwitchSelectionPolicy": choice, "eniTags": tags});
        if !self.security_groups().is_empty() {
            spec["securityGroupIDs"] = self.security_groups().into();
        }
        // Copy the settings for warm (pre-allocated) addresses, except on a node with exclusive
        // ENIs, where Terway does not use them.
        for (key, value) in entries(&self.daemon).filter(|_| !self.is_exclusive) {
            if let Some(field) = pool_field(key) {
                spec[field] = value.clone();
            }
        }
        if spec["maxIdle"].is_u64() && spec["minIdle"].as_u64() > spec["maxIdle"].as_u64() {
            spec["minIdle"] = spec["maxIdle"].clone();
        }
        Pool {
            name: self.pool.clone(),
            spec,
        }
    }

    /// Returns advice and conflicts for the Terway settings that do not carry over to Berth. A
    /// setting's value may be secret, so a message only quotes it if the user must copy it into a
    /// Helm value.
    pub fn findings(&self) -> Vec<Finding> {
        let (own, chained): (Vec<_>, Vec<_>) = self
            .plugins
            .iter()
            .partition(|plugin| ["", "terway"].contains(&text(&plugin["type"])));
        let outer = entries(&self.data)
            .filter(|(key, _)| *key != "eni_conf" && !key.starts_with("10-terway."));
        let keys = entries(&self.daemon)
            .chain(own.into_iter().flat_map(entries))
            .chain(outer);
        let settings = keys
            .filter(|(_, value)| **value != false)
            .filter_map(|(key, value)| {
                Some(format!("{key}: {}", advice(&key.to_lowercase(), value)?))
            });
        let chained = chained.into_iter().map(|plugin| {
            let kind = text(&plugin["type"]);
            format!("chained plugin {kind}: Berth does not remove what it has set up for running pods; for new pods, see the Helm value network.chained")
        });
        let mut found = Vec::from_iter(
            settings
                .chain(chained)
                .map(|message| Finding::new(Kind::Setting, "", message)),
        );
        if self.has_policies() && self.keeps_pods() {
            let why = "Terway's iptables rules for NetworkPolicies would stay on its pods, and never change again; set disable_network_policy \
                to \"true\" in eni-config, and restart Terway's pod on each node before its import";
            found.push(Finding::new(Kind::Conflict, "", why));
        }
        let conflicts = entries(&self.daemon).filter_map(|(key, value)| conflict(key, value));
        found.extend(conflicts.map(|why| Finding::new(Kind::Conflict, "", why)));
        found
    }
}

/// Returns the reason why a setting of `eni_conf` prevents the import. That is the case if the
/// setting decides which addresses pods get, and the import cannot carry its value over.
fn conflict(key: &str, value: &Value) -> Option<String> {
    let is_list_of_ids = |ids: &Value| {
        ids.as_array()
            .is_some_and(|ids| ids.iter().all(Value::is_string))
    };
    let why = match key {
        "enable_ip_prefix" if *value != false => {
            "Berth cannot adopt ENIs with prefixes; replace these nodes with new ones"
        }
        "ip_stack" if *value != "ipv4" && *value != "dual" => {
            "the import knows only ipv4 and dual; replace these nodes with new ones"
        }
        "vswitches" if !entries(value).all(|(_, ids)| is_list_of_ids(ids)) => {
            "each zone needs a list of IDs; correct it"
        }
        "security_groups" if !is_list_of_ids(value) => "this must be a list of IDs; correct it",
        "enable_eni_trunking" if !value.is_boolean() => "this must be true or false; correct it",
        _ => return None,
    };
    Some(format!("{key}: {why}"))
}

/// Returns the advice for a Terway setting, or `None` if Berth already behaves the same way.
fn advice(key: &str, value: &Value) -> Option<String> {
    match key {
        "resource_group_id" => Some(format!(
            "set the Helm value cloud.resourceGroupID={}",
            text(value).trim()
        )),
        "host_stack_cidrs" => {
            let mut cidrs = texts(value);
            cidrs.retain(|cidr| cidr != NODE_LOCAL_DNS);
            (!cidrs.is_empty()).then(|| {
                format!(
                    "add {} to the Helm value network.plugin.node_cidrs",
                    cidrs.join(", ")
                )
            })
        }
        _ => remark(key).map(str::to_owned),
    }
}

fn remark(key: &str) -> Option<&'static str> {
    if pool_flag(key).is_some() || CARRIED_OVER.split(' ').any(|known| known == key) {
        return None;
    }
    Some(match key {
        "extra_routes" | "mtu" => {
            "to apply it, copy eni-config into Berth's namespace, and set the Helm value agent.eniConfig"
        }
        "eniip_virtual_type" => {
            "new pods get veths; for eBPF set the Helm value network.dataPath=v2, and for ipvlan the pool's acceleration"
        }
        _ => why_ignored(key).unwrap_or("Berth does not know this key"),
    })
}
