//! Asks the node's container runtime which CNI folders it uses, and which network configuration it
//! has loaded.

use std::collections::HashMap;
use std::error::Error;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs, io};

use serde_json::Value;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use super::conflist;

const STATUS: &str = "/runtime.v1.RuntimeService/Status";
/// The timeout for connecting to the container runtime and getting its status.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The CNI settings that the container runtime reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runtime {
    pub conf_dir: PathBuf,
    /// The plugin folders, in the order in which the runtime searches them.
    pub bin_dirs: Vec<PathBuf>,
    /// The CNI configuration that new pods get, or `Null` if the runtime has loaded none.
    pub network: Value,
    /// True if containerd creates a CNI configuration from its setting `conf_template`.
    pub has_template: bool,
}

/// The `StatusRequest` message of the Container Runtime Interface (CRI).
#[derive(Clone, prost::Message)]
struct StatusRequest {
    #[prost(bool, tag = "1")]
    verbose: bool,
}

/// The `StatusResponse` message of the Container Runtime Interface (CRI), without its conditions.
#[derive(Clone, prost::Message)]
struct StatusResponse {
    #[prost(map = "string, string", tag = "2")]
    info: HashMap<String, String>,
}

/// Changes this process's root directory to the container runtime's. Absolute paths and symlinks
/// then resolve as they do for the runtime, while relative paths still start at the container's own
/// root. Returns the runtime's socket, if the runtime can be queried.
///
/// The root is taken from the parent process, which is the runtime's shim. So if a node has several
/// runtimes, this finds the one that runs the pods.
pub fn enter_node() -> io::Result<Option<String>> {
    let shim = parent_id();
    let command = fs::read_to_string(format!("/proc/{shim}/cmdline"))?;
    env::set_current_dir("/")?;
    rustix::process::chroot(format!("/proc/{shim}/root"))?;
    Ok(socket(&command))
}

/// Extracts the path of containerd's socket from the command line of its shim. Returns `None`
/// unless the shim runs in the containerd namespace `k8s.io`. Docker also uses containerd, but in
/// another namespace, and containerd's CNI settings do not apply to it.
fn socket(shim_command: &str) -> Option<String> {
    let after = |flag: &str| {
        shim_command
            .split('\0')
            .skip_while(|word| *word != flag)
            .nth(1)
    };
    let address = after("-address").filter(|_| after("-namespace") == Some("k8s.io"))?;
    Some(format!("unix://{}", address.trim_start_matches("unix://")))
}

/// Queries the container runtime for its CNI settings. Returns `None` if the runtime answers but
/// does not name its folders.
pub async fn query(socket: &str) -> Result<Option<Runtime>, Box<dyn Error>> {
    let call = async {
        let mut client = Grpc::new(Endpoint::from_shared(socket.to_owned())?.connect().await?);
        client.ready().await?;
        let request = tonic::Request::new(StatusRequest { verbose: true });
        let answer = client
            .unary(request, STATUS.parse()?, ProstCodec::default())
            .await?;
        Ok::<StatusResponse, Box<dyn Error>>(answer.into_inner())
    };
    let status = timeout(ANSWER_WITHIN, call).await??;
    let info = |key: &str| status.info.get(key).map_or("", String::as_str);
    Ok(parse(info("cniconfig"), info("config")))
}

fn parse(cniconfig: &str, config: &str) -> Option<Runtime> {
    let config: Value = serde_json::from_str(config).unwrap_or_default();
    let settings: Value = serde_json::from_str(cniconfig).ok()?;
    let folder =
        |path: &Value| Some(PathBuf::from(path.as_str()?)).filter(|path| path.is_absolute());
    let bin_dirs = Vec::from_iter(settings["PluginDirs"].as_array()?.iter().filter_map(folder));
    let networks = settings["Networks"].as_array().into_iter().flatten();
    let mut sources = networks
        .filter_map(|network| serde_json::from_str(network["Config"]["Source"].as_str()?).ok());
    let network = sources.find(|network| conflist::main_plugin(network)["type"] != "loopback");
    let runtime = Runtime {
        conf_dir: folder(&settings["PluginConfDir"])?,
        bin_dirs,
        network: network.unwrap_or_default(),
        has_template: config["cni"]["confTemplate"]
            .as_str()
            .is_some_and(|path| !path.is_empty()),
    };
    (!runtime.bin_dirs.is_empty()).then_some(runtime)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{parse, socket};

    /// Promise: the socket is that of the shim's own containerd. Docker's containerd and CRI-O are not asked (the controls).
    #[test]
    fn the_shim_names_the_socket() {
        let of = |command: &str| socket(&command.replace(' ', "\0"));
        let k3s = of("shim -namespace k8s.io -id a -address /run/k3s/containerd/containerd.sock");
        assert_eq!(
            k3s.as_deref(),
            Some("unix:///run/k3s/containerd/containerd.sock")
        );
        assert_eq!(
            of("shim -namespace moby -id a -address /run/containerd/containerd.sock"),
            None
        );
        assert_eq!(of("conmon -b /run/containers -c a"), None);
    }

    /// Promise: the loaded network is the first one after loopback.
    #[test]
    fn the_status_names_folders_and_network() {
        let network = |plugin: &str| json!({"plugins": [{"type": plugin}]});
        let loaded = |plugin: &str| json!({"Config": {"Source": network(plugin).to_string()}});
        let status = json!({
            "PluginDirs": ["/usr/lib/cni", "/opt/cni/bin"],
            "PluginConfDir": "/etc/cni/net.d",
            "Networks": [loaded("loopback"), loaded("flannel")],
        });
        let runtime =
            parse(&status.to_string(), r#"{"cni": {"confTemplate": ""}}"#).expect("it has folders");
        assert!(!runtime.has_template);
        assert_eq!(runtime.bin_dirs.len(), 2);
        assert_eq!(runtime.network, network("flannel"));
        assert_eq!(parse("{}", ""), None);
    }
}
