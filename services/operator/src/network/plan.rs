//! Computes the contents of the ConfigMap `berth-node`, which configures the nodes. The code calls
//! it the record, because it also stores the settings that were chosen earlier. The inputs are the
//! Helm values and those earlier settings. This module does no I/O.

use std::collections::BTreeMap;
use std::fmt;

use berth_address::parse;
use berth_conventions::beside::{Beside, Serve};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::first_install::{Decision, Subnet};
use super::{PolicyMode, SubnetValues, beside};

/// The `data` field of a ConfigMap.
pub type Data = BTreeMap<String, String>;
type Object = Map<String, Value>;

const CHOICE: &str = "choice";
const SERVICE_CIDRS: &str = "serviceCidrs";
/// The `berth-node` key for the NetworkPolicy mode. It is absent until a mode is chosen, and the
/// agents then default to off.
const POLICY: &str = "BERTH_AGENT_NETWORK_POLICY";
/// The key of the setting that controls whether Berth tells the scheduler how many addresses each
/// node can hold. It appears in two ConfigMaps:
/// - In `berth-node`, it is "true" or "false". It is absent until a choice has been made.
/// - In the chart's ConfigMap, it exists only if a cloud is configured. It is empty if the Helm
///   values make no choice.
///
/// The setting is not part of `network.json`, because an older operator would reject an unknown
/// field there.
const SCHEDULING: &str = "scheduling";
/// The `berth-node` key for the data path. In a cluster installed by an older release, it is absent
/// until the user chooses, and the agents then default to v1.
const DATA_PATH: &str = "BERTH_AGENT_DATA_PATH";
/// The `berth-node` key for whether the agents record network flows, either "true" or "false". In a
/// cluster installed by an older release, it is absent until the user chooses, and the agents then
/// default to false.
const FLOWS: &str = "BERTH_AGENT_FLOWS";
/// The `berth-node` key that tells the agents that Berth only assigns addresses. It is set if the
/// main CNI plugin is not berth-cni.
const IPAM_ONLY: &str = "BERTH_AGENT_IPAM_ONLY";
/// The `berth-node` key for the VXLAN port. It is present only if the operator chose the port
/// automatically, which it does when Berth is installed without subnets. The agents default
/// to 4789.
const VXLAN_PORT: &str = "BERTH_AGENT_VXLAN_PORT";
/// The ConfigMap key for the automatically chosen subnets, stored as a JSON list. Two ConfigMaps
/// have this key. `berth-decision` holds the operator's original choice. `berth-node` holds the
/// same subnets as adjusted by the Helm value `defaultSubnet`, so that the next install can reuse
/// them.
const SUBNETS: &str = "subnets.json";
/// A key in the ConfigMap `berth-node`. It holds the arguments for Helm's `--set` that describe the
/// automatically chosen subnets, one on each line. The key is absent if the operator chose no
/// subnet, or if the Helm values no longer ask for a chosen subnet.
const SUBNET_VALUES: &str = "chosenSubnetValues";
/// A key in the ConfigMap `berth-node`. It is present if the operator chose the list
/// `network.beside.optInNamespaces` automatically, and absent if the Helm values set that list.
const OPT_IN_IS_CHOSEN: &str = "optInIsChosen";
const OUR_PLUGIN: &str = "berth-cni";
/// The plugin type that stands for `network.mode=secondary`, in which another project provides the
/// main CNI plugin.
const NO_PLUGIN: &str = "none";

/// The cluster's network mode: the overlay setting and the main CNI plugin. The chart's
/// `_network.tpl` builds the same structure from `network.mode` and `network.plugin`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkChoice {
    overlay: Overlay,
    /// The main plugin's CNI configuration, without the keys that [`Values`] adds.
    plugin: Object,
    /// True if the Helm values set options for the plugin without naming its type. Such options are
    /// meant for the bridge plugin. So if the cluster already uses another plugin, it keeps its
    /// recorded choice.
    #[serde(default, skip_serializing)]
    only_if_bridge: bool,
}

/// The value of the agent's `--overlay` flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Overlay {
    Off,
    Vxlan,
    Direct,
}

