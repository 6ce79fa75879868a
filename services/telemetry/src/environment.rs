//! The `OTEL_*` variables that every OpenTelemetry SDK obeys, as far as the library beneath leaves them to its caller. The others (headers,
//! timeout, compression, sampler, limits, batches, the resource) it reads itself.

use std::env::var;

use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use rustls::RootCertStore;

/// Whether and where the environment wants traces sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Wish {
    /// It says nothing, or says no.
    Nowhere,
    /// Here; none = where collectors listen by default.
    To(Option<String>),
    /// In a way that we do not speak: which.
    Otherwise(String),
}

/// A variable that is set; an empty one is none (the specification says so).
pub fn value(name: &str) -> Option<String> {
    let text = var(name).ok()?;
    let text = text.trim();
    (!text.is_empty()).then(|| text.to_owned())
}

/// A variable of the exporter: the one for traces, else the one for all signals.
pub fn exporter(name: &str) -> Option<String> {
    let own = value(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"));
    own.or_else(|| value(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// `OTEL_SDK_DISABLED`: nothing is sent, whoever wants it.
pub fn is_disabled() -> bool {
    value("OTEL_SDK_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// See [`Wish`].
pub fn wish() -> Wish {
    let chosen = value("OTEL_TRACES_EXPORTER").map(|text| text.to_ascii_lowercase());
    let endpoint = exporter("ENDPOINT");
    match chosen.as_deref() {
        Some("none") => return Wish::Nowhere,
        None if endpoint.is_none() => return Wish::Nowhere,
        None | Some("otlp") => {}
        Some(other) => return Wish::Otherwise(format!("OTEL_TRACES_EXPORTER is {other:?}")),
    }
    match exporter("PROTOCOL") {
        Some(protocol) if protocol != "grpc" => {
            Wish::Otherwise(format!("OTEL_EXPORTER_OTLP_PROTOCOL is {protocol:?}"))
        }
        _ => Wish::To(endpoint),
    }
}

/// For a collector over https: trusted is the authority in `…_CERTIFICATE`, else those of the system. `…_CLIENT_CERTIFICATE` and
/// `…_CLIENT_KEY` are shown to it.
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
