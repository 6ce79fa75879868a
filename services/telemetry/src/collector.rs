//! Connects to the trace collector, and looks the collector's name up in a hosts file. Berth starts
//! before the cluster's DNS, so it cannot rely on DNS to resolve a Service's name.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use berth_client::HostsFile;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::environment;

/// The default timeout for exporting traces, as in the OpenTelemetry specification.
const TIMEOUT_MS: u64 = 10_000;

/// Creates a channel to the trace collector, which connects on first use. Must be called inside a
/// tokio runtime.
pub(crate) fn channel(
    url: &str,
    hosts_file: &Path,
) -> Result<Channel, Box<dyn Error + Send + Sync>> {
    let timeout_ms = environment::exporter("TIMEOUT").and_then(|text| text.parse().ok());
    let timeout = Duration::from_millis(timeout_ms.unwrap_or(TIMEOUT_MS));
    let mut endpoint = Endpoint::from_shared(url.to_owned())?
        .timeout(timeout)
        .connect_timeout(timeout);
    if url.starts_with("https://") {
        endpoint = endpoint.tls_config(environment::tls()?)?;
    }
    let hosts = HostsFile::open(Some(hosts_file))?;
    let connector = tower::service_fn(move |uri| connect(hosts.clone(), uri));
    Ok(endpoint.connect_with_connector_lazy(connector))
}

async fn connect(hosts: HostsFile, uri: Uri) -> io::Result<TokioIo<TcpStream>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let usual_port = if uri.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let port = uri.port_u16().unwrap_or(usual_port);
    let dial = |address| async move {
        match address {
            Some(address) => TcpStream::connect((address, port)).await,
            None => TcpStream::connect((host, port)).await,
        }
    };
    hosts.connect(host, dial).await.map(TokioIo::new)
}
