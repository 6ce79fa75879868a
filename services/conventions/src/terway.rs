//! Maps the keys of Terway's `eni-config` to Berth's settings. Both the agent and
//! `berthctl import terway` use these tables.

/// The Terway keys that correspond to a setting of a Berth node pool. Each entry has the Terway
/// key, the equivalent flag of `berthctl pool set`, and the NodePool field that accepts the value
/// unchanged, if there is one.
const POOL_KEYS: &[(&str, &str, Option<&str>)] = &[
    ("max_pool_size", "--max-idle", Some("maxIdle")),
    ("min_pool_size", "--min-idle", Some("minIdle")),
    ("ip_warm_up_size", "--warm-up", Some("warmUp")),
    (
        "idle_ip_reclaim_after",
        "--reclaim-after",
        Some("reclaimAfter"),
    ),
    (
        "idle_ip_reclaim_interval",
        "--reclaim-every",
        Some("reclaimEvery"),
    ),
    (
        "idle_ip_reclaim_batch_size",
        "--reclaim-batch",
        Some("reclaimBatch"),
    ),
    ("security_group", "--security-group", None),
    ("security_groups", "--security-group", None),
    ("eni_tags", "--eni-tag", None),
    ("eni_tag_filter", "--eni-tag", None),
];

/// The Terway keys that have no equivalent in Berth. Each entry has a space-separated list of keys,
/// and the explanation to show to the user.
const IGNORED: &[(&str, &str)] = &[
    (
        "access_key access_secret credential_path",
        "only the Berth servers call the cloud API; give them the credentials in ALIBABA_CLOUD_* variables (Helm value cloud.credentialsSecret)",
    ),
    ("version prefix", "this key has no effect in Terway either"),
    (
        "cniversion name type capabilities plugins",
        "Berth installs its own CNI configuration; add chained plugins with the Helm value network.chained",
    ),
    (
        "min_eni max_eni eni_cap_ratio eni_cap_shift",
        "the instance type and the pool's idle limits decide the number of ENIs",
    ),
    (
        "eni_selection_policy",
        "Berth always takes a pod's address from the fullest ENI that has a free one",
    ),
    (
        "idle_ip_reclaim_jitter_factor backoff_override rate_limit",
        "Berth limits its own cloud API calls, and slows down when it is throttled",
    ),
    (
        "ip_pool_sync_period",
        "Berth always synchronizes with the cloud once a minute",
    ),
    ("ipam_type", "the Berth servers always assign the addresses"),
    (
        "custom_stateful_workload_kinds",
        "in Berth, pods of any workload kind can have static addresses",
    ),
    (
        "eni_tag_block_list",
        "Berth never changes an ENI that it did not create or import",
    ),
    (
        "kube_client_qps kube_client_burst enable_patch_pod_ips",
        "berth-agent does not call the Kubernetes API",
    ),
    (
        "disable_device_plugin",
        "Berth has no device plugin; set the kubelet's maxPods to the limit that `berthctl capacity` reports",
    ),
    (
        "resource_group_id",
        "only the Berth servers create ENIs; set the Helm value cloud.resourceGroupID",
    ),
    ("enable_erdma", "Berth does not give pods eRDMA interfaces"),
    (
        "enable_ip_prefix ipv4_prefix_count ipv6_prefix_count",
        "Berth assigns single addresses, not prefixes",
    ),
    (
        "disable_network_policy network_policy_provider cilium_args",
        "Berth enforces NetworkPolicies itself; set the Helm value network.policy to enforce, audit or off",
    ),
    (
        "in_cluster_loadbalance",
        "pods always reach their cluster's load balancers directly, through kube-proxy or DataPath V2 (Helm value network.dataPath=v2)",
    ),
    (
        "bandwidth_mode enable_network_priority",
        "to limit bandwidth, add the standard CNI plugin bandwidth to the Helm value network.chained",
    ),
    (
        "veth_prefix disable_host_peer vlan_strip_type",
        "the names and setup of pods' interfaces are not configurable in Berth",
    ),
    (
        "auto_mtu symmetric_routing symmetric_routing_config",
        "Berth always detects the MTU and routes symmetrically, so this Terway setting is not needed",
    ),
    (
        "debug",
        "for debug logs, start the agent with --log-filter debug",
    ),
];

/// Returns the explanation of why Berth ignores a Terway key. `key` must be lowercase. Returns
/// `None` if Berth has an equivalent setting or the key is unknown.
pub fn why_ignored(key: &str) -> Option<&'static str> {
    let found = IGNORED
        .iter()
        .find(|(keys, _)| keys.split(' ').any(|ignored_key| ignored_key == key));
    found.map(|(_, why)| *why)
}

/// Returns the flag of `berthctl pool set` that corresponds to a Terway key. `key` must be
/// lowercase.
pub fn pool_flag(key: &str) -> Option<&'static str> {
    let (_, flag, _) = POOL_KEYS.iter().find(|(known, ..)| *known == key)?;
    Some(flag)
}

/// Returns the NodePool field that accepts the value of a Terway key unchanged. `key` must be
/// lowercase.
pub fn pool_field(key: &str) -> Option<&'static str> {
    let (_, _, field) = POOL_KEYS.iter().find(|(known, ..)| *known == key)?;
    *field
}