/// The network settings from the Helm values, mostly parsed from `network.json` in the chart's
/// ConfigMap.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Values {
    name: String,
    choice: Option<NetworkChoice>,
    ipam: Object,
    chained: Option<Vec<Value>>,
    masquerade: Option<bool>,
    mtu: Option<u32>,
    vxlan_port: Option<u16>,
    policy: Option<PolicyMode>,
    #[serde(skip)]
    scheduling: Option<String>,
    /// The data path from the Helm values. It has its own key in the chart's ConfigMap, because an
    /// older operator would reject an unknown field in `network.json`.
    #[serde(skip)]
    data_path: Option<String>,
    #[serde(skip)]
    flows: Option<String>,
    #[serde(skip)]
    beside: Option<Beside>,
    #[serde(skip)]
    pub subnets: SubnetValues,
    /// The CIDRs of all pod subnets: those in the Helm values, and those that the operator chose.
    #[serde(skip)]
    pod_cidrs: Vec<String>,
    /// The subnets that the operator chose automatically, or `None` if it has not chosen any.
    #[serde(skip)]
    chosen: Option<Vec<Subnet>>,
    #[serde(skip)]
    given_cidrs: Vec<String>,
    /// The setting for running beside another pod network (`beside.json`), as the operator chose it
    /// automatically. It supplies the keys that the Helm values omit.
    #[serde(skip)]
    chosen_beside: Option<String>,
    #[serde(skip)]
    is_opt_in_chosen: bool,
}

/// Returns the automatically chosen subnets that are stored in `record`, if there are any.
pub fn recorded_subnets(record: &Data) -> Option<Vec<Subnet>> {
    read_key(record, SUBNETS).ok()
}

/// Returns the arguments of Helm's `--set` that describe the chosen subnets, or `None` if `record`
/// has none.
pub fn recorded_subnet_values(record: &Data) -> Option<Vec<String>> {
    let lines = record.get(SUBNET_VALUES)?.lines();
    Some(lines.map(str::to_owned).collect())
}

pub fn recorded_port(record: &Data) -> Option<u16> {
    record.get(VXLAN_PORT)?.parse().ok()
}

/// Converts the automatically chosen settings into entries for the ConfigMap `berth-node`.
pub fn entries(decision: &Decision) -> Data {
    let mut entries = Data::from([(SUBNETS.to_owned(), json!(decision.subnets).to_string())]);
    if let Some(network) = &decision.network {
        let setting = network.beside.as_ref().map(beside::to_json);
        entries.insert(beside::KEY.to_owned(), json!(setting).to_string());
        entries.insert(VXLAN_PORT.to_owned(), network.vxlan_port.to_string());
    }
    entries
}

/// Returns the Service CIDRs that were last discovered and stored in `record`.
pub fn recorded_service_cidrs(record: &Data) -> Vec<String> {
    let cidrs = record.get(SERVICE_CIDRS).map_or("", String::as_str);
    cidrs.split_terminator(',').map(str::to_owned).collect()
}

/// Returns the NetworkPolicy mode stored in `record`, or `None` if no mode has been chosen.
pub fn recorded_policy(record: &Data) -> Option<PolicyMode> {
    record.get(POLICY)?.clone().try_into().ok()
}

/// Returns whether Berth should tell the scheduler how many addresses each node can hold, according
/// to `record`. Returns `None` if `record` has no such setting.
pub fn recorded_scheduling(record: &Data) -> Option<bool> {
    record.get(SCHEDULING)?.parse().ok()
}

pub fn read_key<T: DeserializeOwned>(data: &Data, key: &str) -> Result<T, String> {
    let text = data.get(key).ok_or_else(|| format!("{key} is missing"))?;
    serde_json::from_str(text).map_err(|error| format!("{key}: {error}"))
}

/// Adds each key of `defaults` that is missing from the JSON object `plugin[name]`.
fn add_defaults(plugin: &mut Object, name: &str, defaults: &Object) {
    let mut all = defaults.clone();
    let own = plugin.get(name).and_then(Value::as_object);
    all.extend(own.cloned().unwrap_or_default());
    plugin.insert(name.to_owned(), all.into());
}

fn overlaps(left: &str, right: &str) -> bool {
    match (parse::network(left), parse::network(right)) {
        (Ok(left), Ok(right)) => left.contains(&right) || right.contains(&left),
        _ => false,
    }
}

// === impl Choice ===

