//! A server that notes what it is asked and answers from a script.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use berth_proto::v1::admin_server::AdminServer;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::facts_server::{Facts, FactsServer};
use berth_proto::v1::*;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::bytes::Bytes;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_stream::{Stream, StreamExt};
use tonic::codegen::http::HeaderMap;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

/// What was asked, in order, as Rust shows it.
pub type Asked = Arc<Mutex<Vec<String>>>;

#[derive(Clone, Default)]
pub struct StandIn {
    pub asked: Asked,
    /// What `ledger_digest` answers.
    pub digest: &'static str,
}

/// Answers `ListWarnings` with an empty message. The rest of the service `Usage` is missing.
async fn no_findings(_request: Bytes) -> axum::response::Response {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().expect("a number"));
    let frames = [
        Frame::data(Bytes::from(vec![0_u8; 5])),
        Frame::trailers(trailers),
    ];
    let body = StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>)));
    let response = axum::response::Response::builder().header("content-type", "application/grpc");
    response
        .body(axum::body::Body::new(body))
        .expect("a response")
}

// === impl StandIn ===

impl StandIn {
    /// Serves on a free port until the test ends; its endpoint.
    pub fn serve(self) -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
                let routes = Routes::new(AdminServer::new(self.clone()))
                    .add_service(FactsServer::new(self))
                    .into_axum_router()
                    .route(
                        "/berth.v1.Usage/ListWarnings",
                        axum::routing::post(no_findings),
                    );
                let server = tonic::transport::Server::builder().add_routes(Routes::from(routes));
                server
                    .serve_with_incoming(TcpListenerStream::new(listener))
                    .await
                    .expect("it serves");
            });
        });
        endpoint
    }

    fn note(&self, request: &dyn std::fmt::Debug) {
        self.asked
            .lock()
            .expect("no panic under it")
            .push(format!("{request:?}"));
    }
}

fn refused() -> Status {
    let refusal = Refusal {
        code: RefusalCode::Overlap.into(),
        message: "10.0.3.0/24 overlaps zone-b's 10.0.0.0/16".to_owned(),
        field: "ipv4_cidr".to_owned(),
        ..Refusal::default()
    };
    let details = prost::Message::encode_to_vec(&refusal);
    Status::with_details(tonic::Code::AlreadyExists, refusal.message, details.into())
}

berth_testkit_core::fake_admin!(StandIn);

#[tonic::async_trait]
impl FakeAdmin for StandIn {
    fn refuse(&self, request: &dyn std::fmt::Debug) -> Status {
        self.note(request);
        Status::unimplemented("the stand-in has no answer to that")
    }

    async fn create_v_switch(
        &self,
        request: Request<CreateVSwitchRequest>,
    ) -> Result<Response<VSwitch>, Status> {
        self.note(request.get_ref());
        Err(refused())
    }

    async fn register_node(
        &self,
        request: Request<RegisterNodeRequest>,
    ) -> Result<Response<Node>, Status> {
        self.note(request.get_ref());
        let RegisterNodeRequest { name, identity, .. } = request.into_inner();
        Ok(Response::new(Node {
            name,
            identity,
            ..Node::default()
        }))
    }

    /// Two pages of one node each.
    async fn list_nodes(
        &self,
        request: Request<ListNodesRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        let first = request.get_ref().page_token.is_empty();
        let (name, next) = if first {
            ("worker-1", "more")
        } else {
            ("worker-2", "")
        };
        let node = Node {
            name: name.to_owned(),
            ..Node::default()
        };
        Ok(Response::new(ListNodesResponse {
            nodes: vec![node],
            next_page_token: next.to_owned(),
            revision: 7,
        }))
    }

    /// Three events, a page of two and a page of one.
    async fn list_history(
        &self,
        request: Request<ListHistoryRequest>,
    ) -> Result<Response<ListHistoryResponse>, Status> {
        self.note(request.get_ref());
        let group = |revision| EventGroup {
            revision,
            ..EventGroup::default()
        };
        let (groups, more) = match request.get_ref().after_revision {
            0 => (vec![group(1), group(2)], true),
            _ => (vec![group(3)], false),
        };
        Ok(Response::new(ListHistoryResponse {
            groups,
            more,
            revision: 3,
            ..Default::default()
        }))
    }

