//! The gRPC reflection service. It is rarely used, so its descriptors are decoded at the first call
//! instead of at startup.

use berth_proto::DESCRIPTORS;
use futures::future::{Either, Ready, ready};
use http::{Request, Response};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic_reflection::server::{Builder, Error};

/// Adds both versions of the reflection service (v1 and v1alpha) to the routes.
pub fn add_to(routes: Routes) -> Routes {
    routes
        .add_service(Lazy::new(|| builder().build_v1()))
        .add_service(Lazy::new(|| builder().build_v1alpha()))
}

fn builder() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Wraps a generated gRPC server, and builds it at its first call.
#[derive(Clone)]
struct Lazy<S>(Arc<LazyLock<Result<S, Error>>>);

impl<S> Lazy<S> {
    fn new(build: fn() -> Result<S, Error>) -> Self {
        Self(Arc::new(LazyLock::new(build)))
    }
}

impl<S: NamedService> NamedService for Lazy<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Lazy<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // Generated gRPC servers are always ready, so there is no need to build the inner one here.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &**self.0 {
            Ok(service) => Either::Left(service.clone().call(request)),
            Err(error) => {
                let status = Status::internal(format!(
                    "cannot load the API descriptors for gRPC reflection (this is a bug, please report it): {error}"
                ));
                Either::Right(ready(Ok(status.into_http())))
            }
        }
    }
}
