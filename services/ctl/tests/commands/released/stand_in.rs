//! A server of a release that answers every call, out of that release's descriptors.

use std::convert::Infallible;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use prost::bytes::Bytes;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use tonic::codegen::http::HeaderMap;

/// 2023-11-14T22:13:20.000Z
const WALL_MS: u64 = 1_700_000_000_000;
const BACKUP: &[u8] = b"a backup";

#[derive(Clone)]
pub struct StandIn {
    pub wire: DescriptorPool,
    /// Every field has a value of its own; else none has one, and each list has one thing.
    pub is_full: bool,
    pub endpoint: String,
}

/// There always is one page, and the sentences that `check` makes of differences may change.
fn is_left_out(field: &FieldDescriptor) -> bool {
    field.name() == "next_page_token" || field.full_name() == "berth.v1.Session.differences"
}

// === impl StandIn ===

impl StandIn {
    /// Serves on a free port until the test ends; its endpoint.
    pub fn serve(wire: &DescriptorPool, is_full: bool) -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let server = Self {
            wire: wire.clone(),
            is_full,
            endpoint: endpoint.clone(),
        };
        let answer = move |request: Request| server.clone().answer(request);
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
                let router = axum::Router::new().fallback(answer);
                axum::serve(listener, router).await.expect("it serves");
            });
        });
        endpoint
    }

    /// One message, which is also a whole stream.
    async fn answer(self, request: Request) -> Response {
        let path = request.uri().path().trim_start_matches('/').to_owned();
        let read = to_bytes(request.into_body(), usize::MAX).await;
        read.expect("a request");
        let (service, method) = path.split_once('/').expect("a method");
        let service = self.wire.get_service_by_name(service);
        let method =
            service.and_then(|service| service.methods().find(|known| known.name() == method));
        let message = method.map(|method| self.message(&method.output()).encode_to_vec());
        let status = if message.is_some() { "0" } else { "12" };
        let data = message.map(|message| {
            let length = u32::try_from(message.len()).expect("a short message");
            let head = [&[0][..], &length.to_be_bytes()].concat();
            Frame::data(Bytes::from([head, message].concat()))
        });
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", status.parse().expect("a number"));
        let frames = data.into_iter().chain([Frame::trailers(trailers)]);
        let body = StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>)));
        let response = Response::builder().header("content-type", "application/grpc");
        response.body(Body::new(body)).expect("a response")
    }

    fn message(&self, of: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(of.clone());
        for field in of.fields().filter(|field| !is_left_out(field)) {
            let value = self.same_always(&field).or_else(|| {
                let is_message_list = field.is_list() && matches!(field.kind(), Kind::Message(_));
                (self.is_full || is_message_list).then(|| self.value(&field))
            });
            let value = value.map(|value| {
                if field.is_list() {
                    Value::List(vec![value])
                } else {
                    value
                }
            });
            if let Some(value) = value {
                message.set_field(&field, value);
            }
        }
        message
    }

    /// Without these berthctl would ask for ever, or ask somebody else.
    fn same_always(&self, field: &FieldDescriptor) -> Option<Value> {
        let name = field.full_name().trim_start_matches("berth.v1.");
        Some(match name {
            "Member.client_endpoint" => Value::String(self.endpoint.clone()),
            "ClusterStatusResponse.highest_version" => Value::U32(9),
            "Member.id" | "MemberVersions.member_id" | "ClusterStatusResponse.member_id" => {
                Value::U64(7)
            }
            "ClusterStatusResponse.leader_id" | "ListMembersResponse.leader_id" if self.is_full => {
                Value::U64(7)
            }
            "VerifyHistoryResponse.done" => Value::Bool(true),
            "SaveSnapshotResponse.frames" => Value::Bytes(BACKUP.into()),
            "SaveSnapshotResponse.digest" => {
                Value::Bytes(blake3::hash(BACKUP).as_bytes().to_vec().into())
            }
            _ => return None,
        })
    }

    fn value(&self, field: &FieldDescriptor) -> Value {
        let (name, whole_name) = (field.name().to_owned(), field.full_name());
        if field.is_map() {
            let entry = (MapKey::String(name.clone()), Value::String(name));
            return Value::Map([entry].into());
        }
        let number = name.bytes().map(u32::from).sum::<u32>();
        let wall_ms = if name.contains("wall") { WALL_MS } else { 0 };
        match field.kind() {
            Kind::Message(message) => Value::Message(self.message(&message)),
            Kind::Enum(_) => Value::EnumNumber(2),
            Kind::Bool => Value::Bool(true),
            Kind::Uint32 => Value::U32(number),
            Kind::Uint64 => Value::U64(wall_ms + u64::from(number)),
            Kind::Double => Value::F64(number.into()),
            Kind::Sint32 => Value::I32(number.cast_signed()),
            Kind::String if whole_name.contains("StateCounts") => Value::String(number.to_string()),
            Kind::String => Value::String(name),
            other => panic!("{whole_name} is {other:?}, of which there was none"),
        }
    }
}