impl NetworkChoice {
    /// Parses the network mode stored in the ConfigMap `berth-node`. Returns `None` if it has none.
    pub fn recorded(record: &Data) -> serde_json::Result<Option<Self>> {
        let text = record.get(CHOICE);
        text.map(|text| serde_json::from_str(text)).transpose()
    }

    /// Returns true if the Service CIDRs should be added to the plugin's `node_cidrs`. That is the
    /// case for berth-cni, unless the Helm values explicitly set the list to be empty.
    pub fn needs_service_cidrs(&self) -> bool {
        let is_emptied = self.plugin.contains_key("node_cidrs") && self.node_cidrs().is_empty();
        self.plugin_type() == OUR_PLUGIN && !is_emptied
    }

    /// Returns the `node_cidrs` that the Helm values list for the plugin.
    pub fn node_cidrs(&self) -> &[Value] {
        let listed = self.plugin.get("node_cidrs").and_then(Value::as_array);
        listed.map_or(&[], Vec::as_slice)
    }

    /// Returns true if Berth serves only secondary networks, and another project provides the main
    /// CNI plugin.
    pub fn is_secondary_only(&self) -> bool {
        self.plugin_type() == NO_PLUGIN
    }

    /// Returns true if the main plugin may attach pods directly to the nodes' own network link,
    /// without Berth announcing the pods' subnet on that link.
    pub fn shares_link(&self) -> bool {
        self.plugin_type() != OUR_PLUGIN
            || self.overlay == Overlay::Off && self.text("uplink").is_some()
    }

    /// Returns the default for a new cluster: berth-cni with a VXLAN overlay.
    fn overlay() -> Self {
        let plugin = json!({"type": OUR_PLUGIN, "mode": "overlay", "ipMasq": true, "capabilities": {"portMappings": true}});
        Self::new(Overlay::Vxlan, &plugin)
    }

    /// Returns the bridge network. It was the default in older releases, which did not record their
    /// network mode.
    fn bridge() -> Self {
        let plugin = json!({"type": "bridge", "bridge": "berth0", "isGateway": true, "forceAddress": true, "ipMasq": false});
        Self::new(Overlay::Off, &plugin)
    }

    fn new(overlay: Overlay, plugin: &Value) -> Self {
        Self {
            overlay,
            plugin: plugin.as_object().cloned().unwrap_or_default(),
            only_if_bridge: false,
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.plugin.get(key)?.as_str()
    }

    fn plugin_type(&self) -> &str {
        self.text("type").unwrap_or_default()
    }
}

impl fmt::Display for NetworkChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.overlay {
            Overlay::Off if self.is_secondary_only() => f.write_str("secondary networks only"),
            Overlay::Off => write!(f, "the plugin {} without an overlay", self.plugin_type()),
            Overlay::Vxlan => f.write_str("the overlay"),
            Overlay::Direct => f.write_str("the overlay with direct routes"),
        }
    }
}

// === impl Values ===

impl Values {
    /// Parses the values from the data of the chart's ConfigMap.
    pub fn read(data: &Data) -> Result<Self, String> {
        let subnets = SubnetValues::read(data)?;
        let setting: Value = read_key(data, beside::KEY).unwrap_or_default();
        Ok(Self {
            pod_cidrs: subnets.listed_cidrs(),
            subnets,
            scheduling: data.get(SCHEDULING).cloned(),
            data_path: data.get("dataPath").cloned(),
            flows: data.get("flows").cloned(),
            given_cidrs: Beside::parse(&setting).unwrap_or_default().cidrs,
            ..read_key(data, "network.json")?
        })
    }

    /// Returns the Helm value `network.beside.cidrs` as the user set it, without any automatically
    /// chosen ranges.
    pub fn given_cidrs(&self) -> &[String] {
        &self.given_cidrs
    }

    /// Adds the settings that the operator chose automatically: the subnets, and the setting for
    /// running beside another network.
    pub fn apply_decision(&mut self, decision: &Data) {
        let chosen = recorded_subnets(decision).unwrap_or_default();
        let mut chosen = self.subnets.default_subnet.adjust(chosen);
        chosen.retain(|subnet| !self.subnets.lists(&subnet.name));
        self.chosen_beside = decision.get(beside::KEY).cloned();
        let cidrs = chosen
            .iter()
            .flat_map(|subnet| [&subnet.cidr, &subnet.ipv6_cidr]);
        self.pod_cidrs.extend(cidrs.flatten().cloned());
        self.chosen = Some(chosen);
    }

