//! Creates the Kubernetes client from a kubeconfig or from the pod's service account.

mod fallback;

use std::path::Path;
use std::time::Duration;

use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};

use crate::Error;

/// The timeout for connecting to the API server. It is short because the API server is close by,
/// and callers retry.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// Creates a Kubernetes client from the given file, or else from `KUBECONFIG`, or else from the
/// pod's service account. It does not connect yet.
pub async fn client(kubeconfig: Option<&Path>) -> Result<Client, Error> {
    build(configuration(kubeconfig).await?)
}

/// Creates a client for the same API server as [`client`], but authenticates with `token`.
pub async fn client_with_token(kubeconfig: Option<&Path>, token: String) -> Result<Client, Error> {
    let mut config = configuration(kubeconfig).await?;
    config.auth_info = AuthInfo::default();
    config.auth_info.token = Some(token.into());
    build(config)
}

async fn configuration(kubeconfig: Option<&Path>) -> Result<Config, Error> {
    match kubeconfig {
        Some(file) => from_file(file).await.map_err(Box::from),
        None => Config::infer().await.map_err(Box::from),
    }
    .map_err(Error::Kubernetes)
}

fn build(mut config: Config) -> Result<Client, Error> {
    let is_in_pod = Config::incluster().is_ok_and(|own| own.cluster_url == config.cluster_url);
    if is_in_pod {
        return fallback::client(config, fallback::find_connected_api_servers)
            .map_err(|error| Error::Kubernetes(Box::new(error)));
    }
    config.connect_timeout = Some(CONNECT_WITHIN);
    // Turn off kube's retries. Callers have their own backoff, and need to measure how long the API
    // server has been unreachable.
    config.default_retry = false;
    Client::try_from(config).map_err(|error| Error::Kubernetes(Box::new(error)))
}

async fn from_file(file: &Path) -> Result<Config, KubeconfigError> {
    let kubeconfig = Kubeconfig::read_from(file)?;
    Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await
}
