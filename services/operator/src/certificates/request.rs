//! Requests and renews the client certificate of a node or an observer (a read-only client). It
//! uses a CertificateSigningRequest, in which Kubernetes records which pod made the request.
//!
//! While the saved certificate is valid, neither Kubernetes nor the operator has to be up.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_client::{Client, Options, TlsFiles, agent_reports_revocation, request_id};
use berth_proto::v1::StatusRequest;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use kube::Api;
use kube::api::PostParams;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::authority::{CertificateStatus, Identity, Subject, status_by_dates};
use super::trouble::Trouble;
use super::verdict::{SIGNER, has_condition, issued_certificate};
use crate::failure::{Failure, with_timeout};
use crate::own_files::OwnFiles;
use crate::pauses::Backoff;
use crate::terms::ConditionType;
use crate::{Error, chain, clock, cluster};
use berth_operator_node::files::read;

/// How often the certificate files are checked. This is also the timeout of a revocation check.
const CHECK_FILES_EVERY: Duration = Duration::from_secs(5);
/// How often to ask the agent whether the servers have revoked the certificate. The agent forwards
/// the request to the leader.
const ASK_AGENT_EVERY: Duration = Duration::from_secs(20);
/// How often to ask the servers directly whether the certificate is revoked, if there is no agent.
/// The interval is longer because each request costs the servers a TLS handshake.
const ASK_SERVERS_EVERY: Duration = Duration::from_secs(60);
/// How long to wait after a renewal before checking the certificate again. If a new CA signed the
/// certificate, the bundle that contains that CA may arrive up to a minute later. Until then, the
/// certificate would look invalid.
const AFTER_RENEWAL: Duration = Duration::from_secs(60);
/// How long to wait after a denied request. The wait is long because each attempt leaves a
/// CertificateSigningRequest in Kubernetes for an hour.
const AFTER_DENIAL: Duration = Duration::from_secs(600);
/// The maximum number of characters of the certificate's name that are copied into the name of the
/// CertificateSigningRequest. Kubernetes allows names of 253 characters, and the rest is left for
/// the prefix and suffix.
const NAME_CHARS: usize = 200;

/// Selects where to check whether a node's certificate has been revoked.
#[derive(Clone, Copy)]
pub enum Probe<'a> {
    /// Ask the node's agent, through its Unix socket at this path.
    Agent(&'a Path),
    Servers {
        endpoints_file: &'a Path,
        hosts_file: &'a Path,
    },
}

/// Requests one client certificate from Kubernetes, saves it to files, and renews it.
pub struct ClientCertificate {
    /// The name in the certificate, including the role, such as "node/worker-1".
    name: String,
    files: OwnFiles,
    kubeconfig: Option<PathBuf>,
}

impl ClientCertificate {
    pub fn new(name: String, files: OwnFiles, kubeconfig: Option<PathBuf>) -> Self {
        Self {
            name,
            files,
            kubeconfig,
        }
    }

    /// Requests a certificate unless a valid one is already saved, and retries until there is one.
    /// Returns an error if the request is denied.
    pub async fn ensure_certificate(&self) -> Result<(), Error> {
        let mut pauses = Backoff::new();
        while let CertificateStatus::Bad(reason) = self.status().await {
            info!(reason, "requesting a certificate through Kubernetes");
            match self.renew().await {
                Ok(()) => return Ok(()),
                Err(denied @ Trouble::Denied { .. }) => {
                    return Err(Error::Denied(Box::new(denied)));
                }
                Err(trouble) => {
                    self.log_and_wait(&trouble, pauses.next_delay(Duration::ZERO))
                        .await
                }
            }
        }
        Ok(())
    }

    /// Runs forever, and renews the certificate when it is due or when `probe` reports that it is
    /// revoked. Berth revokes a node's certificate when it removes the node, so a machine that
    /// comes back later needs a new one.
    pub async fn keep_renewed(&self, probe: Probe<'_>) -> Infallible {
        let ask_every = match probe {
            Probe::Agent(_) => ASK_AGENT_EVERY,
            Probe::Servers { .. } => ASK_SERVERS_EVERY,
        };
        let mut pauses = Backoff::new();
        let mut ask_at = Instant::now() + CHECK_FILES_EVERY;
        loop {
            let asks = Instant::now() >= ask_at;
            if asks {
                ask_at = Instant::now() + ask_every;
            }
            let is_revoked = asks && self.is_revoked(probe).await;
            if !is_revoked && self.status().await == CertificateStatus::Good {
                sleep(CHECK_FILES_EVERY).await;
                continue;
            }
            match self.renew().await {
                Ok(()) => {
                    // Delay the next revocation check. The servers may have revoked the node's name
                    // rather than one certificate, and then requesting more certificates would not
                    // help.
                    if is_revoked {
                        ask_at = Instant::now() + AFTER_DENIAL;
                    }
                    sleep(AFTER_RENEWAL).await;
                }
                Err(denied @ Trouble::Denied { .. }) => {
                    self.log_and_wait(&denied, AFTER_DENIAL).await
                }
                Err(Trouble::Misdated) => {
                    self.log_and_wait(&Trouble::Misdated, AFTER_RENEWAL).await
                }
                Err(trouble) => {
                    self.log_and_wait(&trouble, pauses.next_delay(Duration::ZERO))
                        .await
                }
            }
        }
    }