    /// Returns true if the subnets must be chosen automatically and that has not happened yet, so
    /// the nodes must wait.
    pub fn is_undecided(&self) -> bool {
        self.subnets.is_automatic && self.chosen.is_none()
    }

    /// Returns the ConfigMap entry in `record` that lists an earlier install's subnets, so that the
    /// caller can preserve it. Returns `None` once this install has chosen its own subnets, because
    /// the entry is then no longer needed.
    pub fn keep_earlier_subnets(&self, record: &Data) -> Option<(String, String)> {
        let subnets = record.get(SUBNETS).filter(|_| self.is_undecided())?;
        Some((SUBNETS.to_owned(), subnets.clone()))
    }

    /// Returns the `berth-node` entry for the VXLAN port, or `None` if `record` has none. The entry
    /// is first created when Berth is installed without subnets, and it stays if the user later
    /// adds subnets. The Helm value `network.vxlanPort`, if set, overrides the recorded port.
    pub fn choose_port(&self, record: &Data) -> Option<(String, String)> {
        let recorded = recorded_port(record)?;
        Some((
            VXLAN_PORT.to_owned(),
            self.vxlan_port.unwrap_or(recorded).to_string(),
        ))
    }

    /// Returns true if the Helm values select a network mode or plugin.
    pub fn has_choice(&self) -> bool {
        self.choice.is_some()
    }

    /// Chooses the network mode. The Helm values take precedence over the `recorded` mode. If
    /// neither gives a mode, a new cluster gets the overlay. A cluster that has already run Berth
    /// keeps the bridge, which was the default in older releases.
    pub fn choose(&self, recorded: Option<NetworkChoice>, has_run: bool) -> NetworkChoice {
        match (self.choice.clone(), recorded) {
            (Some(own), Some(kept)) if own.only_if_bridge && kept.plugin_type() != "bridge" => kept,
            (Some(choice), _) | (None, Some(choice)) => choice,
            (None, None) if has_run && !self.subnets.is_automatic => NetworkChoice::bridge(),
            (None, None) => NetworkChoice::overlay(),
        }
    }

    /// Chooses the NetworkPolicy mode. The Helm values take precedence over the recorded mode.
    ///
    /// Only a new cluster enforces policies by default. An existing cluster may have policies that
    /// have never taken effect, and enforcing them could suddenly block traffic.
    pub fn choose_policy(&self, record: &Data, has_run: bool) -> Option<PolicyMode> {
        let default = (!has_run).then_some(PolicyMode::Enforce);
        self.policy.or(recorded_policy(record)).or(default)
    }

    /// Returns the `berth-node` entry for the scheduler integration. The Helm values take
    /// precedence over the recorded setting. The integration modifies every new pod, so it is on by
    /// default only in a new cluster.
    pub fn choose_scheduling(&self, record: &Data, has_run: bool) -> Option<(String, String)> {
        let chosen: Option<bool> = self.scheduling.as_ref()?.parse().ok();
        let is_on = chosen
            .or(recorded_scheduling(record))
            .or((!has_run).then_some(true))?;
        Some((SCHEDULING.to_owned(), is_on.to_string()))
    }

    /// Returns the `berth-node` entry for the data path. The Helm values take precedence over the
    /// recorded setting. Only a new cluster defaults to `auto`, so an upgrade never switches the
    /// data path by itself.
    pub fn choose_data_path(&self, record: &Data, has_run: bool) -> Option<(String, String)> {
        let chosen = self.data_path.as_ref().or(record.get(DATA_PATH));
        let path = chosen
            .map(String::as_str)
            .or((!has_run).then_some("auto"))?;
        Some((DATA_PATH.to_owned(), path.to_owned()))
    }

    /// Returns the `berth-node` entry for recording network flows. The Helm values take precedence
    /// over the recorded setting. It is on by default only in a new cluster whose main plugin is
    /// berth-cni.
    pub fn choose_flows(
        &self,
        record: &Data,
        has_run: bool,
        choice: &NetworkChoice,
    ) -> Option<(String, String)> {
        let default = (!has_run && choice.plugin_type() == OUR_PLUGIN).then_some("true");
        let chosen = self
            .flows
            .as_ref()
            .or(record.get(FLOWS))
            .map(String::as_str);
        Some((FLOWS.to_owned(), chosen.or(default)?.to_owned()))
    }

