//! Implements `berthctl login`, which obtains an administrator's certificate for Berth using the
//! user's Kubernetes permissions.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use berth_context::Files;
use clap::Args;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};

use crate::kubernetes::port_forward;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, text};
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::kubernetes::states::ConditionType;
use berthctl_common::output::Document;
use berthctl_common::output::view::login::LoggedIn;
use berthctl_common::time;
use berthctl_common::variant;

const EXAMPLES: &str = "\
Examples:
  berthctl login
  berthctl login --context production --for 2h

This needs kubectl, and permission to approve CertificateSigningRequests for the signer berth.io/client. Without that permission, it waits
until someone else approves your request. berth-operator signs the certificate if it runs with --authority-for. Later commands use the
saved certificate unless you name other files.";

/// The signer name of the CertificateSigningRequests that the operator signs.
const SIGNER: &str = "berth.io/client";
/// The shortest certificate lifetime that Kubernetes accepts in a signing request.
const SHORTEST: Duration = Duration::from_secs(600);
/// The longest certificate lifetime that the operator will sign.
const LONGEST: Duration = Duration::from_secs(30 * 24 * 3_600);
/// How long to wait for the operator to sign an approved request. Signing normally takes about a
/// second.
const SIGNED_WITHIN: Duration = Duration::from_secs(60);
/// How long to wait for the certificate if the user cannot approve the request, and must ask
/// another person to do so.
const APPROVED_WITHIN: Duration = Duration::from_secs(900);
/// The interval between checks of whether the certificate has been signed.
const PAUSE: Duration = Duration::from_millis(300);

/// Get an administrator's certificate using your Kubernetes permissions; runs `kubectl`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Login {
    /// The kubectl context to use [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Berth's namespace [default: the one with the ConfigMap berth-ca]
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// How long the certificate is valid, 10min to 30d
    #[arg(long = "for", default_value = "12h", value_parser = lifetime, value_name = "TIME")]
    pub lives: Duration,
}

// === impl Login ===

impl Login {
    /// Requests a certificate through Kubernetes and saves it. No Berth server needs to be running.
    pub async fn run(self) -> Result<Box<dyn Document>, Error> {
        let kubectl = Kubectl::new(self.context);
        let files = Files::of_user()?;
        let user = kubectl.username()?;
        let (namespace, authority) = authority(&kubectl, self.namespace.as_deref())?;

        let key = KeyPair::generate().map_err(Error::NoKey)?;
        let request = request(&user, &key, self.lives)?;
        let name = text(&request["metadata"]["name"]);
        kubectl.create(&request)?;
        let patience = match kubectl.run(&["certificate", "approve", name]) {
            Ok(_) => SIGNED_WITHIN,
            Err(error) => {
                berth_conventions::output::note(&format!(
                    "{}; waiting for someone with permission to run: kubectl certificate approve {name}",
                    error.to_full_message()
                ));
                APPROVED_WITHIN
            }
        };
        let certificate = wait_for_certificate(&kubectl, name, patience).await?;
        check_dates(&certificate)?;
        let key = key.serialize_pem();
        files.write([&authority, &certificate, &key], &namespace)?;
        let servers = port_forward::servers(&kubectl, &namespace)?;
        Ok(Box::new(LoggedIn {
            name: format!("admin/{user}"),
            valid_seconds: self.lives.as_secs(),
            folder: files.folder,
            namespace,
            endpoints: servers.into_iter().map(|(_, endpoint)| endpoint).collect(),
        }))
    }
}

/// Returns Berth's namespace and the certificate of the CA that signs the servers' certificates.
/// Both come from the `berth-ca` ConfigMap.
fn authority(kubectl: &Kubectl, namespace: Option<&str>) -> Result<(String, String), Error> {
    let found = match namespace {
        Some(namespace) => {
            kubectl.json(&["get", "configmap", "berth-ca", "--namespace", namespace])?
        }
        None => match &kubectl.find("configmaps", "berth-ca", None)?[..] {
            [only] => only.clone(),
            [] => {
                return Err(Error::NothingFound {
                        what: "cannot find the ConfigMap berth-ca in this Kubernetes cluster".into(),
                        next: "check kubectl's context, and that berth-operator runs there with --authority-for".into(),
                    });
            }
            _ => {
                return Err(Error::NothingFound {
                    what: "Berth is installed in several namespaces".into(),
                    next: "choose one with --namespace".into(),
                });
            }
        },
    };
    let authority = text(&found["data"]["client-ca.pem"]);
    Ok((
        text(&found["metadata"]["namespace"]).into(),
        authority.into(),
    ))
}

fn request(user: &str, key: &KeyPair, lives: Duration) -> Result<Value, Error> {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    let name = format!("admin/{user}");
    parameters.distinguished_name.push(DnType::CommonName, name);
    let request = parameters.serialize_request(key);
    let text = request.and_then(|request| request.pem());
    let id: String = berth_client::request_id().chars().take(8).collect();
    Ok(json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": format!("berth-admin-{id}")},
        "spec": {
            "signerName": SIGNER,
            "request": BASE64_STANDARD.encode(text.map_err(Error::NoKey)?),
            "usages": ["client auth"],
            "expirationSeconds": lives.as_secs(),
        },
    }))
}

/// Waits up to `timeout` for the operator to sign the request `name`, and returns the certificate
/// in PEM form.
async fn wait_for_certificate(
    kubectl: &Kubectl,
    name: &str,
    timeout: Duration,
) -> Result<String, Error> {
    let give_up = tokio::time::Instant::now() + timeout;
    loop {
        let request = kubectl.json(&["get", "certificatesigningrequest", name])?;
        if let Some(certificate) = request["status"]["certificate"].as_str() {
            let certificate =
                BASE64_STANDARD
                    .decode(certificate)
                    .map_err(|_| Error::NothingFound {
                        what: format!(
                            "cannot decode the certificate in the CertificateSigningRequest {name}"
                        ),
                        next: "try again".into(),
                    })?;
            return Ok(String::from_utf8_lossy(&certificate).into_owned());
        }
        let conditions = items(&request["status"]["conditions"]);
        let mut against = conditions
            .filter(|condition| variant(text(&condition["type"])) != Some(ConditionType::Approved));
        if let Some(condition) = against.next() {
            return Err(Error::NothingFound {
                what: format!(
                    "the certificate request {name} was denied: {}",
                    text(&condition["message"])
                ),
                next: format!("see `kubectl describe csr {name}`"),
            });
        }
        if tokio::time::Instant::now() > give_up {
            return Err(Error::NothingFound {
                what: format!("timed out waiting for the certificate request {name} to be signed"),
                next: "check that it is approved and that berth-operator runs with --authority-for, and see the operator's log; \
                       `kubectl berth check` works without a login"
                    .into(),
            });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fails if the new certificate is not valid at the current time. A certificate that was issued
/// with a wrong clock must not replace one that works.
fn check_dates(certificate: &str) -> Result<(), Error> {
    if let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes())
        && let Ok(parsed) = pem.parse_x509()
        && !parsed.validity().is_valid()
    {
        let dates = parsed.validity();
        return Err(Error::with_remedy(
            format!(
                "the new certificate is not valid now, but from {} to {}",
                dates.not_before, dates.not_after
            ),
            "correct the clock of this machine or of berth-operator's node, and log in again",
        ));
    }
    Ok(())
}

fn lifetime(text: &str) -> Result<Duration, String> {
    match time::parse_distance(text)? {
        duration if (SHORTEST..=LONGEST).contains(&duration) => Ok(duration),
        _ => Err("the certificate's lifetime must be between 10min and 30d".into()),
    }
}
