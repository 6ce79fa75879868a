//! Creates the Berth client from the CNI configuration, and converts the client's errors into CNI
//! errors.

use std::time::Duration;

use berth_client::{Attempt, Client, Options, TlsFiles};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::config::{Server, Tls};
use crate::environment::Verb;
use crate::error::{Code, Error};
use crate::request::Request;
use crate::spool;

/// The time limit for STATUS. The runtime calls STATUS frequently and blocks on it, so an
/// unreachable server must be reported quickly.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the client, without connecting yet. All of its calls end by the configured deadline,
/// which counts from the start of this process.
pub fn open(request: &Request) -> Result<Client, Error> {
    let ipam = &request.config.ipam;
    let mut options = match &ipam.server {
        Server::Socket(path) => Options {
            // A DEL does not wait for an agent that is down, provided that it can be queued on disk
            // instead.
            wait_for_server: request.environment.verb != Verb::Del || !spool::exists(path),
            ..Options::socket(path)
        },
        Server::Endpoints { endpoints, tls } => {
            let mut options = Options::endpoints(endpoints);
            options.tls = tls.as_ref().map(files);
            options
        }
    };
    options
        .traceparent
        .clone_from(&request.environment.trace_parent);
    let timeout = match request.environment.verb {
        Verb::Status => ipam.deadline.min(STATUS_TIMEOUT),
        _ => ipam.deadline,
    };
    let deadline = Instant::from_std(request.started + timeout);
    let client = Client::new(options)?.until(deadline);
    Ok(match (&ipam.server, request.environment.sandbox.as_str()) {
        (Server::Socket(_), path) if !path.is_empty() => client.in_sandbox(path),
        _ => client,
    })
}

fn files(tls: &Tls) -> TlsFiles {
    TlsFiles {
        authority: tls.ca.clone(),
        identity: Some((tls.cert.clone(), tls.key.clone())),
        server_name: None,
    }
}

// === impl Error ===

impl From<berth_client::Error> for Error {
    fn from(error: berth_client::Error) -> Self {
        use berth_client::Error as E;
        let next = match &error {
            E::Unreachable { .. } | E::DeadlineExceeded { .. } => {
                "; check that Berth is running, and that this node can connect to it"
            }
            E::OutcomeUnknown { .. } => "; try again",
            E::Protocol { .. } => {
                "; check the endpoint, and that berth-cni has the same version as the servers"
            }
            _ => "",
        };
        let message = format!("{error}{next}");
        let (code, details) = match &error {
            E::Refused(refusal) => return Self::refused(refusal),
            // If a server refused the request before the deadline passed, report that refusal. It
            // is more informative than the timeout.
            E::DeadlineExceeded {
                refusal: Some(refusal),
                ..
            } => return Self::refused(refusal),
            E::Option { option, reason } => {
                return Self::config(format!("ipam.{option}: {reason}"));
            }
            E::Unreachable { attempts } | E::Distrusted { attempts } => (
                Code::TryAgainLater,
                failure_details("UNAVAILABLE", attempts),
            ),
            E::DeadlineExceeded {
                sent: false,
                attempts,
                ..
            } => (
                Code::TryAgainLater,
                failure_details("UNAVAILABLE", attempts),
            ),
            E::DeadlineExceeded { attempts, .. } => (
                Code::TryAgainLater,
                failure_details("OUTCOME_UNKNOWN", attempts),
            ),
            E::OutcomeUnknown { .. } => {
                (Code::TryAgainLater, json!({ "reason": "OUTCOME_UNKNOWN" }))
            }
            E::Protocol { .. } => (Code::Internal, json!({ "reason": "PROTOCOL" })),
        };
        Self {
            details: Some(details),
            ..Self::new(code, message)
        }
    }
}

fn failure_details(reason: &str, attempts: &[Attempt]) -> Value {
    let attempt = |attempt: &Attempt| format!("{} {}", attempt.endpoint, attempt.failure);
    let attempts: Vec<String> = attempts.iter().map(attempt).collect();
    json!({ "reason": reason, "attempts": attempts })
}