    /// Chooses the setting for running beside another pod network.
    ///
    /// The Helm values take precedence. If they omit the setting, the recorded one is kept.
    /// Otherwise an upgrade without that value would make Berth take over the other network's pods.
    ///
    /// The Helm chart validates the setting too. The checks are repeated here because
    /// `helm template` cannot see the recorded settings.
    pub fn choose_beside(
        &mut self,
        source: &Data,
        record: &Data,
        choice: &NetworkChoice,
    ) -> Result<(), String> {
        let recorded = record.get(beside::KEY);
        let given = source.get(beside::KEY);
        let names_opt_in = read_key(source, beside::KEY)
            .and_then(|setting| Beside::parse(&setting))
            .is_ok_and(|setting| !setting.opt_in_namespaces.is_empty());
        // Decide whether the operator is allowed to choose `optInNamespaces` automatically. It is
        // allowed if the Helm values ask for an automatic subnet, or if the operator also chose the
        // current list. In any other case, the user might have emptied the list on purpose.
        let may_choose = self.subnets.is_automatic || record.contains_key(OPT_IN_IS_CHOSEN);
        self.is_opt_in_chosen = self.chosen.is_some() && may_choose && !names_opt_in;
        self.beside = match given {
            Some(given) if self.subnets.is_automatic || self.chosen.is_some() => {
                beside::complete(given, self.chosen_beside.as_ref().or(recorded), may_choose)?
            }
            given => beside::read(given.or(recorded))?,
        };
        // Keep the list that the operator chose last, because it may have been narrowed.
        if self.is_opt_in_chosen
            && record.contains_key(OPT_IN_IS_CHOSEN)
            && let Some(setting) = &mut self.beside
            && let Ok(Some(last)) = beside::read(recorded)
        {
            setting.opt_in_namespaces = last.opt_in_namespaces;
        }
        let has_chained = self.chained.as_ref().is_some_and(|all| !all.is_empty());
        match &self.beside {
            Some(_) if choice.overlay == Overlay::Off => Err(format!(
                "it does not work with {choice}; set network.mode to overlay or direct, \
                 or end it with network.beside.cidrs=none,network.beside.serve=all"
            )),
            Some(setting) if has_chained && setting.serve != Serve::All => Err(
                "network.chained would also run for the other network's pods; remove it, or set network.beside.serve=all".into(),
            ),
            _ => Ok(()),
        }
    }

    /// Returns the setting for running beside another network, if it lets every namespace ask for
    /// Berth and the operator has chosen that.
    pub fn open_beside(&mut self) -> Option<&mut Beside> {
        let setting = self.beside.as_mut().filter(|_| self.is_opt_in_chosen)?;
        (setting.serve == Serve::Chosen && setting.opt_in_namespaces == ["*"]).then_some(setting)
    }

    /// Returns a warning if a Helm value has no effect with the chosen network mode. `helm upgrade`
    /// rejects such values, but `helm template` cannot detect them.
    pub fn unused_value_warning(&self, choice: &NetworkChoice) -> Option<String> {
        let value = if self.choice.as_ref().is_some_and(|own| own != choice) {
            "network.plugin"
        } else if self.vxlan_port.is_some() && choice.overlay == Overlay::Off {
            "network.vxlanPort"
        } else {
            return None;
        };
        Some(format!(
            "the Helm value {value} is ignored, because this cluster keeps its current network ({choice}); \
             remove the value, or set network.mode"
        ))
    }

