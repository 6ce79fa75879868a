//! The `OTEL_*` variables, obeyed by a program that was told nothing else: this test's own, started again.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use berth_telemetry::{Options, init};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair};
use tonic::codec::CompressionEncoding;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Attributes of the resource, and the caller's key, of each request.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<BTreeMap<String, String>>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let key = request.metadata().get("x-key").cloned();
        let mut said = BTreeMap::new();
        if let Some(key) = key.and_then(|key| key.to_str().map(str::to_owned).ok()) {
            said.insert("x-key".to_owned(), key);
        }
        for resource in request.into_inner().resource_spans {
            let spans = resource.scope_spans.iter().flat_map(|scope| &scope.spans);
            let attributes: usize = spans.map(|span| span.attributes.len()).sum();
            said.insert("span attributes".to_owned(), attributes.to_string());
            for attribute in resource.resource.unwrap_or_default().attributes {
                if let Some(Value::StringValue(text)) = attribute.value.and_then(|any| any.value) {
                    said.insert(attribute.key, text);
                }
            }
        }
        self.0.lock().push(said);
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Serves over TLS on a thread of its own; its certificate is written to the file.
fn serve(collector: Collector, file: &Path, address: SocketAddr) -> SocketAddr {
    let key = KeyPair::generate().expect("a key");
    let parameters = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let certificate = parameters.self_signed(&key).expect("signed").pem();
    std::fs::write(file, &certificate).expect("written");
    let identity = Identity::from_pem(certificate, key.serialize_pem());
    let (told, bound) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let incoming = TcpIncoming::bind(address).expect("a port");
            told.send(incoming.local_addr().expect("an address"))
                .expect("someone waits");
            Server::builder()
                .tls_config(ServerTlsConfig::new().identity(identity))
                .expect("a good certificate")
                .add_service(
                    TraceServiceServer::new(collector).accept_compressed(CompressionEncoding::Gzip),
                )
                .serve_with_incoming(incoming)
                .await
                .expect("served");
        });
    });
    bound.recv().expect("an address")
}

fn child() {
    let guard = init(Options {
        hosts_file: std::env::var_os("HOSTS_FILE").map(Into::into),
        ..Options::new("berth-test")
    })
    .expect("started");
    tracing::info_span!(target: "berth_test", "call").in_scope(|| {});
    drop(guard);
}

/// What a program that runs with these variables says on stderr.
fn run(variables: &[(&str, &str)]) -> String {
    crate::run_as_child("environment::the_variables_are_obeyed", variables)
}

