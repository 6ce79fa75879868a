//! What stock gRPC clients expect of a server, and what released clients expect in its place.

use crate::harness::*;
use berth_client::http2::encode;
use berth_proto::v1;
use bytes::Bytes;
use http::{Request, StatusCode};
use prost::Message;
use tonic::{Code, Status};

const GO: (&str, &str) = ("user-agent", "grpc-go/1.61.0");
const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// `google.rpc.Status`, declared a second time on purpose.
#[derive(Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(message, repeated, tag = "3")]
    details: Vec<prost_types::Any>,
}

/// Sends exactly these headers. The HTTP status, and gRPC's from the headers or the trailers.
async fn call(
    berthd: &Berthd,
    method: &str,
    headers: &[(&str, &str)],
    body: Bytes,
) -> (StatusCode, Option<Status>) {
    let socket = tokio::net::TcpStream::connect(berthd.client.trim_start_matches("http://"));
    let handshake = h2::client::handshake(socket.await.expect("connected"));
    let (mut sender, connection) = handshake.await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = Request::post(format!("{}/{method}", berthd.client));
    let request = headers.iter().fold(request, |request, (name, value)| {
        request.header(*name, *value)
    });
    let sent = sender.send_request(request.body(()).expect("a request"), false);
    let (response, mut stream) = sent.expect("sent");
    // A refusal may come first.
    drop(stream.send_data(body, true));
    let (head, mut body) = response.await.expect("answered").into_parts();
    if body.is_end_stream() {
        return (head.status, Status::from_header_map(&head.headers));
    }
    while let Some(Ok(data)) = body.data().await {
        // An answer may be larger than HTTP/2's initial window.
        drop(body.flow_control().release_capacity(data.len()));
    }
    let trailers = body.trailers().await.expect("whole");
    (
        head.status,
        trailers.as_ref().and_then(Status::from_header_map),
    )
}

fn standard_refusal(status: &Status) -> v1::Refusal {
    let details = RpcStatus::decode(status.details()).expect("a google.rpc.Status");
    assert_eq!(details.code, status.code() as i32);
    assert_eq!(
        details.details[0].type_url,
        "type.googleapis.com/berth.v1.Refusal"
    );
    v1::Refusal::decode(&details.details[0].value[..]).expect("a refusal")
}

/// Promise: a stock client gets a `google.rpc.Status` with the call's code, and both releases' clients the bare refusal.
#[tokio::test]
async fn each_caller_gets_its_form_of_a_refusal() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    for method in ["berth.v1.Allocator/Allocate", "berth.v1.Admin/GetNode"] {
        let refused = async |agent| {
            let (_, status) = call(&berthd, method, &[agent, GRPC], encode(&())).await;
            status.expect("a status")
        };
        let status = refused(GO).await;
        let standard = standard_refusal(&status);
        assert_eq!(standard.code(), v1::RefusalCode::Invalid);
        assert_eq!(
            berth_client::details::refusal(&status).as_ref(),
            Some(&standard)
        );
        // Berth's own clients, and any other client that is built on tonic.
        for agent in ["berth/0.9.0 tonic/0.14.9", "berth/0.9.0", "tonic/0.14.9"] {
            assert_eq!(refusal(&refused(("user-agent", agent)).await), standard);
        }
    }
}

/// Promise: a refusal that ends a stream has the standard form too.
#[tokio::test]
async fn a_streams_refusal_has_the_standard_form() {
    use v1::facts_report::Report;
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let begin = encode(&v1::FactsReport {
        version: 1,
        report: Some(Report::Begin(v1::FactsBegin {
            cluster: "main".into(),
            source: "test".into(),
            epoch: 1,
            ..Default::default()
        })),
    });
    let twice = begin.repeat(2).into();
    let (_, status) = call(&berthd, "berth.v1.Facts/Report", &[GO, GRPC], twice).await;
    standard_refusal(&status.expect("a status"));
}

/// Promise: deadlines end streams, and oversized messages and other content types get the protocol's codes.
#[tokio::test]
async fn errors_have_the_protocols_codes() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let code = |(_, status): (StatusCode, Option<Status>)| status.expect("a status").code();
    let watch = v1::WatchNetworkRequest {
        node: "worker-1".into(),
        ..Default::default()
    };
    for (method, body) in [
        ("berth.v1.Network/Watch", encode(&watch)),
        ("grpc.health.v1.Health/Watch", encode(&())),
    ] {
        let ended = call(&berthd, method, &[GO, GRPC, ("grpc-timeout", "1S")], body).await;
        assert_eq!(code(ended), Code::DeadlineExceeded, "{method}");
    }
    for method in ["berth.v1.Allocator/Allocate", "berth.v1.Admin/GetNode"] {
        let large = encode(&"x".repeat(70_000));
        let refused = call(&berthd, method, &[GO, GRPC], large).await;
        assert_eq!(code(refused), Code::ResourceExhausted, "{method}");
    }
    for (kind, expected) in [
        ("application/grpc+proto", StatusCode::OK),
        ("application/grpc; charset=utf-8", StatusCode::OK),
        ("application/grpc+json", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        ("application/grpc-web", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        ("text/plain", StatusCode::UNSUPPORTED_MEDIA_TYPE),
    ] {
        let headers = [GO, ("content-type", kind)];
        let answer = call(&berthd, "berth.v1.Admin/ListNodes", &headers, encode(&())).await;
        assert_eq!(answer.0, expected, "{kind}");
    }
}

/// Promise: tools that know only reflection v1alpha are served.
#[tokio::test]
async fn reflection_v1alpha_is_served() {
    use tonic_reflection::pb::v1alpha::ServerReflectionRequest;
    use tonic_reflection::pb::v1alpha::server_reflection_request::MessageRequest;
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let request = encode(&ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::FileContainingSymbol(
            "berth.v1.Admin".into(),
        )),
    });
    let method = "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";
    let (_, status) = call(&berthd, method, &[GO, GRPC], request).await;
    assert_eq!(status.expect("a status").code(), Code::Ok);
}