    /// Builds the network entries of the ConfigMap `berth-node`. The upper-case keys become
    /// environment variables of the agents.
    pub fn record(
        &self,
        choice: &NetworkChoice,
        policy: Option<PolicyMode>,
        service_cidrs: &[String],
    ) -> Data {
        let is_ours = choice.plugin_type() == OUR_PLUGIN;
        let is_secondary = choice.is_secondary_only();
        let is_routed = is_ours && choice.overlay == Overlay::Off;
        let uplink = choice.text("uplink").filter(|_| is_ours);
        let conflist = format!("{:#}\n", self.conflist(choice, service_cidrs));
        let overlay = json!(choice.overlay).as_str().map(str::to_owned);
        let pod_cidrs = is_routed.then(|| self.pod_cidrs.join(","));
        let setting = self.beside.as_ref();
        let chosen = self.chosen.as_ref().filter(|_| self.subnets.wants_chosen());
        let keys = [
            (
                beside::KEY,
                setting.map(|config| beside::to_json(config).to_string()),
            ),
            (
                "BERTH_AGENT_BESIDE_CIDRS",
                setting.map(|config| config.cidrs.join(",")),
            ),
            (
                OPT_IN_IS_CHOSEN,
                self.is_opt_in_chosen.then(|| "true".to_owned()),
            ),
            (CHOICE, Some(json!(choice).to_string())),
            (SERVICE_CIDRS, Some(service_cidrs.join(","))),
            (
                "conflist",
                (!is_secondary && !self.is_undecided()).then_some(conflist),
            ),
            (SUBNETS, chosen.map(|all| json!(all).to_string())),
            (
                SUBNET_VALUES,
                chosen.map(|all| self.subnets.helm_values(all).join("\n")),
            ),
            (
                "BERTH_AGENT_SECONDARY_ONLY",
                is_secondary.then(|| "true".to_owned()),
            ),
            (IPAM_ONLY, (!is_ours).then(|| "true".to_owned())),
            ("BERTH_AGENT_OVERLAY", overlay),
            (POLICY, policy.map(|policy| policy.as_str().to_owned())),
            ("BERTH_AGENT_POD_CIDRS", pod_cidrs),
            ("BERTH_AGENT_UPLINK", uplink.map(str::to_owned)),
        ];
        let set = |(key, value): (&str, Option<String>)| {
            Some((key.to_owned(), value.filter(|value| !value.is_empty())?))
        };
        keys.into_iter().filter_map(set).collect()
    }

    fn conflist(&self, choice: &NetworkChoice, service_cidrs: &[String]) -> Value {
        let chained = self.chained.as_deref().unwrap_or_default();
        let mut main = choice.plugin.clone();
        // Drop null entries, because null in Helm values removes a default.
        main.retain(|_, value| !value.is_null());
        main.extend(self.masquerade.map(|on| ("ipMasq".to_owned(), on.into())));
        main.extend(self.mtu.map(|mtu| ("mtu".to_owned(), mtu.into())));
        // Skip discovered Service CIDRs that overlap a pod subnet. berth-cni refuses to set up a
        // pod whose subnet overlaps `node_cidrs`. The user did not ask for these entries, so they
        // must not keep pods from starting.
        let is_apart = |cidr: &&String| !self.pod_cidrs.iter().any(|pods| overlaps(pods, cidr));
        let named = choice.node_cidrs();
        let found = service_cidrs
            .iter()
            .filter(is_apart)
            .map(|cidr| json!(cidr));
        let mut node_cidrs = named.to_vec();
        node_cidrs.extend(found.filter(|cidr| !named.contains(cidr)));
        if choice.needs_service_cidrs() && !node_cidrs.is_empty() {
            main.insert("node_cidrs".to_owned(), json!(node_cidrs));
        }
        let annotations = ("io.kubernetes.cri.pod-annotations".to_owned(), true.into());
        add_defaults(&mut main, "capabilities", &Map::from_iter([annotations]));
        let mut ipam = self.ipam.clone();
        // A vSwitch can gain an IP family at any time, so configure default routes for both IPv4
        // and IPv6. Do this only for berth-cni, which skips a route if the pod has no address in
        // the route's family. Other plugins do not skip such a route.
        if self.subnets.has_default_routes && choice.plugin_type() == OUR_PLUGIN {
            ipam.insert(
                "routes".to_owned(),
                json!([{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]),
            );
        }
        add_defaults(&mut main, "ipam", &ipam);
        if let Some(setting) = &self.beside {
            beside::configure(&mut main, setting);
        }
        let maps_ports = |plugin: &Value| plugin["capabilities"]["portMappings"] == true;
        if chained.iter().any(maps_ports)
            && let Some(Value::Object(capabilities)) = main.get_mut("capabilities")
        {
            capabilities.remove("portMappings");
        }
        let plugins = [&[Value::from(main)], chained].concat();
        json!({"cniVersion": "1.0.0", "name": self.name, "plugins": plugins})
    }
}

#[cfg(test)]
mod tests;
