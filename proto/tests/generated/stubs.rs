//! Writes each service's client and server. They have the interface of tonic's own stubs; `src/rpc.rs` says why they replace them.

use prost_build::{Method, Service, ServiceGenerator};

pub struct Stubs;

impl ServiceGenerator for Stubs {
    fn generate(&mut self, service: Service, out: &mut String) {
        let name = &service.name;
        let word = |(at, letter): (usize, char)| {
            if at > 0 && letter.is_uppercase() {
                format!("_{letter}")
            } else {
                letter.to_string()
            }
        };
        let module = String::from_iter(name.char_indices().map(word)).to_lowercase();
        let full_name = format!("{}.{}", service.package, service.proto_name);
        let methods = |write: fn(&Method, &str) -> String| -> String {
            let item =
                |method: &Method| write(method, &format!("/{full_name}/{}", method.proto_name));
            service.methods.iter().map(item).collect()
        };
        out.push_str(
            &MODULES
                .replace("$module", &module)
                .replace("$Name", name)
                .replace("$full_name", &full_name)
                .replace("$calls", &methods(call))
                .replace("$declarations", &methods(declaration))
                .replace("$routes", &methods(route)),
        );
    }
}

const MODULES: &str = r#"
pub mod $module_client {
    use crate::rpc;
    #[derive(Clone, Debug)]
    pub struct $NameClient<T>(tonic::client::Grpc<T>);
    impl<T: rpc::Transport> $NameClient<T> {
        pub fn new(channel: T) -> Self { Self(tonic::client::Grpc::new(channel)) }
        pub fn max_decoding_message_size(self, bytes: usize) -> Self { Self(self.0.max_decoding_message_size(bytes)) }
        pub fn max_encoding_message_size(self, bytes: usize) -> Self { Self(self.0.max_encoding_message_size(bytes)) }
        $calls
    }
}
pub mod $module_server {
    use crate::rpc;
    use tonic::codegen::*;
    #[async_trait]
    pub trait $Name: Send + Sync + 'static { $declarations }
    #[derive(Debug)]
    pub struct $NameServer<T>(Arc<T>, rpc::Limits);
    impl<T> $NameServer<T> {
        pub fn new(service: T) -> Self { Self(Arc::new(service), rpc::Limits::default()) }
        pub fn max_decoding_message_size(mut self, bytes: usize) -> Self { self.1.decoding = Some(bytes); self }
        pub fn max_encoding_message_size(mut self, bytes: usize) -> Self { self.1.encoding = Some(bytes); self }
    }
    impl<T> Clone for $NameServer<T> {
        fn clone(&self) -> Self { Self(Arc::clone(&self.0), self.1) }
    }
    impl<T> tonic::server::NamedService for $NameServer<T> { const NAME: &'static str = "$full_name"; }
    impl<T: $Name> Service<http::Request<tonic::body::Body>> for $NameServer<T> {
        type Response = http::Response<tonic::body::Body>;
        type Error = std::convert::Infallible;
        type Future = rpc::HttpFuture;
        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> { Poll::Ready(Ok(())) }
        fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
            let Self(service, limits) = self.clone();
            match request.uri().path() { $routes _ => rpc::unimplemented() }
        }
    }
}"#;

/// The method of tonic's `Grpc` for this kind of call.
fn kind(method: &Method) -> &'static str {
    match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_streaming",
        (true, false) => "client_streaming",
        (true, true) => "streaming",
    }
}

fn received(message: &str, is_stream: bool) -> String {
    if is_stream {
        format!("tonic::Streaming<super::{message}>")
    } else {
        format!("super::{message}")
    }
}

fn call(method: &Method, path: &str) -> String {
    let Method {
        name, input_type, ..
    } = method;
    let output = received(&method.output_type, method.server_streaming);
    let (input, request) = if method.client_streaming {
        (
            format!("IntoStreamingRequest<Message = super::{input_type}>"),
            "request.into_streaming_request()",
        )
    } else {
        (
            format!("IntoRequest<super::{input_type}>"),
            "request.into_request()",
        )
    };
    let body = match kind(method) {
        "unary" => format!(
            "rpc::decode_response(rpc::call_unary(&mut self.0, {path:?}, {request}.map(rpc::encode)).await?)"
        ),
        kind => format!(
            "rpc::ready(&mut self.0).await?;
            let path = tonic::codegen::http::uri::PathAndQuery::from_static({path:?});
            self.0.{kind}({request}, path, tonic_prost::ProstCodec::default()).await"
        ),
    };
    let mut comments = String::new();
    method.comments.append_with_indent(0, &mut comments);
    format!(
        "\n{comments} pub async fn {name}(&mut self, request: impl tonic::{input}) -> rpc::Reply<{output}> {{ {body} }}"
    )
}

fn declaration(method: &Method, _: &str) -> String {
    let Method {
        name,
        proto_name,
        output_type,
        ..
    } = method;
    let input = received(&method.input_type, method.client_streaming);
    let head = format!("async fn {name}(&self, request: tonic::Request<{input}>)");
    if method.server_streaming {
        format!(
            "type {proto_name}Stream: tokio_stream::Stream<Item = Result<super::{output_type}, tonic::Status>> + Send + 'static;
            {head} -> rpc::Reply<Self::{proto_name}Stream>;"
        )
    } else {
        format!("{head} -> rpc::Reply<super::{output_type}>;")
    }
}

fn route(method: &Method, path: &str) -> String {
    let name = &method.name;
    match kind(method) {
        "unary" => format!(
            "{path:?} => rpc::serve_unary(limits, request, rpc::Handler(Box::new(move |request| {{
                let service = Arc::clone(&service);
                Box::pin(async move {{ Ok(service.{name}(rpc::decode_request(request)?).await?.map(rpc::encode)) }})
            }}))),"
        ),
        kind => format!(
            "{path:?} => Box::pin(async move {{
                let handler = rpc::Handler(Box::new(move |request| {{
                    let service = Arc::clone(&service);
                    Box::pin(async move {{ service.{name}(request).await }})
                }}));
                Ok(limits.server(tonic_prost::ProstCodec::default()).{kind}(handler, request).await)
            }}),"
        ),
    }
}
