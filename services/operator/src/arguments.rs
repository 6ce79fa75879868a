//! Defines the command line. Flags can also be set by environment variables, which are easier to
//! change in a pod's manifest.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use berth_client::{Options, request_id};
use berth_context::TlsFlags;
use berth_telemetry::LogFlags;
use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, value_parser};

use crate::certificates::Clients;
use crate::credentials::Credentials;
pub use crate::network::PolicyMode;
use crate::node::PodSource;
use crate::own_files::OwnFiles;
use crate::uninstall::Awaited;
use crate::{Error, lease};
use berth_operator_node::Node;
use berth_operator_node::data_path::DataPath;

const EXAMPLES: &str = "\
deploy/operator.yaml contains the required RBAC rules and runs two replicas. The one that holds the Lease is active;
the other is on standby.

Examples:
  berth-operator --endpoint http://127.0.0.1:7400
  berth-operator --endpoint https://berth-0:7400,https://berth-1:7400,https://berth-2:7400 --tls-ca ca.pem \\
    --tls-cert operator.pem --tls-key operator-key.pem --cluster blue --listen 0.0.0.0:7403

The operator exits with status 1 if it loses the Lease or cannot reach Kubernetes for a minute, and expects to be
restarted. Berth's servers keep using its last report for two minutes. Pods that may be static wait for its
return, or for `berthctl operator dismiss`.";

/// Report a Kubernetes cluster's nodes, pods, namespaces, workloads, NetworkPolicies and Services
/// to Berth's servers.
#[derive(Clone, Debug, Parser)]
#[command(name = "berth-operator", version, after_help = EXAMPLES, max_term_width = 110)]
pub struct Arguments {
    /// The subcommand to run. Without one, the operator reports the state of Kubernetes to Berth's
    /// servers.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Options for connecting to Berth's servers.
    #[command(flatten)]
    pub berth: Berth,
    /// Name of this Kubernetes cluster; must match `cluster` in the nodes' CNI configuration
    #[arg(
        long,
        env = "BERTH_CLUSTER",
        value_name = "NAME",
        default_value = "default",
        help_heading = "Kubernetes"
    )]
    pub cluster: String,
    /// Path of the kubeconfig file [default: KUBECONFIG, else the pod's service account]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Kubernetes")]
    pub kubeconfig: Option<PathBuf>,
    /// Act as the CA for this many servers (berth-0, berth-1, ...), and for nodes and
    /// administrators. Its Secrets are stored in the Lease's namespace, and the operator writes the
    /// files --tls-ca, --tls-cert and --tls-key itself [default: issue no certificates]
    #[arg(
        long,
        env = "BERTH_AUTHORITY_FOR",
        value_name = "REPLICAS",
        help_heading = "Kubernetes",
        value_parser = value_parser!(u32).range(1..=9)
    )]
    pub authority_for: Option<u32>,
    /// With --authority-for: sign with the CAs in the TLS Secrets NAME-client and NAME-peer, for
    /// example from cert-manager [default: the Secret berth-authority, which is created if it is
    /// missing]
    #[arg(
        long,
        env = "BERTH_AUTHORITY_SECRETS",
        value_name = "NAME",
        requires = "authority_for",
        help_heading = "Kubernetes"
    )]
    pub authority_secrets: Option<String>,
    /// The --network-policy mode that the agents run with. While no mode is set, each NetworkPolicy
    /// gets a warning event [default: the mode from the --network ConfigMap]
    #[arg(
        long,
        env = "BERTH_NETWORK_POLICY",
        value_name = "MODE",
        ignore_case = true,
        conflicts_with = "network",
        help_heading = "Kubernetes"
    )]
    pub network_policy: Option<PolicyMode>,
    /// Report Services and EndpointSlices, for DataPath V2, nodes without kube-proxy and announced
    /// subnets; requires permission to list and watch both
    #[arg(long, env = "BERTH_SERVICES", value_parser = BoolishValueParser::new(), help_heading = "Kubernetes")]
    pub services: bool,
    /// The ServiceAccounts, besides the agents', that get client certificates automatically.
    #[command(flatten)]
    pub clients: Clients,
    /// Options for applying Berth's custom resources.
    #[command(flatten)]
    pub objects: Objects,
    /// Options that the Helm chart sets so that the operator creates and manages parts of the
    /// installation.
    #[command(flatten)]
    pub chart: Chart,
    /// Options for leader election among the operator's replicas.
    #[command(flatten)]
    pub lease: Lease,
    /// Address on which to serve /metrics and /healthz [default: not served]
    #[arg(
        long,
        env = "BERTH_OPERATOR_LISTEN",
        value_name = "ADDRESS",
        help_heading = "Telemetry"
    )]
    pub listen: Option<SocketAddr>,
    /// Options for logging and tracing.
    #[command(flatten, next_help_heading = "Telemetry")]
    pub telemetry: LogFlags,
}

