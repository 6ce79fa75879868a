use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

use super::{Clients, HOUR, NODE, POD, SIGNER, Verdict, verdict};

/// Who asks, as Kubernetes writes it: user, pod, node.
type Identity = (&'static str, &'static str, &'static str);

const AGENT: Identity = (
    "system:serviceaccount:berth:berth-agent",
    "berth-agent-x7",
    "worker-1",
);
/// Somebody made a token that belongs to no pod.
const TOKEN: Identity = ("system:serviceaccount:berth:berth-agent", "", "worker-1");
const ELSEWHERE: Identity = (
    "system:serviceaccount:shop:berth-agent",
    "berth-agent-x7",
    "worker-1",
);
const OTHER_POD: Identity = ("system:serviceaccount:berth:default", "web-1", "worker-1");
const SHIM: Identity = ("system:serviceaccount:net:shim", "shim-x7", "worker-1");
const SHIM_TOKEN: Identity = ("system:serviceaccount:net:shim", "", "");
const OTHER_SHIM: Identity = ("system:serviceaccount:shop:shim", "shim-x7", "worker-1");
const READER: Identity = ("system:serviceaccount:admin:siem", "siem-0", "worker-1");
const EVE: Identity = ("eve@example.org", "", "");
const SLASH: Identity = ("corp/admin/eve@example.org", "", "");

fn clients() -> Clients {
    let account = |text: &str| text.parse().expect("an account");
    Clients {
        shims: vec![account("net/shim")],
        observers: vec![account("admin/siem"), account("admin/other")],
    }
}

fn text(name: &str, host: Option<&str>) -> ByteString {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    let host = host.map(|host| SanType::DnsName(host.try_into().expect("ascii")));
    parameters.subject_alt_names.extend(host);
    let key = KeyPair::generate().expect("a key");
    let request = parameters.serialize_request(&key).expect("a request");
    ByteString(request.pem().expect("PEM").into_bytes())
}

fn request(name: &str, (user, pod, node): Identity) -> CertificateSigningRequest {
    let extra = [(POD, pod), (NODE, node)];
    let extra = extra.into_iter().filter(|(_, value)| !value.is_empty());
    let spec = CertificateSigningRequestSpec {
        signer_name: SIGNER.to_owned(),
        request: text(name, None),
        usages: Some(vec!["client auth".to_owned()]),
        username: Some(user.to_owned()),
        extra: Some(
            extra
                .map(|(name, value)| (name.to_owned(), vec![value.to_owned()]))
                .collect(),
        ),
        ..CertificateSigningRequestSpec::default()
    };
    CertificateSigningRequest {
        spec,
        ..CertificateSigningRequest::default()
    }
}

fn with(mut request: CertificateSigningRequest, kind: &str) -> CertificateSigningRequest {
    let status = request.status.get_or_insert_default();
    let condition = CertificateSigningRequestCondition {
        type_: kind.to_owned(),
        ..CertificateSigningRequestCondition::default()
    };
    status.conditions.get_or_insert_default().push(condition);
    request
}

/// "wait", "approve", the name that is signed, or the reason against it.
fn outcome(request: &CertificateSigningRequest) -> String {
    match verdict(request, "berth", &clients()) {
        Verdict::Wait => "wait".to_owned(),
        Verdict::Approve(_) => "approve".to_owned(),
        Verdict::Sign(order) => order.subject.name,
        Verdict::Refuse(refusal) => refusal.reason.to_owned(),
    }
}

/// Promise: each identity gets what is its own and nothing else: a node's pod its node, by itself; a person themselves, once
/// somebody who may has approved it. An approval makes nothing right that is wrong.
#[test]
fn everybody_gets_only_what_is_theirs() {
    // (what is asked for, by whom, at first, once it is approved)
    let table: &[(&str, Identity, &str, &str)] = &[
        ("node/worker-1", AGENT, "approve", "node/worker-1"),
        ("node/worker-2", AGENT, "WrongNode", "WrongNode"),
        ("node/", AGENT, "WrongNode", "WrongNode"),
        ("node/worker-1", TOKEN, "NoPod", "NoPod"),
        ("node/worker-1", ELSEWHERE, "WrongUser", "WrongUser"),
        ("node/worker-1", OTHER_POD, "WrongUser", "WrongUser"),
        ("node/worker-1", EVE, "WrongUser", "WrongUser"),
        (
            "admin/eve@example.org",
            EVE,
            "wait",
            "admin/eve@example.org",
        ),
        ("admin/root", EVE, "WrongUser", "WrongUser"),
        ("admin/eve@example.org", AGENT, "WrongUser", "WrongUser"),
        ("admin/", EVE, "WrongUser", "WrongUser"),
        (
            "admin/corp/admin/eve@example.org",
            SLASH,
            "wait",
            "admin/corp%2Fadmin%2Feve@example.org",
        ),
        ("admin/eve@example.org", SLASH, "WrongUser", "WrongUser"),
        ("member/berth-0", AGENT, "UnknownName", "UnknownName"),
        ("operator/eve", EVE, "UnknownName", "UnknownName"),
        ("node/worker-1", SHIM, "approve", "node/worker-1"),
        ("node/worker-2", SHIM, "WrongNode", "WrongNode"),
        ("node/worker-1", SHIM_TOKEN, "NoPod", "NoPod"),
        ("node/worker-1", OTHER_SHIM, "WrongUser", "WrongUser"),
        ("node/worker-1", READER, "WrongUser", "WrongUser"),
        (
            "observer/admin:siem",
            READER,
            "approve",
            "observer/admin:siem",
        ),
        ("observer/admin/siem", READER, "WrongUser", "WrongUser"),
        ("observer/admin:other", READER, "WrongUser", "WrongUser"),
        ("observer/admin:siem", OTHER_POD, "WrongUser", "WrongUser"),
        ("observer/net:shim", SHIM, "WrongUser", "WrongUser"),
        ("observer/eve", EVE, "WrongUser", "WrongUser"),
        ("admin/siem", READER, "WrongUser", "WrongUser"),
        ("operator/shim", SHIM, "UnknownName", "UnknownName"),
        ("eve", EVE, "UnknownName", "UnknownName"),
        ("", EVE, "UnknownName", "UnknownName"),
    ];
    for (name, identity, first, approved) in table {
        let request = request(name, *identity);
        assert_eq!(outcome(&request), *first, "{name} by {identity:?}");
        let request = with(request, "Approved");
        let then = outcome(&request);
        assert_eq!(then, *approved, "{name} by {identity:?}, approved");
    }
}

/// Promise: what is settled, or another signer's, is left alone; what asks for more than a client's name is refused.
#[test]
fn only_what_is_ours_is_answered() {
    let asked = || request("node/worker-1", AGENT);
    for kind in ["Denied", "Failed"] {
        assert_eq!(outcome(&with(asked(), kind)), "wait");
    }
    let mut signed = with(asked(), "Approved");
    let status = signed.status.as_mut().expect("approved");
    status.certificate = Some(ByteString(b"PEM".to_vec()));
    assert_eq!(outcome(&signed), "wait");
    let mut other = asked();
    other.spec.signer_name = "kubernetes.io/kube-apiserver-client".to_owned();
    assert_eq!(outcome(&other), "wait");
    let mut serves = asked();
    serves.spec.usages = Some(vec!["server auth".to_owned()]);
    assert_eq!(outcome(&serves), "TooMuch");
    let mut host = asked();
    host.spec.request = text("node/worker-1", Some("berth-0"));
    assert_eq!(outcome(&host), "TooMuch");
    let mut broken = asked();
    broken.spec.request = ByteString(b"-----BEGIN".to_vec());
    assert_eq!(outcome(&broken), "Unreadable");
}

/// Promise: a certificate lives as long as was asked for, but never longer than a node's.
#[test]
fn nobody_gets_one_for_ever() {
    let lives = |name: &str, identity, seconds| {
        let mut request = with(request(name, identity), "Approved");
        request.spec.expiration_seconds = seconds;
        match verdict(&request, "berth", &clients()) {
            Verdict::Sign(order) => order.lifetime,
            other => panic!("{other:?}"),
        }
    };
    let eve = |seconds| lives("admin/eve@example.org", EVE, seconds);
    assert_eq!(eve(None), HOUR * 12);
    assert_eq!(eve(Some(3_600)), HOUR);
    assert_eq!(eve(Some(i32::MAX)), HOUR * 24 * 30);
    assert_eq!(
        lives("observer/admin:siem", READER, Some(i32::MAX)),
        HOUR * 24
    );
    let node = lives("node/worker-1", AGENT, None);
    assert!(node > Duration::from_secs(20 * 24 * 3_600));
}
