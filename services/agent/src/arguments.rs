//! The agent's command line. Most options can also be set through environment variables, for
//! example in a systemd unit.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use berth_context::TlsFlags;
use berth_datapath::{OverlaySettings, PolicyMode, Settings};
use berth_telemetry::LogFlags;
use clap::{Args, Parser, Subcommand, ValueEnum};
use ipnet::IpNet;

/// Berth's node agent: runs on every node, gets pods' addresses from the servers, and sets up the
/// pods' network.
///
/// To use it, name its socket in the CNI configuration: "ipam": {"type": "berth-cni", "endpoints":
/// ["unix:///run/berth/agent.sock"]}
#[derive(Clone, Debug, Parser)]
#[command(name = "berth-agent", version, max_term_width = 110)]
pub struct Arguments {
    /// Without a command, runs the agent
    #[command(subcommand)]
    pub command: Option<Command>,
    /// URL of a Berth server; repeat it, or separate by commas, to list several. The leader is
    /// found automatically
    #[arg(
        long = "endpoint",
        visible_alias = "endpoints",
        env = "BERTH_ENDPOINTS",
        value_delimiter = ',',
        value_name = "URL",
        default_value = "http://127.0.0.1:7400"
    )]
    pub endpoints: Vec<String>,
    /// A file in /etc/hosts format that resolves the endpoints' host names; it is reread for each
    /// connection
    #[arg(long, env = "BERTH_HOSTS_FILE", value_name = "FILE")]
    pub hosts_file: Option<PathBuf>,
    /// The Unix socket on which the agent serves berth-cni; only root and the agent's own user may
    /// connect
    #[arg(
        long,
        env = "BERTH_AGENT_SOCKET",
        value_name = "PATH",
        default_value = "/run/berth/agent.sock"
    )]
    pub socket: PathBuf,
    /// Directory for the agent's state: its pods, the addresses allocated in advance for new pods,
    /// and requests queued for the servers
    #[arg(
        long,
        global = true,
        env = "BERTH_AGENT_STATE_DIR",
        value_name = "FOLDER",
        default_value = "/var/lib/berth-agent"
    )]
    pub state_dir: PathBuf,
    /// Root directory under which the agent looks for the files of Terway, Alibaba Cloud's CNI
    /// plugin. It reads var/lib/cni and run/eni there
    #[arg(
        long,
        env = "BERTH_AGENT_TERWAY_ROOT",
        value_name = "FOLDER",
        default_value = "/"
    )]
    pub terway_root: PathBuf,
    /// This node's name, as registered [default: the host's name in lower case]
    #[arg(long, env = "BERTH_NODE", value_name = "NAME")]
    pub node: Option<String>,
    /// This node's identity, as given to `berthctl node register --identity` [default: the machine
    /// ID, else the node's name]
    #[arg(long, env = "BERTH_NODE_IDENTITY", value_name = "ID")]
    pub identity: Option<String>,
    /// Use Berth only for secondary networks. The node can then register itself before a subnet
    /// exists, and keeps no addresses ready for new pods
    #[arg(long, env = "BERTH_AGENT_SECONDARY_ONLY")]
    pub secondary_only: bool,
    /// How long to check whether another host already uses a new pod's address, in milliseconds.
    /// Applies to routed networks; 0 turns the check off
    #[arg(
        long,
        env = "BERTH_AGENT_PROBE_MS",
        value_name = "MS",
        default_value_t = 20,
        value_parser = clap::value_parser!(u64).range(..=5_000)
    )]
    pub probe_ms: u64,
    /// A subnet for pods in routed or overlay mode, used if berth-cni is the main plugin. The node
    /// keeps a route to this subnet even if none of its own pods is in it. Repeat it, or separate
    /// by commas
    #[arg(long = "pod-cidr", env = "BERTH_AGENT_POD_CIDRS", value_delimiter = ',', value_name = "CIDR", value_parser = berth_address::parse::network)]
    pub pod_cidrs: Vec<IpNet>,
    /// A pod range of another network plugin in this cluster, such as Flannel or Calico. That
    /// plugin's pods and Berth's pods then reach each other without NAT. Repeat it, or separate by
    /// commas
    #[arg(long, env = "BERTH_AGENT_BESIDE_CIDRS", value_delimiter = ',', value_name = "CIDR", value_parser = optional_network)]
    pub beside_cidrs: Vec<OptionalNetwork>,
    /// The interface that leads to the other nodes, used if berth-cni is the main plugin [default:
    /// the interface that has --node-ip; else, with an overlay, the one that leads to the servers;
    /// else the default route's interface]
    #[arg(long, env = "BERTH_AGENT_UPLINK", value_name = "NAME")]
    pub uplink: Option<String>,
    /// This node's IP addresses in Kubernetes, the primary one first. Repeat it, or separate by
    /// commas
    #[arg(long = "node-ip", env = "BERTH_AGENT_NODE_IPS", value_delimiter = ',', value_name = "ADDRESS", value_parser = optional_address)]
    pub node_ips: Vec<OptionalAddress>,
    /// The cluster IP of the Service "kubernetes". The agent makes sure that no pod subnet makes
    /// this address unreachable. If set, the route for a --pod-cidr is added only once that subnet
    /// exists on the servers
    #[arg(long, env = "BERTH_AGENT_API_SERVICE_IP", value_name = "ADDRESS")]
    pub api_service_ip: Option<String>,
    /// How to reach pods on other nodes, for networks whose CNI configuration has "mode": "overlay"
    #[arg(long, env = "BERTH_AGENT_OVERLAY", value_enum, ignore_case = true, default_value_t = Overlay::Off)]
    pub overlay: Overlay,
    /// The name of a CNI network whose subnets the overlay carries, in addition to --pod-cidr.
    /// Repeat it, or separate by commas
    #[arg(
        long = "overlay-network",
        env = "BERTH_AGENT_OVERLAY_NETWORKS",
        value_delimiter = ',',
        value_name = "NAME",
        default_value = "pods"
    )]
    pub overlay_networks: Vec<String>,
    /// The overlay's UDP port, the same on all nodes
    #[arg(long, env = "BERTH_AGENT_VXLAN_PORT", value_name = "PORT", default_value_t = 4789, value_parser = clap::value_parser!(u16).range(1..))]
    pub vxlan_port: u16,
    /// An unused kernel routing table. The agent copies the routes that it announces by BGP into
    /// this table, so that a routing daemon on the node can read them; 0 turns this off
    #[arg(long, env = "BERTH_AGENT_BGP_ROUTE_TABLE", value_name = "NUMBER", default_value_t = 0, value_parser = berth_datapath::route_export::parse_table)]
    pub bgp_route_table: u32,
    /// Whether to check that each address that this node announces is reachable, by pinging the
    /// next hop and the BGP peers from that address
    #[arg(long, env = "BERTH_AGENT_PROBE_ANNOUNCED", value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, value_parser = clap::builder::BoolishValueParser::new())]
    pub probe_announced: bool,
    /// Whether to enforce Kubernetes NetworkPolicies, for pods whose main plugin is berth-cni
    #[arg(long, env = "BERTH_AGENT_NETWORK_POLICY", value_enum, ignore_case = true, default_value_t = NetworkPolicy::Off)]
    pub network_policy: NetworkPolicy,
    /// Whether to record the pods' connections, for `berthctl flows`, `enrich` and `whohas`. The
    /// records stay in --state-dir
    #[arg(long, env = "BERTH_AGENT_FLOWS", value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set, value_parser = clap::builder::BoolishValueParser::new())]
    pub flows: bool,
    /// The maximum disk space for the records of --flows, in MiB. The oldest are deleted first
    #[arg(long, env = "BERTH_AGENT_FLOWS_SIZE_MIB", value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=16_384))]
    pub flows_size_mib: u64,
    /// Whether to write the recorded connections to stdout as JSON lines, including the pods'
    /// names. Requires --flows
    #[arg(long, env = "BERTH_AGENT_FLOWS_EXPORT", value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set, value_parser = clap::builder::BoolishValueParser::new())]
    pub flows_export: bool,
    /// How the node forwards the packets of pods whose main plugin is berth-cni
    #[arg(long, env = "BERTH_AGENT_DATA_PATH", value_enum, ignore_case = true, default_value_t = DataPath::V1)]
    pub data_path: DataPath,
    /// Whether the agent translates all calls to Kubernetes Services with nftables, as kube-proxy
    /// does
    #[arg(long, env = "BERTH_AGENT_REPLACE_KUBE_PROXY", value_enum, ignore_case = true, default_value_t = ReplaceKubeProxy::Auto)]
    pub replace_kube_proxy: ReplaceKubeProxy,
    /// Set this if berth-cni is only the IPAM plugin, and another plugin creates the pods'
    /// interfaces. --data-path auto then means v1
    #[arg(long, env = "BERTH_AGENT_IPAM_ONLY")]
    pub ipam_only: bool,
    /// A directory on a bpf file system, for the eBPF maps of DataPath V2 (--data-path v2). It must
    /// persist across restarts of the agent
    #[arg(
        long,
        global = true,
        env = "BERTH_AGENT_BPF_DIR",
        value_name = "FOLDER",
        default_value = "/sys/fs/bpf/berth"
    )]
    pub bpf_dir: PathBuf,
    /// Removes the programs and maps of DataPath V2 from this node, and exits. Stop the agent first
    #[arg(long)]
    pub remove_data_path: bool,
    /// The cgroup v2 directory for DataPath V2's Service load balancing. It must contain all pods
    /// and processes of the node, including the agent
    #[arg(
        long,
        env = "BERTH_AGENT_CGROUP",
        value_name = "FOLDER",
        default_value = "/sys/fs/cgroup"
    )]
    pub cgroup: PathBuf,
    /// Finds the node's own cgroup below --cgroup, and uses only that one, if several nodes share a
    /// kernel (as in kind). The agent must run in a pod with hostPID
    #[arg(long, env = "BERTH_AGENT_FIND_CGROUP")]
    pub find_cgroup: bool,
    /// The ConfigMap eni-config of Terway, Alibaba Cloud's CNI plugin. Give the directory where it
    /// is mounted, a file with its JSON, or a file with only its eni_conf. The log shows how each
    /// key is handled
    #[arg(long, env = "BERTH_AGENT_ENI_CONFIG", value_name = "PATH")]
    pub eni_config: Option<PathBuf>,
    /// Prints how each key of --eni-config is handled, and exits
    #[arg(long, requires = "eni_config")]
    pub explain: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// Address on which to serve /metrics. Unless it is a loopback address, TLS is used, and
    /// clients need a certificate signed by --tls-ca [default: off]
    #[arg(long, env = "BERTH_AGENT_LISTEN", value_name = "ADDRESS")]
    pub listen: Option<SocketAddr>,
    /// Serves /metrics without TLS or authentication, even if --listen is not a loopback address
    #[arg(long, env = "BERTH_AGENT_INSECURE_LISTEN")]
    pub insecure_listen: bool,
    #[command(flatten)]
    pub log: LogFlags,
}