    async fn is_revoked(&self, probe: Probe<'_>) -> bool {
        let Some(node) = self.name.strip_prefix("node/") else {
            return false;
        };
        let options = Options {
            deadline: CHECK_FILES_EVERY,
            wait_for_server: false,
            ..self.options(probe)
        };
        let request = StatusRequest {
            node: node.to_owned(),
            ..StatusRequest::default()
        };
        let status = async { Client::new(options)?.status(request).await };
        match status.await {
            Ok(status) => agent_reports_revocation(&status.reason),
            Err(error) => {
                let passed_on = error.refusal().map_or("", |refusal| &refusal.message);
                error.is_revoked() || agent_reports_revocation(passed_on)
            }
        }
    }

    fn options(&self, probe: Probe<'_>) -> Options {
        match probe {
            Probe::Agent(socket) => Options::socket(&socket.to_string_lossy()),
            Probe::Servers {
                endpoints_file,
                hosts_file,
            } => Options {
                tls: Some(TlsFiles {
                    authority: self.files.authority.clone(),
                    identity: Some((self.files.certificate.clone(), self.files.key.clone())),
                    server_name: None,
                }),
                hosts_file: Some(hosts_file.to_owned()),
                ..Options::endpoints(read(endpoints_file).split(','))
            },
        }
    }

    async fn log_and_wait(&self, trouble: &Trouble, pause: Duration) {
        let trouble = chain(trouble);
        warn!(trouble, "cannot get a new certificate; trying again");
        sleep(pause).await;
    }

    /// Checks the saved certificate. A certificate that is not valid yet counts as good if this
    /// node's clock is slow, because a new one would have the same problem.
    async fn status(&self) -> CertificateStatus {
        let identity = self.files.identity();
        let standing = identity.status(&self.subject(), &self.files.trusted());
        if standing != CertificateStatus::NotYetValid {
            return standing;
        }
        match cluster::client(self.kubeconfig.as_deref()).await {
            Ok(kubernetes) if clock::is_slow(&kubernetes).await => CertificateStatus::Good,
            _ => CertificateStatus::Bad(
                "the certificate is not valid yet, so its issuer's clock was ahead",
            ),
        }
    }

    fn subject(&self) -> Subject {
        Subject {
            name: self.name.clone(),
            hosts: Vec::new(),
        }
    }

    async fn renew(&self) -> Result<(), Trouble> {
        let key = KeyPair::generate()?;
        let certificate = self.request_certificate(&key).await?;
        if !status_by_dates(&certificate).is_valid() && self.status().await.is_valid() {
            return Err(Trouble::Misdated);
        }
        self.files.write(&Identity {
            certificate,
            key: key.serialize_pem(),
        })?;
        info!(file = %self.files.certificate.display(), "saved a new certificate");
        Ok(())
    }

    /// Creates a CertificateSigningRequest for `key`, and returns the signed certificate. There is
    /// no timeout, because the operator may start later than this node.
    async fn request_certificate(&self, key: &KeyPair) -> Result<String, Trouble> {
        let client = cluster::client(self.kubeconfig.as_deref())
            .await
            .map_err(|error| Trouble::Unconfigured(chain(&error)))?;
        let requests: Api<CertificateSigningRequest> = Api::all(client);
        let request = self.request(key)?;
        let made = with_timeout(requests.create(&PostParams::default(), &request)).await?;
        let name = made.metadata.name.unwrap_or_default();
        info!(
            name,
            "waiting for berth-operator to sign the CertificateSigningRequest"
        );
        // Poll with a growing delay, because the operator either answers at once or is not running
        // yet.
        let mut pauses = Backoff::new();
        loop {
            sleep(pauses.next_delay(Duration::ZERO)).await;
            let request = match with_timeout(requests.get(&name)).await {
                Ok(request) => request,
                Err(Failure::Refused(status)) if status.code < 500 => {
                    return Err(Failure::Refused(status).into());
                }
                // The API server is temporarily unavailable. The request still exists, so keep
                // polling.
                Err(_) => continue,
            };
            if has_condition(&request, ConditionType::Denied)
                || has_condition(&request, ConditionType::Failed)
            {
                let reason = denial_reason(&request);
                return Err(Trouble::Denied {
                    request: name,
                    reason,
                });
            }
            if let Some(certificate) =
                issued_certificate(&request).filter(|certificate| !certificate.is_empty())
            {
                return Ok(String::from_utf8_lossy(certificate).into_owned());
            }
        }
    }

    fn request(&self, key: &KeyPair) -> Result<CertificateSigningRequest, rcgen::Error> {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        parameters
            .distinguished_name
            .push(DnType::CommonName, self.subject().name);
        let text = parameters.serialize_request(key)?.pem()?;
        let name: String = self
            .name
            .replace(['/', ':'], "-")
            .chars()
            .take(NAME_CHARS)
            .collect();
        let id: String = request_id().chars().take(8).collect();
        let mut request = CertificateSigningRequest {
            spec: CertificateSigningRequestSpec {
                request: ByteString(text.into_bytes()),
                signer_name: SIGNER.to_owned(),
                usages: Some(vec!["client auth".to_owned()]),
                ..CertificateSigningRequestSpec::default()
            },
            ..CertificateSigningRequest::default()
        };
        request.metadata.name = Some(format!("berth-{name}-{id}"));
        Ok(request)
    }
}

fn denial_reason(request: &CertificateSigningRequest) -> String {
    let conditions = request
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let last = conditions.last();
    last.and_then(|condition| condition.message.clone())
        .unwrap_or_else(|| "no reason was given".to_owned())
}