/// The helper commands that the binary can run instead of the operator itself.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Run next to a node's agent: request and renew the node's certificate, and install berth-cni
    /// and the CNI configuration
    ///
    /// The certificate is written to --tls-cert and --tls-key, which the agent reads. It is
    /// requested through Kubernetes and signed by an operator that runs with --authority-for. While
    /// the existing certificate is valid, neither Kubernetes nor the operator has to be up.
    Node {
        #[command(flatten)]
        node: Node,
        /// Only request a certificate if the node has no valid one, then exit; for an init
        /// container that runs before the agent
        #[arg(long)]
        certificate_only: bool,
        /// Where to read a new pod's labels and annotations
        #[arg(long, env = "BERTH_POD_SOURCE", default_value = "api-server")]
        pod_source: PodSource,
    },
    /// Install berth-cni and the CNI configuration in the folders that the node's container runtime
    /// uses, and restore them if they are removed. Run this in a privileged container that can see
    /// the node's processes
    Install(Node),
    /// Inspect the node's routes, its tunnel ports and any other pod network, and write the result
    /// to the container's termination log. Used when Berth is installed without subnets. Run this
    /// in a privileged init container that can see the node's processes
    Survey(Node),
    /// Request and renew the certificate of a pod that calls Berth, either as a shim (your own CNI
    /// plugin) or as a read-only client. Run this in that pod
    ///
    /// Writes tls.crt, tls.key, ca.crt, the servers' URLs (endpoints) and their nodes' addresses
    /// (hosts), and keeps them up to date.
    Credentials(Credentials),
    /// Remove Berth's finalizer from all objects, so that they can be deleted. Run this after the
    /// last operator has stopped
    RemoveFinalizers,
    /// Delete Berth's files in these folders, and /var/lib/berth-agent, on a node that has just
    /// been cleaned; used by `kubectl berth uninstall --purge`. Run this in a privileged init
    /// container that can see the node's processes
    DeleteFolders {
        /// The folders' paths on the node
        #[arg(required = true, value_name = "FOLDER")]
        folders: Vec<PathBuf>,
    },
    /// Print a warning if Berth still had ENIs when the last operator stopped; used by a hook of
    /// `helm uninstall`
    WarnOfEnis {
        /// The namespace in which Berth was installed
        namespace: String,
    },
    /// Make the node's /run a shared mount. For DataPath V2, also mount a BPF file system if the
    /// node has none. Run this in a privileged init container that can see the node's processes
    PrepareNode(DataPath),
    /// Make the node's machine ID and cgroups available in the container, then run berth-agent. The
    /// node's /etc and /sys/fs must be mounted below /host
    RunAgent(DataPath),
    /// Wait for a condition; used by the hooks of `helm uninstall`
    #[command(subcommand)]
    Wait(Awaited),
}

