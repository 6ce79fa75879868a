//! Approves, signs or denies CertificateSigningRequests, according to the decision of
//! [`super::verdict`].

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use kube::api::PostParams;
use kube::runtime::watcher::Config;
use kube::{Api, ResourceExt};
use tracing::info;

use super::clients::Clients;
use super::secrets::Secrets;
use super::trouble::Trouble;
use super::verdict::{Order, Refusal, SIGNER, Verdict, has_condition, verdict};
use crate::cache::Cache;
use crate::events::{CLUSTER_EVENTS, warning};
use crate::failure::{FORBIDDEN, Failure, with_timeout};
use crate::runner::Runner;
use crate::terms::ConditionType;

/// How often all pending requests are processed again. This retries the requests whose update
/// Kubernetes rejected.
const RETRY_EVERY: Duration = Duration::from_secs(240);

/// Handles the CertificateSigningRequests that are addressed to Berth's signer.
pub struct Signer {
    requests: Api<CertificateSigningRequest>,
    events: Api<Event>,
    namespace: String,
    clients: Clients,
}

// === impl Signer ===

impl Signer {
    /// Creates a signer. `namespace` is the namespace in which the agents' pods run.
    pub fn new(kubernetes: &kube::Client, namespace: &str, clients: Clients) -> Self {
        Self {
            requests: Api::all(kubernetes.clone()),
            events: Api::namespaced(kubernetes.clone(), CLUSTER_EVENTS),
            namespace: namespace.to_owned(),
            clients,
        }
    }

    /// Watches Berth's CertificateSigningRequests forever, and handles each of them.
    pub async fn run(&self, secrets: &Secrets, runner: &Runner) -> Infallible {
        let ours = Config::default().fields(&format!("spec.signerName={SIGNER}"));
        let requests = Cache::start(runner, self.requests.clone(), ours, |_| {});
        let round = async || {
            // Continue after an error, so that one failing request does not block the others.
            let mut outcome = Ok(());
            for request in requests.list().await? {
                outcome = outcome.and(self.answer(request, secrets).await);
            }
            outcome
        };
        let task = runner.task("answer CertificateSigningRequests");
        task.on(requests.changes())
            .every(RETRY_EVERY)
            .run(round)
            .await
    }

    async fn answer(
        &self,
        request: CertificateSigningRequest,
        secrets: &Secrets,
    ) -> Result<(), Trouble> {
        let name = request.name_any();
        let answered = match verdict(&request, &self.namespace, &self.clients) {
            Verdict::Wait => return Ok(()),
            Verdict::Approve(reason) => self.approve(request, reason).await,
            Verdict::Sign(order) => self.sign(request, &order, secrets).await,
            Verdict::Refuse(refusal) => self.refuse(request, &refusal).await,
        };
        match answered {
            Err(Trouble::Kubernetes(Failure::Refused(status)))
                if status.code < 500 && status.code != FORBIDDEN =>
            {
                // Another client probably changed or deleted the request. If it still needs
                // handling, the watch triggers another round.
                let reason = status.message;
                info!(
                    name,
                    reason,
                    "skipped a CertificateSigningRequest because Kubernetes rejected the update; no action is needed unless this repeats"
                );
                Ok(())
            }
            answered => answered,
        }
    }

    async fn approve(
        &self,
        request: CertificateSigningRequest,
        reason: &str,
    ) -> Result<(), Trouble> {
        let message = "approved by berth-operator, because the requester's ServiceAccount may have the name in the certificate";
        self.add_condition(request, "approval", "Approved", reason, message)
            .await
    }

    async fn sign(
        &self,
        mut request: CertificateSigningRequest,
        order: &Order,
        secrets: &Secrets,
    ) -> Result<(), Trouble> {
        let authority = secrets.authorities().await?.client;
        let certificate = authority.sign(&order.subject, &order.key, order.lifetime)?;
        let status = request.status.get_or_insert_default();
        status.certificate = Some(ByteString(certificate.into_bytes()));
        self.write(&request, "status").await?;
        info!(name = order.subject.name, "signed a certificate");
        Ok(())
    }

    /// Marks the request as `Denied`, or as `Failed` if it has already been approved.
    async fn refuse(
        &self,
        request: CertificateSigningRequest,
        refusal: &Refusal,
    ) -> Result<(), Trouble> {
        let Refusal { reason, message } = refusal;
        let name = request.name_any();
        info!(name, reason, message, "denied a CertificateSigningRequest");
        let (part, kind) = if has_condition(&request, ConditionType::Approved) {
            ("status", "Failed")
        } else {
            ("approval", "Denied")
        };
        let event = event(&request, refusal);
        self.add_condition(request, part, kind, reason, message)
            .await?;
        // Also create an event, because `kubectl describe csr` shows events but not the condition's
        // message.
        with_timeout(self.events.create(&PostParams::default(), &event)).await?;
        Ok(())
    }

    async fn add_condition(
        &self,
        mut request: CertificateSigningRequest,
        part: &str,
        kind: &str,
        reason: &str,
        message: &str,
    ) -> Result<(), Trouble> {
        let status = request.status.get_or_insert_default();
        let conditions = status.conditions.get_or_insert_default();
        conditions.push(CertificateSigningRequestCondition {
            type_: kind.to_owned(),
            status: "True".to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            ..CertificateSigningRequestCondition::default()
        });
        self.write(&request, part).await
    }

    async fn write(&self, request: &CertificateSigningRequest, part: &str) -> Result<(), Trouble> {
        let name = request.name_any();
        let parameters = PostParams::default();
        let written = self
            .requests
            .replace_subresource(part, &name, &parameters, request);
        with_timeout(written).await?;
        Ok(())
    }
}

fn event(request: &CertificateSigningRequest, refusal: &Refusal) -> Event {
    let regarding = ObjectReference {
        api_version: Some("certificates.k8s.io/v1".to_owned()),
        kind: Some("CertificateSigningRequest".to_owned()),
        name: Some(request.name_any()),
        uid: request.uid(),
        ..ObjectReference::default()
    };
    warning(regarding, "Deny", refusal.reason, &refusal.message)
}