/// Promise: the SDKs' variables say where traces go, over TLS too, with which headers and names, and whether they go at all.
#[test]
fn the_variables_are_obeyed() {
    if crate::is_child() {
        return child();
    }
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str| folder.path().join(name).display().to_string();
    let (collector, strange) = (Collector::default(), Collector::default());
    let port = serve(collector.clone(), Path::new(&file("ca.pem")), ANY_PORT).port();
    serve(strange, Path::new(&file("strange.pem")), ANY_PORT);
    let (endpoint, authority) = (format!("https://localhost:{port}"), file("ca.pem"));
    let taken = || std::mem::take(&mut *collector.0.lock());
    let there = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", authority.as_str()),
    ];

    run(&there);
    let taken_first = taken();
    assert_eq!(taken_first[0]["service.name"], "berth-test");
    let more = [
        ("OTEL_SERVICE_NAME", "ipam"),
        ("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment=lab"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=seven"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
    ];
    run(&[&there[..], &more].concat());
    let said = taken().remove(0);
    for (key, value) in [
        ("service.name", "ipam"),
        ("deployment.environment", "lab"),
        ("x-key", "seven"),
    ] {
        assert_eq!(said.get(key).map(String::as_str), Some(value), "{said:?}");
    }

    for (name, value) in [
        ("OTEL_SDK_DISABLED", "true"),
        ("OTEL_TRACES_EXPORTER", "none"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ] {
        run(&[&there[..], &[(name, value)]].concat());
        assert_eq!(taken().len(), 0, "{name}");
    }
    let said = run(&[
        &there[..],
        &[("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")],
    ]
    .concat());
    assert!(said.contains("http/protobuf"), "{said}");
    let strange = file("strange.pem");
    let said = run(&[there[0], ("OTEL_EXPORTER_OTLP_CERTIFICATE", &strange)]);
    assert!(
        said.contains("cannot export traces to the collector"),
        "{said}"
    );
    assert_eq!(taken().len(), 0);
}

/// Promise: values follow the specification. Names have any case, exporters form a list, an empty
/// value is unset, a timeout of zero is unlimited, and an invalid value is ignored with a warning.
#[test]
fn values_follow_the_specification() {
    let folder = tempfile::tempdir().expect("a folder");
    let authority = folder.path().join("ca.pem");
    let collector = Collector::default();
    let port = serve(collector.clone(), &authority, ANY_PORT).port();
    let endpoint = format!("HTTPS://localhost:{port}");
    let export = |more: &[(&str, &str)]| {
        let there = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
            (
                "OTEL_EXPORTER_OTLP_CERTIFICATE",
                authority.to_str().unwrap(),
            ),
        ];
        let log = run(&[&there[..], more].concat());
        (collector.0.lock().pop(), log)
    };

    let (request, log) = export(&[
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "GRPC"),
        ("OTEL_TRACES_EXPORTER", "console, OTLP"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
        ("OTEL_BSP_EXPORT_TIMEOUT", "0"),
        ("OTEL_BSP_SCHEDULE_DELAY", "0"),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key = a%20b,"),
        ("OTEL_SERVICE_NAME", "first"),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=second,team=a%2Cb"),
        ("OTEL_ATTRIBUTE_COUNT_LIMIT", "1"),
    ]);
    let request = request.expect(&log);
    let values = ["x-key", "service.name", "team", "span attributes"].map(|key| &request[key]);
    assert_eq!(values, ["a b", "first", "a,b", "1"]);
    assert!(log.contains("console") && !log.contains("invalid"), "{log}");

    let invalid = [
        ("OTEL_SDK_DISABLED", "1"),
        ("OTEL_TRACES_EXPORTER", "oltp"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "tcp"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "zip"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "hidden"),
        ("OTEL_TRACES_SAMPLER_ARG", "-0.5"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "0"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "0"),
        ("OTEL_SPAN_EVENT_COUNT_LIMIT", "many"),
    ];
    let sampler = ("OTEL_TRACES_SAMPLER", "TraceIdRatio");
    let (request, log) = export(&[&invalid[..], &[sampler]].concat());
    assert!(request.is_some() && !log.contains("hidden"), "{log}");
    for (name, _) in invalid {
        assert!(log.contains(name), "{name}: {log}");
    }

    for silencing in [
        &[("OTEL_TRACES_SAMPLER", "ALWAYS_OFF")][..],
        &[sampler, ("OTEL_TRACES_SAMPLER_ARG", " 0 ")],
        &[("OTEL_TRACES_EXPORTER", "Zipkin")],
    ] {
        assert_eq!(export(silencing).0, None, "{silencing:?}");
    }
}

/// Promise: an endpoint without a scheme uses TLS and the hosts file. Control: without the file's
/// line, the name leads to a port that refuses connections.
#[test]
fn an_endpoint_without_a_scheme_uses_the_hosts_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str| folder.path().join(name).display().to_string();
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind(ANY_PORT).unwrap();
    let port = refusing.local_addr().unwrap().port();
    let collector = Collector::default();
    let authority = file("ca.pem");
    let address = ([127, 0, 0, 2], port).into();
    serve(collector.clone(), Path::new(&authority), address);
    let hosts = file("hosts");
    let endpoint = format!("localhost:{port}");
    for (lines, requests) in [("", 0), ("127.0.0.2 localhost\n", 1)] {
        std::fs::write(&hosts, lines).unwrap();
        let log = run(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", &authority),
            ("HOSTS_FILE", &hosts),
        ]);
        assert_eq!(collector.0.lock().len(), requests, "{log}");
    }
}
