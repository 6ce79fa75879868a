//! Decides whether spans go to a trace collector, and connects to it. The collector's name is also
//! looked up in a hosts file, because Berth starts before the cluster's DNS.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use berth_client::HostsFile;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper_util::rt::TokioIo;
use opentelemetry_otlp::{Compression, SpanExporter, WithExportConfig, WithTonicConfig};
use rustls::RootCertStore;
use tokio::net::TcpStream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Uri};

use crate::environment::{self, Environment, exporter_names, exporter_value};

/// The default timeout for exporting traces, as in the OpenTelemetry specification.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The specification's default collector for OTLP over gRPC.
const DEFAULT_ENDPOINT: &str = "http://localhost:4317";
/// The values of `OTEL_TRACES_EXPORTER` that the specification defines, other than `otlp`.
const OTHER_EXPORTERS: [&str; 5] = ["none", "console", "logging", "zipkin", "otlp/stdout"];

pub(crate) type AnyError = Box<dyn Error + Send + Sync>;

/// Returns the collector that the `OTEL_*` variables ask for, or `None` if they ask for none that
/// Berth supports.
pub(crate) fn configured_endpoint(environment: &mut Environment) -> Option<String> {
    let exporters = environment::value("OTEL_TRACES_EXPORTER").unwrap_or_default();
    let exporters = exporters.to_ascii_lowercase();
    let exporters = Vec::from_iter(environment::list(&exporters));
    for name in &exporters {
        if !["otlp", "none"].contains(name) {
            environment.warnings.push(format!(
                "OTEL_TRACES_EXPORTER names {name:?}, which Berth does not support; use otlp or none"
            ));
        }
    }
    let endpoint = exporter_value("ENDPOINT");
    let endpoint = if exporters.contains(&"otlp") {
        endpoint.unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned())
    } else if exporters.iter().any(|name| OTHER_EXPORTERS.contains(name)) {
        return None;
    } else {
        endpoint?
    };
    let protocols = [
        ("grpc", None),
        ("http/protobuf", Some("http/protobuf")),
        ("http/json", Some("http/json")),
    ];
    let protocol = environment.choice(&exporter_names("PROTOCOL"), &protocols);
    if let Some(unsupported) = protocol.flatten() {
        environment.warnings.push(format!(
            "trace export is disabled, because Berth does not support {unsupported}; set OTEL_EXPORTER_OTLP_PROTOCOL to grpc, \
             and use the collector's gRPC port"
        ));
        return None;
    }
    Some(endpoint)
}

/// Creates an exporter, which connects on first use. Must be called inside a tokio runtime.
pub(crate) fn exporter(
    environment: &mut Environment,
    endpoint: &str,
    hosts_file: Option<&Path>,
) -> Result<SpanExporter, AnyError> {
    let url = match endpoint.split_once("://") {
        Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
        None if environment.is_true(&exporter_names("INSECURE")) => format!("http://{endpoint}"),
        None => format!("https://{endpoint}"),
    };
    let timeout = environment.timeout(&exporter_names("TIMEOUT"));
    let timeout = timeout.unwrap_or(TIMEOUT);
    // The library's batch processor has no timeout, so its limit is applied to the request.
    let batch_timeout = environment.timeout(&["OTEL_BSP_EXPORT_TIMEOUT"]);
    let timeout = batch_timeout.map_or(timeout, |limit| limit.min(timeout));
    let headers = environment.pairs(&exporter_names("HEADERS"), |name, value| {
        let name = HeaderName::try_from(name).ok()?;
        Some((name, HeaderValue::try_from(value).ok()?))
    });
    let mut builder = SpanExporter::builder()
        .with_tonic()
        .with_channel(channel(url, timeout, hosts_file)?)
        .with_timeout(timeout)
        .with_metadata(MetadataMap::from_headers(HeaderMap::from_iter(headers)));
    let compressions = [("gzip", Some(Compression::Gzip)), ("none", None)];
    let compression = environment.choice(&exporter_names("COMPRESSION"), &compressions);
    if let Some(compression) = compression.flatten() {
        builder = builder.with_compression(compression);
    }
    Ok(builder.build()?)
}

fn channel(url: String, timeout: Duration, hosts_file: Option<&Path>) -> Result<Channel, AnyError> {
    let mut endpoint = Endpoint::from_shared(url.clone())?
        .timeout(timeout)
        .connect_timeout(timeout);
    if url.starts_with("https://") {
        endpoint = endpoint.tls_config(tls()?)?;
    }
    if hosts_file.is_none() {
        return Ok(endpoint.connect_lazy());
    }
    let hosts = HostsFile::open(hosts_file)?;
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

/// Builds the TLS configuration for an https collector, from the `OTEL_EXPORTER_OTLP_*` variables.
/// It trusts the CA in the variable `…_CERTIFICATE`, or else the system's CAs. If
/// `…_CLIENT_CERTIFICATE` and `…_CLIENT_KEY` are set, they are used as the client's identity.
fn tls() -> Result<ClientTlsConfig, String> {
    let read = |name: &str| {
        let path = exporter_value(name);
        let read = |path: String| {
            berth_conventions::input::pem_file(path.as_ref(), "BEGIN")
                .map_err(|error| format!("OTEL_EXPORTER_OTLP_{name}: {path}: {error}"))
        };
        path.map(read).transpose()
    };
    let tls = ClientTlsConfig::new();
    let tls = match read("CERTIFICATE")? {
        Some(authority) => tls.ca_certificate(Certificate::from_pem(authority)),
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            tls.trust_anchors(roots.roots)
        }
    };
    match (read("CLIENT_CERTIFICATE")?, read("CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
        (None, None) => Ok(tls),
        _ => Err("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY must be set together".to_owned()),
    }
}
