//! Answers CertificateSigningRequests as [`super::verdict`] says.

use std::convert::Infallible;
use std::time::Duration;

use futures::TryStreamExt;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, PostParams, WatchParams};
use kube::core::WatchEvent;
use kube::{Api, ResourceExt};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::clients::Clients;
use super::secrets::Secrets;
use super::trouble::Trouble;
use super::verdict::{Order, Refusal, SIGNER, Verdict, has, verdict};
use crate::chain;
use crate::events::warning;
use crate::failure::{Failure, within};
use crate::pauses::Pauses;

/// Then everything is looked at anew, which also shows that the server lives.
const WATCH_SECONDS: u32 = 240;
const SILENT_FOR: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 10);
/// Where Kubernetes keeps the events of what is in no namespace.
const EVENTS: &str = "default";

/// For one cluster.
pub struct Signer {
    requests: Api<CertificateSigningRequest>,
    events: Api<Event>,
    namespace: String,
    clients: Clients,
}

// === impl Signer ===

impl Signer {
    /// The agents' pods are in this namespace.
    pub fn new(kubernetes: &kube::Client, namespace: &str, clients: Clients) -> Self {
        Self {
            requests: Api::all(kubernetes.clone()),
            events: Api::namespaced(kubernetes.clone(), EVENTS),
            namespace: namespace.to_owned(),
            clients,
        }
    }

    /// Answers every request, for ever.
    pub async fn run(&self, secrets: &Secrets) -> Infallible {
        let mut pauses = Pauses::new();
        loop {
            let began = Instant::now();
            if let Err(trouble) = self.follow(secrets).await {
                let trouble = chain(&trouble);
                warn!(
                    trouble,
                    "cannot process CertificateSigningRequests; trying again"
                );
            }
            sleep(pauses.after(began.elapsed())).await;
        }
    }

    async fn follow(&self, secrets: &Secrets) -> Result<(), Trouble> {
        let ours = format!("spec.signerName={SIGNER}");
        let list = within(self.requests.list(&ListParams::default().fields(&ours))).await?;
        for request in list.items {
            self.answer(request, secrets).await?;
        }
        let parameters = WatchParams::default().fields(&ours).timeout(WATCH_SECONDS);
        let version = list.metadata.resource_version.unwrap_or_default();
        let changes = within(self.requests.watch(&parameters, &version)).await?;
        let mut changes = std::pin::pin!(changes);
        let mut next = async || {
            let next = timeout(SILENT_FOR, changes.try_next()).await;
            Ok::<_, Failure>(next??)
        };
        while let Some(change) = next().await? {
            match change {
                WatchEvent::Added(request) | WatchEvent::Modified(request) => {
                    self.answer(request, secrets).await?;
                }
                WatchEvent::Error(status) => return Err(Failure::Refused(status).into()),
                WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => {}
            }
        }
        Ok(())
    }

    /// What Kubernetes refuses of one request must not hold up the others.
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
            Err(Trouble::Kubernetes(Failure::Refused(status))) if status.code < 500 => {
                // Somebody else changed or deleted it: the watch shows that, if there is anything left to do.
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
        let approved = ("approval", "Approved");
        self.conclude(request, approved, (reason, message)).await
    }

    async fn sign(
        &self,
        mut request: CertificateSigningRequest,
        order: &Order,
        secrets: &Secrets,
    ) -> Result<(), Trouble> {
        let authority = secrets.authorities().await?.client;
        let certificate = authority.sign(&order.subject, &order.key, order.lives)?;
        let status = request.status.get_or_insert_default();
        status.certificate = Some(ByteString(certificate.into_bytes()));
        self.write(&request, "status").await?;
        info!(name = order.subject.name, "signed a certificate");
        Ok(())
    }

    /// Denied, or failed if somebody has approved it.
    async fn refuse(
        &self,
        request: CertificateSigningRequest,
        refusal: &Refusal,
    ) -> Result<(), Trouble> {
        let Refusal { reason, message } = refusal;
        let name = request.name_any();
        info!(name, reason, message, "denied a CertificateSigningRequest");
        let denied = match has(&request, "Approved") {
            true => ("status", "Failed"),
            false => ("approval", "Denied"),
        };
        let event = event(&request, refusal);
        self.conclude(request, denied, (*reason, message.as_str()))
            .await?;
        // `kubectl describe csr` shows events alone.
        within(self.events.create(&PostParams::default(), &event)).await?;
        Ok(())
    }

    async fn conclude(
        &self,
        mut request: CertificateSigningRequest,
        (part, kind): (&str, &str),
        (reason, message): (&str, &str),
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
        let (name, parameters) = (request.name_any(), PostParams::default());
        let written = self
            .requests
            .replace_subresource(part, &name, &parameters, request);
        within(written).await?;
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
    warning(regarding, ("Deny", refusal.reason), &refusal.message)
}
