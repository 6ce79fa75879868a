//! The gRPC service through which the operator reports the Kubernetes state (the "facts"), with one
//! stream per operator. Only the leader accepts these reports, because they are only kept in its
//! memory.

use crate::grpc::authorisation::Role;
use crate::grpc::decode;
use berth_domain::id::ClusterName;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::facts_server::Facts;
use berth_proto::v1::*;
use berthd_facts::Session;
use berthd_leader::Reads;
use berthd_replica::failure::Failure;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub struct FactsService {
    reads: Reads,
}

/// The report stream of one operator.
struct Source {
    reads: Reads,
    reports: Streaming<FactsReport>,
    session: Session,
}

// === impl FactsService ===

impl FactsService {
    pub fn new(reads: Reads) -> Self {
        Self { reads }
    }
}

#[tonic::async_trait]
impl Facts for FactsService {
    type ReportStream = BoxStream<'static, Result<FactsAck, Status>>;

    async fn report(
        &self,
        request: Request<Streaming<FactsReport>>,
    ) -> Result<Response<Self::ReportStream>, Status> {
        let (caller, mut reports) = super::split_request(request)?;
        let first = reports.message().await?.unwrap_or_default();
        let Some(Report::Begin(begin)) = &first.report else {
            let refusal = decode::invalid(
                "report",
                "berth-operator's report stream must start with a `begin` message; if this recurs, it is a bug in berth-operator, please \
                 report it",
            );
            return Err(Failure::Refused(refusal).into());
        };
        let is_load_test = ClusterName::new(&begin.cluster).is_ok_and(|name| name.is_load_test());
        if caller.role == Role::Admin && !is_load_test {
            return Err(Status::from(Failure::Denied {
                principal: caller.principal.to_string(),
                what: "report a real cluster's Kubernetes objects; use a certificate with the role operator".into(),
            }));
        }
        // Confirm with a quorum that this replica is still the leader. If a former leader accepted
        // the stream, the real leader would never get the operator's reports.
        self.reads.read(|_| ()).await?;
        let session = self.reads.facts().begin(begin)?;
        let source = Source {
            reads: self.reads.clone(),
            reports,
            session,
        };
        let clock_ms = self.reads.facts().now_ms();
        let begun = stream::once(async move {
            Ok(FactsAck {
                version: first.version,
                clock_ms,
            })
        });
        let acks = stream::try_unfold(source, |mut source| async {
            match source.next().await? {
                Some(ack) => Ok::<_, Status>(Some((ack, source))),
                None => {
                    source.session.end();
                    Ok(None)
                }
            }
        });
        Ok(Response::new(begun.chain(acks).boxed()))
    }
}

// === impl Source ===

impl Source {
    /// Receives and applies the next report, and returns its acknowledgement. Returns `None` when
    /// the operator has ended its stream.
    async fn next(&mut self) -> Result<Option<FactsAck>, Status> {
        let report = tokio::select! {
            report = self.reports.message() => report?,
            // End the stream as soon as this replica loses the leadership. Otherwise the operator
            // would only notice with its next report, which can be half a minute later.
            failure = self.reads.wait_until_not_leader() => return Err(failure.into()),
        };
        let Some(report) = report else {
            return Ok(None);
        };
        let version = self.session.report(report)?;
        let clock_ms = self.reads.facts().now_ms();
        Ok(Some(FactsAck { version, clock_ms }))
    }
}