    /// A running static pod, whose namespace is quoted in a finding and in its claim's description.
    async fn explain_pod(
        &self,
        request: Request<ExplainPodRequest>,
    ) -> Result<Response<ExplainPodResponse>, Status> {
        self.note(request.get_ref());
        let quoted = request.into_inner().namespace;
        let claim = Claim {
            name: "default/shop/db-0".into(),
            description: quoted.clone(),
            policy: "never".into(),
            state: "bound".into(),
            awaits: "the old pod's DEL".into(),
            failover: Some(Failover {
                is_automatic: true,
                explanation: "automatic".into(),
            }),
            ..Claim::default()
        };
        Ok(Response::new(ExplainPodResponse {
            findings: vec![
                format!("vSwitch {quoted} does not exist."),
                "The address is in use.".into(),
            ],
            outside: vec![format!("Hosts see {quoted}.")],
            allocations: vec![Allocation::default()],
            claim: Some(claim),
            ..Default::default()
        }))
    }

    /// The stand-in has no claims.
    async fn list_claims(
        &self,
        _: Request<ListClaimsRequest>,
    ) -> Result<Response<ListClaimsResponse>, Status> {
        Ok(Response::new(ListClaimsResponse::default()))
    }

    async fn who_has(
        &self,
        request: Request<WhoHasRequest>,
    ) -> Result<Response<WhoHasResponse>, Status> {
        self.note(request.get_ref());
        Ok(Response::new(WhoHasResponse::default()))
    }

    async fn ledger_digest(
        &self,
        _: Request<LedgerDigestRequest>,
    ) -> Result<Response<LedgerDigestResponse>, Status> {
        let digest = self.digest.to_owned();
        Ok(Response::new(LedgerDigestResponse {
            applied_index: 5,
            digest,
            ..LedgerDigestResponse::default()
        }))
    }

    /// Refuses every plan with a node pool.
    async fn validate_plan(
        &self,
        request: Request<ValidatePlanRequest>,
    ) -> Result<Response<ValidatePlanResponse>, Status> {
        self.note(request.get_ref());
        let finding = |pool: &PlannedNodePool| PlanFinding {
            severity: "refused".to_owned(),
            code: "type_unknown".to_owned(),
            message: format!("node pool {}: no such type", pool.name),
        };
        let findings = request.get_ref().pools.iter().map(finding).collect();
        Ok(Response::new(ValidatePlanResponse { findings }))
    }

    /// One ENI that the ledger does not know.
    async fn compare_cloud(
        &self,
        _: Request<CompareCloudRequest>,
    ) -> Result<Response<CompareCloudResponse>, Status> {
        let orphan = CloudDifference {
            kind: "orphan".to_owned(),
            eni: "eni-0abc".to_owned(),
            what: "no row of the ledger knows it".to_owned(),
            repair: "nothing: it goes by itself".to_owned(),
            ..CloudDifference::default()
        };
        Ok(Response::new(CompareCloudResponse {
            looked: true,
            differences: vec![orphan],
            ..CompareCloudResponse::default()
        }))
    }
}

#[tonic::async_trait]
impl Facts for StandIn {
    type ReportStream = Pin<Box<dyn Stream<Item = Result<FactsAck, Status>> + Send>>;

    /// Acknowledges everything.
    async fn report(
        &self,
        request: Request<Streaming<FactsReport>>,
    ) -> Result<Response<Self::ReportStream>, Status> {
        let server = self.clone();
        let acknowledge = move |report: Result<FactsReport, Status>| {
            let report = report?;
            if let Some(Report::Pod(_) | Report::Node(_) | Report::Synced(_)) = &report.report {
                server.note(&report.report);
            }
            Ok(FactsAck {
                clock_ms: 0,
                version: report.version,
            })
        };
        Ok(Response::new(Box::pin(
            request.into_inner().map(acknowledge),
        )))
    }
}
