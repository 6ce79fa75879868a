//! The simulator on a socket: what speaks to Alibaba Cloud's RPC APIs with signature V3 speaks to this, if it is told the address.

mod arrived;
mod metadata;
mod signed;

use crate::answer::Answer;
use crate::refusal::Refusal;
use crate::{Simulator, host};
use arrived::Arrived;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use metadata::Asked;
use parking_lot::Mutex;
use signed::Nonces;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::net::TcpListener;

/// No call of these APIs is longer, bytes.
const BODY_MAX: usize = 1 << 20;

/// The simulator, and what its door remembers.
#[derive(Clone, Debug)]
pub struct Server {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug)]
struct Inner {
    simulator: Simulator,
    nonces: Nonces,
    tokens: metadata::Tokens,
}

// === impl Server ===

impl Server {
    /// Serves this one.
    pub fn new(simulator: Simulator) -> Self {
        let inner = Inner {
            simulator,
            nonces: Nonces::default(),
            tokens: metadata::Tokens::default(),
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// Looks at the simulator, or changes it.
    pub fn with<R>(&self, work: impl FnOnce(&mut Simulator) -> R) -> R {
        work(&mut self.lock().simulator)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Answers whoever connects, until it is dropped.
    ///
    /// # Errors
    /// The listener's.
    pub async fn serve(&self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (stream, _) = listener.accept().await?;
            let server = self.clone();
            let service = service_fn(move |request| {
                let server = server.clone();
                async move { server.answer(request).await }
            });
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            tokio::spawn(async move {
                // A lost answer ends its connection with an error: that is what it is for.
                let _ = connection.await;
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await;
        let body = body.map_err(io::Error::other)?.to_bytes();
        if head.uri.path() == "/faults" {
            return plain(self.faults(&head.method, &body));
        }
        if let Some(rest) = head.uri.path().strip_prefix("/instances") {
            return plain(self.instances(&head.method, rest, &body));
        }
        let arrived = Arrived::new(&head, &body);
        if metadata::is_meant(&arrived) {
            return plain(self.metadata(&arrived, now_ms()));
        }
        let answer = self.handled(&arrived, now_ms());
        let delay_ms = self.with(|simulator| simulator.setup().faults.answer_delay_ms);
        if delay_ms > 0 {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
        if answer.lost {
            return Err(io::Error::other(
                "the response was dropped by an injected fault",
            ));
        }
        let response = Response::builder()
            .status(answer.status)
            .header("content-type", "application/json;charset=utf-8");
        let text = answer.body.to_string();
        response
            .body(Full::new(text.into()))
            .map_err(io::Error::other)
    }

    /// GET shows the fault plan, PUT replaces it.
    fn faults(&self, method: &Method, body: &[u8]) -> (u16, String) {
        if method == Method::PUT {
            match serde_json::from_str(String::from_utf8_lossy(body).trim_start_matches('\u{feff}'))
            {
                Ok(plan) => self.with(|simulator| simulator.setup().faults = plan),
                Err(error) => {
                    return (
                        400,
                        format!("{error}; GET /faults shows the expected format\n"),
                    );
                }
            }
        } else if method != Method::GET {
            return (405, "use GET or PUT\n".into());
        }
        (
            200,
            format!(
                "{:#}\n",
                self.with(|simulator| serde_json::json!(simulator.setup().faults))
            ),
        )
    }

    /// POST launches the instance in the body, and DELETE releases the one in the rest of the path. Both can be repeated.
    fn instances(&self, method: &Method, rest: &str, body: &[u8]) -> (u16, String) {
        let simulator = &mut self.lock().simulator;
        simulator.settle(now_ms());
        match (method, rest.strip_prefix('/')) {
            (&Method::DELETE, Some(id)) => simulator.release_instance(id),
            (&Method::POST, None) => match serde_json::from_slice(body) {
                Ok(instance) => simulator.launch_instance(instance),
                Err(error) => {
                    return (
                        400,
                        format!("{error}; send one instance, as --print-setup shows them\n"),
                    );
                }
            },
            _ => return (405, "use POST /instances, or DELETE /instances/ID\n".into()),
        }
        (200, String::new())
    }

    /// What the metadata service answers: status and text.
    fn metadata(&self, arrived: &Arrived, now_ms: u64) -> (u16, String) {
        let mut inner = self.lock();
        let Inner {
            simulator, tokens, ..
        } = &mut *inner;
        let is_strict = simulator.setup().metadata_needs_token;
        let found = match tokens.asked(arrived, is_strict, now_ms) {
            Asked::Token(ttl_ms) => Some(tokens.give(ttl_ms, now_ms)),
            Asked::Region => Some(simulator.setup().region.clone()),
            Asked::Roles => simulator.machine_role(),
            Asked::Key(role) => {
                let key = simulator.machine_key(now_ms, role);
                key.map(|key| key.to_string())
            }
            Asked::Refused(status) => return (status, String::new()),
        };
        found.map_or((404, String::new()), |text| (200, text))
    }

    /// One call as it arrived: its signature is looked at first.
    fn handled(&self, arrived: &Arrived, now_ms: u64) -> Answer {
        let mut inner = self.lock();
        let Inner {
            simulator, nonces, ..
        } = &mut *inner;
        let keys = simulator.setup().keys.clone();
        let signed_by_ms = now_ms + simulator.setup().clock_ahead_ms;
        if let Some(request) = arrived.with_oidc() {
            return simulator.handle(now_ms, &request);
        }
        match signed::check(arrived, &keys, nonces, signed_by_ms) {
            Ok(signer) => simulator.handle(now_ms, &arrived.request(signer)),
            Err(refusal) => refused(&refusal, arrived),
        }
    }
}

fn plain((status, text): (u16, String)) -> io::Result<Response<Full<Bytes>>> {
    let response = Response::builder()
        .status(status)
        .header("content-type", "text/plain");
    response
        .body(Full::new(text.into()))
        .map_err(io::Error::other)
}

fn refused(refusal: &Refusal, arrived: &Arrived) -> Answer {
    let version = arrived.header("x-acs-version").unwrap_or_default();
    Answer::refused(
        refusal,
        "00000000-0000-0000-0000-000000000000",
        host(version),
    )
}

pub(super) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}

#[cfg(test)]
mod tests;