/// Options that control whether and how the operator applies Berth's custom resources.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Configuration objects")]
pub struct Objects {
    /// Apply VSwitch, IPClaim, IPClaimTemplate, IPQuota, NodePool, PodNetworking and BGPPeer
    /// objects; requires the chart's CRDs and RBAC rules
    #[arg(long = "objects", env = "BERTH_OBJECTS", value_parser = BoolishValueParser::new())]
    pub enabled: bool,
    /// Evict a pod that lacks its static address because it started just before its object was
    /// created, or before Berth was installed on its new node; requires permission to create
    /// pods/eviction
    #[arg(long, env = "BERTH_EVICT_EARLY_PODS", value_parser = BoolishValueParser::new())]
    pub evict_early_pods: bool,
    /// How often to compare the objects with Berth's settings; edits to an object are applied
    /// immediately
    #[arg(long, env = "BERTH_RESYNC_SECONDS", value_name = "SECONDS", default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    pub resync_seconds: u16,
    /// How long to keep trying to remove a deleted object's subnet, claim or other setting from
    /// Berth. The finalizer keeps the object in Kubernetes during this time
    #[arg(
        long,
        env = "BERTH_FINALIZER_SECONDS",
        value_name = "SECONDS",
        default_value_t = 600
    )]
    pub finalizer_seconds: u32,
}

/// Options with which the Helm chart makes the operator create and manage parts of the
/// installation. The namespaced objects are all in the namespace of the operator's Lease.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Kubernetes")]
pub struct Chart {
    /// Maintain a VSwitch object for each subnet in this file; implies --objects. The file is a
    /// JSON list of VSwitch specs, each with a "name"
    #[arg(long, env = "BERTH_SUBNETS", value_name = "FILE")]
    pub subnets: Option<PathBuf>,
    /// Maintain a NodePool object for each pool in this file. Also record whether Berth has ENIs,
    /// which the warn-of-enis command reads. The file is a JSON list of NodePool specs, each with a
    /// "name"
    #[arg(long, env = "BERTH_POOLS", value_name = "FILE", requires = "subnets")]
    pub pools: Option<PathBuf>,
    /// Generate the nodes' network configuration (the ConfigMap berth-node) from network.json and
    /// subnets.json in this ConfigMap
    #[arg(long, env = "BERTH_NETWORK", value_name = "CONFIGMAP")]
    pub network: Option<String>,
    /// Serve the admission webhook on this address, and keep the nodes' extended resources up to
    /// date. Takes effect only if scheduling is turned on in the --network ConfigMap
    #[arg(long, env = "BERTH_ADMISSION_LISTEN", value_name = "ADDRESS", requires_all = ["network", "authority_for"])]
    pub admission_listen: Option<SocketAddr>,
    /// With --servers, provision the servers' volumes in this directory on the nodes
    #[arg(long, env = "BERTH_VOLUMES", value_name = "FOLDER")]
    pub volumes: Option<PathBuf>,
    /// Manage the server pods that match this label selector. The operator publishes their
    /// addresses in the ConfigMap berth-hosts and in --hosts-file, and chooses the server that
    /// starts a new cluster. It also changes which servers vote as nodes come and go, and keeps a
    /// copy of Berth's claims and settings in Kubernetes
    #[arg(
        long,
        env = "BERTH_SERVERS",
        value_name = "SELECTOR",
        requires = "subnets"
    )]
    pub servers: Option<String>,
    /// Rebuild Berth's cluster automatically if the Nodes of a majority of the servers have been
    /// deleted
    #[arg(long, env = "BERTH_AUTO_REBUILD", requires = "servers")]
    pub auto_rebuild: bool,
    /// Publish the cluster version in the ConfigMap berth-version. The chart's admission policy
    /// reads it, and refuses a rollback to a release that cannot read the data
    #[arg(long, env = "BERTH_PUBLISH_VERSION")]
    pub publish_version: bool,
    /// Publish the cluster IP of this Service together with the servers' addresses, so that traces
    /// reach their collector without the cluster's DNS
    #[arg(
        long,
        env = "BERTH_COLLECTOR_SERVICE",
        value_name = "NAME.NAMESPACE[.svc...]",
        requires = "servers"
    )]
    pub collector_service: Option<String>,
}

