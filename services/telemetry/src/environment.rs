//! Reads the standard `OTEL_*` environment variables that the OpenTelemetry library does not read
//! itself. The library handles those for headers, timeout, compression, sampler, limits, batching
//! and the resource.

use std::env::var;

use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use rustls::RootCertStore;

/// Whether and where the `OTEL_*` environment variables ask for traces to be exported.
#[derive(Debug, PartialEq, Eq)]
pub enum ExportTarget {
    /// Trace export is not configured, or is turned off.
    Nowhere,
    /// Export to this endpoint, or to the default collector address if it is `None`.
    To(Option<String>),
    /// The variables ask for an exporter or protocol that we do not support. The string names the
    /// setting.
    Unsupported(String),
}

/// Returns the value of an environment variable. An empty value counts as unset, as the
/// OpenTelemetry specification requires.
pub fn value(name: &str) -> Option<String> {
    let text = var(name).ok()?;
    let trimmed = text.trim();
    (!trimmed.is_empty()).then(|| trimmed.to_owned())
}

/// Returns a setting of the OTLP exporter. It reads `OTEL_EXPORTER_OTLP_TRACES_<name>`, and falls
/// back to `OTEL_EXPORTER_OTLP_<name>`.
pub fn exporter(name: &str) -> Option<String> {
    let own = value(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"));
    own.or_else(|| value(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// Returns true if `OTEL_SDK_DISABLED` is set to true, which disables trace export regardless of
/// any other setting.
pub fn is_disabled() -> bool {
    value("OTEL_SDK_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// Determines from the environment variables whether and where to export traces.
pub fn export_target() -> ExportTarget {
    let chosen = value("OTEL_TRACES_EXPORTER").map(|text| text.to_ascii_lowercase());
    let endpoint = exporter("ENDPOINT");
    match chosen.as_deref() {
        Some("none") => return ExportTarget::Nowhere,
        None if endpoint.is_none() => return ExportTarget::Nowhere,
        None | Some("otlp") => {}
        Some(other) => {
            return ExportTarget::Unsupported(format!("OTEL_TRACES_EXPORTER is {other:?}"));
        }
    }
    match exporter("PROTOCOL") {
        Some(protocol) if protocol != "grpc" => {
            ExportTarget::Unsupported(format!("OTEL_EXPORTER_OTLP_PROTOCOL is {protocol:?}"))
        }
        _ => ExportTarget::To(endpoint),
    }
}

/// Builds the TLS configuration for an https collector, from the `OTEL_EXPORTER_OTLP_*` variables.
/// It trusts the CA in the variable `…_CERTIFICATE`, or else the system's CAs. If
/// `…_CLIENT_CERTIFICATE` and `…_CLIENT_KEY` are set, they are used as the client's identity.
pub fn tls() -> Result<ClientTlsConfig, String> {
    let read = |name: &str| {
        let path = exporter(name);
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
