//! Keys that come and go: the machine's role, and one that is assumed.

use crate::server::{Answer, Heard, serve};
use crate::{called, client, endpoints, settings, variables};
use berth_cloud::alibaba::client::Client;
use berth_cloud::error::Cause;
use futures::FutureExt;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

const NOTHING: &str = r#"{"RequestId":"r","Instances":{"Instance":[]}}"#;

fn says(status: u16, body: impl Into<String>) -> Answer {
    Answer::Says(status, body.into())
}

/// A key with a number, until an hour from the test's beginning, or later by `minutes`.
pub fn key(number: usize, minutes: u64) -> String {
    let ends = SystemTime::now() + Duration::from_secs(60 * (60 + minutes));
    let ends = humantime::format_rfc3339_seconds(ends);
    format!(
        r#"{{"Code":"Success","AccessKeyId":"key-{number}","AccessKeySecret":"s","SecurityToken":"token-{number}","Expiration":"{ends}"}}"#
    )
}

/// A machine with a role `r`, whose service gives a new key each time; and the API, which takes any.
fn machine(with_token: bool) -> (String, Heard) {
    let given = AtomicUsize::new(0);
    serve(move |head| {
        let line = head.lines().next().unwrap_or_default();
        let may = !with_token || head.contains("x-aliyun-ecs-metadata-token: secret-token");
        match line {
            "PUT /latest/api/token HTTP/1.1" if with_token => says(200, "secret-token"),
            "PUT /latest/api/token HTTP/1.1" => says(404, ""),
            "GET /latest/meta-data/ram/security-credentials/ HTTP/1.1" if may => says(200, "r"),
            "GET /latest/meta-data/ram/security-credentials/r HTTP/1.1" if may => {
                let number = given.fetch_add(1, Ordering::SeqCst);
                says(200, key(number, 60 * number as u64))
            }
            line if line.starts_with("GET") => says(403, ""),
            _ => says(200, NOTHING),
        }
    })
}

/// The keys that calls were signed with.
pub fn signers(heads: &[String]) -> Vec<String> {
    let calls = heads.iter().filter(|head| head.starts_with("POST"));
    let credential = |head: &String| {
        let start = head.find("Credential=")? + "Credential=".len();
        head[start..].split(',').next().map(str::to_owned)
    };
    calls.filter_map(credential).collect()
}

