//! Implements `berth-operator credentials`, which runs in the pod of a shim (a third-party CNI
//! plugin) or a read-only client. It maintains a folder with the certificates and addresses that
//! the pod needs to call Berth.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use k8s_openapi::api::core::v1::ConfigMap;
use tokio::sync::Notify;

use crate::Error;
use crate::arguments::Arguments;
use crate::certificates::{ClientCertificate, PUBLIC, Probe, ServiceAccount};
use crate::own_files::OwnFiles;
use crate::run::shutdown_signal;
use crate::servers::{HOSTS, hosts_text, watch_config_map};
use berth_operator_node::files::update;

/// The client port of the servers' Services in the Helm chart.
const PORT: u16 = 7400;

/// Options of `credentials`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("role").required(true)))]
pub struct Credentials {
    /// The directory to write into
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// For a shim: the node that this pod runs on. Its ServiceAccount must be in the Helm value
    /// clients.shims
    #[arg(long, group = "role", value_name = "NAME")]
    node: Option<String>,
    /// For a read-only client: this pod's ServiceAccount, which must be in the Helm value
    /// clients.observers
    #[arg(long, group = "role", value_name = "NAMESPACE/NAME")]
    observer: Option<ServiceAccount>,
    /// The namespace in which Berth is installed
    #[arg(long, value_name = "NAME", default_value = "berth")]
    berth_namespace: String,
    /// Exit as soon as the files are complete; for an init container
    #[arg(long)]
    once: bool,
}

/// Keeps the credential files current until a signal arrives. The files are not removed on exit,
/// because a CNI shim still needs them for its DEL calls.
pub async fn run(arguments: &Arguments, options: &Credentials) -> Result<(), Error> {
    let stopped = shutdown_signal()?;
    let files = OwnFiles {
        authority: options.folder.join("ca.crt"),
        certificate: options.folder.join("tls.crt"),
        key: options.folder.join("tls.key"),
    };
    let hosts_file = options.folder.join("hosts");
    let endpoints_file = options.folder.join("endpoints");
    let has_authority = Notify::new();
    let copy_authority = |map: &ConfigMap| {
        if let Some(pem) = map.data.as_ref().and_then(|data| data.get("client-ca.pem")) {
            files.write_trusted(pem)?;
            has_authority.notify_one();
        }
        Ok(())
    };
    let has_servers = Notify::new();
    let copy_servers = |map: &ConfigMap| {
        let hosts = hosts_text(map);
        if !hosts.is_empty() {
            update(&hosts_file, hosts)?;
            update(&endpoints_file, &endpoints(hosts))?;
            has_servers.notify_one();
        }
        Ok(())
    };
    let name = match &options.observer {
        Some(account) => format!("observer/{}", account.observer_name()),
        None => format!("node/{}", options.node.as_deref().unwrap_or_default()),
    };
    let certificate = ClientCertificate::new(name, files.clone(), arguments.kubeconfig.clone());
    let certify = async {
        // Wait until the CA and the server addresses have been refreshed, because the folder may
        // contain files from an earlier installation.
        has_authority.notified().await;
        has_servers.notified().await;
        if options.once {
            return certificate.ensure_certificate().await;
        }
        let probe = Probe::Servers {
            endpoints_file: &endpoints_file,
            hosts_file: &hosts_file,
        };
        match certificate.keep_renewed(probe).await {}
    };
    let namespace = Some(options.berth_namespace.as_str());
    tokio::select! {
        result = certify => result,
        never = watch_config_map(arguments, namespace, PUBLIC, copy_authority) => match never {},
        never = watch_config_map(arguments, namespace, HOSTS, copy_servers) => match never {},
        () = stopped => Ok(()),
    }
}

/// Converts a hosts file into the comma-separated URLs that `BERTH_ENDPOINTS` expects. The URLs use
/// the Services' IP addresses, because a node cannot resolve cluster DNS names.
fn endpoints(hosts: &str) -> String {
    let services = hosts
        .lines()
        .filter_map(|line| line.split_whitespace().nth(1)?.parse().ok());
    let urls = services.map(|address| format!("https://{}", SocketAddr::new(address, PORT)));
    Vec::from_iter(BTreeSet::from_iter(urls)).join(",")
}