/// An IP address option that may be empty, because Kubernetes leaves the environment variable empty
/// until the node has an address.
type OptionalAddress = Option<IpAddr>;
/// A CIDR option that may be empty, so that a list can be empty or end with a comma.
type OptionalNetwork = Option<IpNet>;

/// The values of `--overlay`, which selects how the node reaches pods on other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Overlay {
    /// No overlay
    Off,
    /// VXLAN tunnels to all nodes
    Vxlan,
    /// Direct routes to nodes on the same layer 2 network, and VXLAN tunnels to the others
    Direct,
}

/// The subcommands, which run instead of the agent.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Shows DataPath V2 on this node: pods, Services and their backends, flows, and why packets
    /// missed the fast path or were dropped
    Inspect {
        /// List every pod, flow and Service, instead of a summary
        #[arg(long)]
        all: bool,
    },
    /// Removes Berth's tunnel, routes, rules and eBPF programs from this node, except those that
    /// its running pods need. Stop the agent first
    CleanUp(CleanUp),
}

/// Options of `clean-up`.
#[derive(Clone, Debug, Args)]
pub struct CleanUp {
    /// Also removes this CNI configuration file, as soon as no pod uses Berth or another network
    /// plugin has a configuration in the same directory
    #[arg(long, env = "BERTH_AGENT_CONFLIST", value_name = "FILE")]
    pub conflist: Option<PathBuf>,
    /// Also removes berth-cni from this directory, unless another configuration may call it
    #[arg(
        long,
        env = "BERTH_CNI_BIN_DIR",
        value_name = "FOLDER",
        requires = "conflist"
    )]
    pub cni_bin_dir: Option<PathBuf>,
    /// Also removes every file that the Helm chart installed on the node. All of these paths are
    /// then resolved in the parent process's root directory. In a container with hostPID, the
    /// parent is the runtime's shim, which sees the host's files
    #[arg(long, env = "BERTH_AGENT_INSTALLED_FILES")]
    pub installed_files: bool,
    /// Runs only one stage of the clean-up, as the Helm chart does on all nodes. The stage does
    /// nothing if an agent has started again [default: start, then finish]
    #[arg(long, value_enum, ignore_case = true)]
    pub stage: Option<Stage>,
    /// A file to which the stage "start" writes the number of pods that still use Berth
    #[arg(long, value_name = "FILE")]
    pub pod_count_file: Option<PathBuf>,
}