/// Options for connecting to Berth's servers. The flags have the same names as those of berthctl.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Berth")]
pub struct Berth {
    /// Client URL of a Berth server; repeat the flag or use commas for several. The leader is found
    /// automatically
    #[arg(
        long = "endpoint",
        visible_alias = "endpoints",
        env = "BERTH_ENDPOINTS",
        value_delimiter = ',',
        value_name = "URL",
        default_value = "http://127.0.0.1:7400"
    )]
    pub endpoints: Vec<String>,
    /// File in /etc/hosts format with the servers' current addresses. The `node` command and an
    /// operator that runs with --servers write this file from the ConfigMap berth-hosts
    #[arg(long, global = true, env = "BERTH_HOSTS_FILE", value_name = "FILE")]
    pub hosts_file: Option<PathBuf>,
    /// The operator's certificate files.
    #[command(flatten)]
    pub tls: TlsFlags,
}

/// Options for the Kubernetes Lease that elects the active replica of the operator.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Leader election")]
pub struct Lease {
    /// The Lease's namespace
    #[arg(
        long,
        env = "BERTH_LEASE_NAMESPACE",
        value_name = "NAME",
        default_value = "kube-system"
    )]
    pub lease_namespace: String,
    /// The Lease's name; operators of the same Kubernetes cluster share it
    #[arg(
        long,
        env = "BERTH_LEASE_NAME",
        value_name = "NAME",
        default_value = "berth-operator"
    )]
    pub lease_name: String,
    /// How long a standby operator waits after the last renewal of the Lease before it takes over
    #[arg(
        long,
        env = "BERTH_LEASE_SECONDS",
        value_name = "SECONDS",
        default_value = "15",
        value_parser = value_parser!(u32).range(2..=600).map(|seconds| Duration::from_secs(seconds.into()))
    )]
    pub lease_seconds: Duration,
    /// This operator's identity in the Lease; a random suffix is added
    #[arg(
        long,
        env = "POD_NAME",
        value_name = "NAME",
        default_value = "berth-operator"
    )]
    pub name: String,
}

// === impl Berth ===

impl Berth {
    /// Converts the flags into options for the Berth client. Fails if a client certificate is given
    /// without a CA.
    pub fn options(&self) -> Result<Options, Error> {
        Ok(Options {
            tls: self.tls.files()?,
            hosts_file: self.hosts_file.clone(),
            ..Options::endpoints(&self.endpoints)
        })
    }

    /// Returns the paths to which the CA, the certificate and the key are to be written. Fails if
    /// one of the three flags is missing. `feature` names the feature that needs them, for the
    /// error message.
    pub fn own_files(&self, feature: &'static str) -> Result<OwnFiles, Error> {
        match (&self.tls.tls_ca, &self.tls.tls_cert, &self.tls.tls_key) {
            (Some(authority), Some(certificate), Some(key)) => Ok(OwnFiles {
                authority: authority.clone(),
                certificate: certificate.clone(),
                key: key.clone(),
            }),
            _ => Err(Error::NoFiles(feature)),
        }
    }
}

// === impl Lease ===

impl Lease {
    /// Returns the leader election options, with an identity that is unique to this process.
    ///
    /// After a container restart, reports from the previous process may still be on their way to
    /// the servers. So the new process must not treat the previous one's Lease as its own.
    pub fn options(&self) -> lease::Options {
        lease::Options {
            namespace: self.lease_namespace.clone(),
            name: self.lease_name.clone(),
            identity: format!("{}_{}", self.name, request_id()),
            duration: self.lease_seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Arguments;

    /// Promise: the grammar is consistent, every flag explains itself, and nothing needs to be said.
    #[test]
    fn the_grammar_is_consistent() {
        let command = Arguments::command();
        command.clone().debug_assert();
        let mut arguments = command.get_arguments();
        assert!(arguments.all(|argument| argument.get_help().is_some()));
        assert!(Arguments::try_parse_from(["berth-operator"]).is_ok());
        assert!(Arguments::try_parse_from(["berth-operator", "--lease-seconds", "1"]).is_err());
    }
}