/// Returns a client whose clock is ahead by the returned number of seconds.
fn client_with_clock(variables: &[(&'static str, String)]) -> (Client, Arc<AtomicU64>) {
    let mut with_clock = settings(variables);
    let later_s = Arc::new(AtomicU64::new(0));
    let shown = Arc::clone(&later_s);
    let start = SystemTime::now();
    with_clock.clock = Arc::new(move || start + Duration::from_secs(shown.load(Ordering::SeqCst)));
    (Client::new(with_clock).expect("a client"), later_s)
}

/// Makes calls until one is signed with this key.
async fn call_until_signed_by(client: &Client, heard: &Heard, key: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while signers(&heard.heads())
        .last()
        .is_none_or(|last| last != key)
    {
        assert!(Instant::now() < deadline, "no call was signed by {key}");
        called(client).await.expect("an answer");
    }
}

/// Promise: the machine's role is found, and its key is renewed once, shortly before it expires.
#[tokio::test]
async fn the_machines_role_is_renewed() {
    let (endpoint, heard) = machine(true);
    let (client, later_s) = client_with_clock(&endpoints(&endpoint));
    for minute in [0, 54] {
        later_s.store(minute * 60, Ordering::SeqCst);
        let before = heard.heads().len();
        let ended = futures::future::join_all((0..8).map(|_| called(&client))).await;
        assert!(ended.iter().all(Result::is_ok), "{ended:?}");
        assert_eq!(signers(&heard.heads()[before..]), ["key-0"; 8]);
    }
    later_s.store(56 * 60, Ordering::SeqCst);
    call_until_signed_by(&client, &heard, "key-1").await;
    let heads = heard.heads();
    let fetched = heads.iter().filter(|head| head.starts_with("GET"));
    assert_eq!(fetched.count(), 4, "role and key, twice");
    assert!(
        heads
            .iter()
            .any(|head| head.contains("x-acs-security-token: token-1"))
    );
}

/// Promise: a silent token service delays no call while the key is valid, and gets one request.
/// Control: once the key has expired, a call waits for the renewal.
#[tokio::test]
async fn a_silent_token_service_delays_no_call() {
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = Mutex::new(released);
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let (endpoint, heard) = serve(move |head| {
        if !head.contains("x-acs-action: AssumeRole") {
            return says(200, NOTHING);
        }
        let number = counted.fetch_add(1, Ordering::SeqCst);
        if number > 0 {
            // This ends when the test drops the sender.
            let _ = released.lock().recv();
        }
        let key = key(number, 60 * number as u64);
        says(200, format!(r#"{{"Credentials":{key}}}"#))
    });
    let mut variables = variables(&endpoint);
    variables.push(("ALIBABA_CLOUD_ROLE_ARN", "acs:x".to_owned()));
    let (client, later_s) = client_with_clock(&variables);
    for minute in [0, 57, 58, 59] {
        later_s.store(minute * 60, Ordering::SeqCst);
        called(&client).await.unwrap();
    }
    assert_eq!(signers(&heard.heads())[1..], ["key-0"; 4]);
    later_s.store(70 * 60, Ordering::SeqCst);
    let mut waiting = Box::pin(called(&client));
    assert!((&mut waiting).now_or_never().is_none());
    drop(release);
    waiting.await.unwrap();
    assert_eq!(signers(&heard.heads())[5..], ["sim-key", "key-1"]);
    assert_eq!(requests.load(Ordering::SeqCst), 2);
}

/// Promise: the credentials URI gives the key if the machine has no role, and from then on all
/// renewals. Control: a machine's role comes first, as in the SDKs.
#[tokio::test]
async fn the_credentials_uri_is_the_last_source() {
    let (service, asked) = serve(|head| match head.lines().next() {
        Some("GET /key?secret=hidden HTTP/1.1") => says(200, key(7, 0)),
        _ => says(404, ""),
    });
    let with_uri = |endpoint: &str, path: &str| {
        let mut variables = endpoints(endpoint).to_vec();
        let uri = format!("http://{service}/{path}?secret=hidden");
        variables.push(("ALIBABA_CLOUD_CREDENTIALS_URI", uri));
        client_with_clock(&variables)
    };
    let (endpoint, heard) = machine(true);
    called(&with_uri(&endpoint, "key").0).await.unwrap();
    assert_eq!(signers(&heard.heads()), ["key-0"]);
    assert!(asked.heads().is_empty());

    let (endpoint, heard) = serve(|head| {
        let status = if head.starts_with("POST") { 200 } else { 404 };
        says(status, NOTHING)
    });
    let (client, later_s) = with_uri(&endpoint, "key");
    called(&client).await.unwrap();
    let before = heard.heads().len();
    later_s.store(70 * 60, Ordering::SeqCst);
    called(&client).await.unwrap();
    assert_eq!(signers(&heard.heads()), ["key-7"; 2]);
    assert_eq!((heard.heads().len() - before, asked.heads().len()), (1, 2));

    let error = called(&with_uri(&endpoint, "typo").0).await.unwrap_err();
    let error = error.to_string();
    assert!(
        error.contains("404") && !error.contains("hidden"),
        "{error}"
    );
}

/// Promise: a metadata service without tokens is used too, unless that is forbidden.
#[tokio::test]
async fn the_old_way_can_be_forbidden() {
    let (endpoint, heard) = machine(false);
    assert!(called(&client(&endpoints(&endpoint))).await.is_ok());
    let calls = signers(&heard.heads()).len();
    let mut forbidden = endpoints(&endpoint).to_vec();
    forbidden.push(("ALIBABA_CLOUD_IMDSV1_DISABLED", "true".to_owned()));
    let error = called(&client(&forbidden)).await.unwrap_err();
    assert_eq!(error.cause, Cause::Credentials);
    assert_eq!(signers(&heard.heads()).len(), calls, "no call went out");
}

/// Promise: a role is assumed with the key at first, and calls are signed with the role's.
#[tokio::test]
async fn a_role_is_assumed() {
    let (endpoint, heard) = serve(|head| {
        if head.contains("x-acs-action: AssumeRole") {
            says(
                200,
                format!(r#"{{"RequestId":"r","Credentials":{}}}"#, key(7, 0)),
            )
        } else {
            says(200, NOTHING)
        }
    });
    let mut variables = variables(&endpoint);
    let arn = "acs:ram::1:role/berth".to_owned();
    variables.push(("ALIBABA_CLOUD_ROLE_ARN", arn));
    let client = client(&variables);
    for _ in 0..2 {
        assert!(called(&client).await.is_ok());
    }
    let heads = heard.heads();
    assert_eq!(signers(&heads), ["sim-key", "key-7", "key-7"]);
    assert!(
        heads[0].contains("RoleArn=acs%3Aram%3A%3A1%3Arole%2Fberth"),
        "{}",
        heads[0]
    );
    assert!(heads[0].contains("x-acs-version: 2015-04-01"));
}

/// Promise: a role that may not be assumed is the cloud's refusal, and no call goes out with another key.
#[tokio::test]
async fn a_role_that_is_refused_signs_nothing() {
    let (endpoint, heard) = serve(|_| says(403, r#"{"Code":"NoPermission","Message":"no"}"#));
    let mut variables = variables(&endpoint);
    variables.push(("ALIBABA_CLOUD_ROLE_ARN", "acs:x".to_owned()));
    let error = called(&client(&variables)).await.unwrap_err();
    assert_eq!(
        (error.action, error.cause.is_certain()),
        ("AssumeRole", true)
    );
    assert_eq!(signers(&heard.heads()), ["sim-key"]);
}

/// Promise: a key of the machine that the cloud accepts no more is fetched again at the next call.
#[tokio::test]
async fn a_refused_key_is_fetched_again() {
    let fetched = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&fetched);
    let (endpoint, _) = serve(move |head| match head.lines().next().unwrap_or_default() {
        line if line.starts_with("PUT") => says(200, "t"),
        line if line.ends_with("credentials/r HTTP/1.1") => {
            let mut count = counted.lock();
            *count += 1;
            says(200, key(*count, 0))
        }
        line if line.starts_with("GET") => says(200, "r"),
        _ if head.contains("Credential=key-1,") => says(
            400,
            r#"{"Code":"InvalidSecurityToken.Expired","Message":"gone"}"#,
        ),
        _ => says(200, NOTHING),
    });
    let client = client(&endpoints(&endpoint));
    let error = called(&client).await.unwrap_err();
    assert_eq!(error.cause, Cause::Credentials);
    assert!(called(&client).await.is_ok());
    assert_eq!(*fetched.lock(), 2);
}