/// The values of `clean-up --stage`, which splits the removal of Berth from a node into steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Stage {
    /// Removes DataPath V2, and everything else that the running pods do not need
    Start,
    /// Cleans up after each pod that ends, and exits when the node's last Berth pod has ended
    Wait,
    /// Removes everything that is left, unless pods on this node still use Berth. Afterwards the
    /// node cannot reach Berth's pods on other nodes
    Finish,
}

/// The values of `--data-path`, which selects how the node forwards pods' packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DataPath {
    /// Kernel routes and nftables. Removes the eBPF programs of an earlier run with v2
    V1,
    /// eBPF where possible, including Service load balancing at the socket. A node that cannot use
    /// it reports an error
    V2,
    /// Uses as much of v2 as is safe on this node. If the node cannot use all of v2, it reports the
    /// reason but still counts as healthy
    Auto,
}

/// The values of `--replace-kube-proxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReplaceKubeProxy {
    /// Replaces kube-proxy if the node has none, and Berth is its only pod network
    Auto,
    /// Replaces kube-proxy, even while it runs or its rules are still there
    #[value(alias = "true", alias = "yes")]
    On,
    /// Never replaces kube-proxy, and removes the rules of an earlier run
    #[value(alias = "false", alias = "no")]
    Off,
}

/// The values of `--network-policy`, which selects whether NetworkPolicies are enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NetworkPolicy {
    /// Ignores NetworkPolicies, and removes the rules of an earlier run
    Off,
    /// Reports the traffic that NetworkPolicies would deny, but allows it
    Audit,
    /// Drops and reports the traffic that NetworkPolicies deny
    Enforce,
}

fn optional_address(text: &str) -> Result<OptionalAddress, String> {
    let text = Some(text.trim()).filter(|text| !text.is_empty());
    let parsed = text.map(berth_address::parse::address).transpose();
    parsed.map_err(|error| error.to_string())
}

fn optional_network(text: &str) -> Result<OptionalNetwork, String> {
    let text = Some(text.trim()).filter(|text| !text.is_empty());
    let parsed = text.map(berth_address::parse::network).transpose();
    parsed.map_err(|error| error.to_string())
}

impl Arguments {
    /// Builds the data path's settings from the options. May block to resolve the servers' host
    /// names.
    pub fn settings(&self) -> Settings {
        let overlay = (self.overlay != Overlay::Off).then(|| OverlaySettings {
            direct_routes: self.overlay == Overlay::Direct,
            port: self.vxlan_port,
            networks: self
                .overlay_networks
                .iter()
                .map(|name| name.trim().to_owned())
                .collect(),
        });
        let node_ips: Vec<IpAddr> = self.node_ips.iter().flatten().copied().collect();
        let endpoints = self
            .endpoints
            .iter()
            .filter(|_| overlay.is_some() && node_ips.is_empty());
        Settings {
            pod_cidrs: self.pod_cidrs.iter().map(IpNet::trunc).collect(),
            beside_cidrs: Vec::from_iter(self.beside_cidrs.iter().flatten().map(IpNet::trunc)),
            uplink: self.uplink.clone().filter(|name| !name.is_empty()),
            servers: endpoints.filter_map(|endpoint| resolve(endpoint)).collect(),
            node_ips,
            // Ignore a value that is not an IP address. The Helm chart copies this option from an
            // environment variable, which in some clusters holds a host name.
            api_service_ip: self
                .api_service_ip
                .as_ref()
                .and_then(|text| text.parse().ok()),
            overlay,
            bpf_dir: self.uses_v2().then(|| self.bpf_dir.clone()),
            policy: match self.network_policy {
                NetworkPolicy::Off => None,
                NetworkPolicy::Audit => Some(PolicyMode::Audit),
                NetworkPolicy::Enforce => Some(PolicyMode::Enforce),
            },
        }
    }

    fn uses_v2(&self) -> bool {
        match self.data_path {
            DataPath::V1 => false,
            DataPath::V2 => true,
            DataPath::Auto => !self.ipam_only && !self.secondary_only,
        }
    }

    /// Returns true if /metrics is served without TLS, or not served at all.
    pub fn is_plaintext(&self) -> bool {
        let is_loopback = self.listen.is_none_or(|listen| listen.ip().is_loopback());
        is_loopback || self.insecure_listen
    }

    /// Returns how long to probe the network for another host that uses a new pod's address, or
    /// `None` if probing is disabled.
    pub fn probe(&self) -> Option<Duration> {
        (self.probe_ms > 0).then(|| Duration::from_millis(self.probe_ms))
    }
}

fn resolve(endpoint: &str) -> Option<IpAddr> {
    let uri: tonic::transport::Uri = endpoint.trim().parse().ok()?;
    let host = uri.host()?.trim_matches(['[', ']']);
    Some((host, 0).to_socket_addrs().ok()?.next()?.ip())
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Arguments;

    /// Promise: an agent uses V1 unless it is told otherwise, and `auto` means V1 under another main plugin.
    #[test]
    fn only_the_main_plugin_gets_v2() {
        for (line, uses_v2) in [
            ("agent", false),
            ("agent --data-path=Auto", true),
            ("agent --data-path=auto --ipam-only", false),
            ("agent --data-path=auto --secondary-only", false),
        ] {
            assert_eq!(
                Arguments::parse_from(line.split(' ')).uses_v2(),
                uses_v2,
                "{line}"
            );
        }
    }

    /// Promise: the grammar is consistent: no flag twice, no missing value name.
    #[test]
    fn the_grammar_is_consistent() {
        Arguments::command().debug_assert();
    }
}
