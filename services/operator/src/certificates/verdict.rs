//! Decides how to answer a CertificateSigningRequest. This module does not access the network.
//!
//! The decision needs only the request itself. Kubernetes records in it the requesting user, the
//! node of the requesting pod, and any approval.

#[cfg(test)]
mod tests;

use std::time::Duration;

use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use rcgen::{CertificateSigningRequestParams, DnType, DnValue, PublicKey};

use super::authority::Subject;
use super::clients::Clients;
use crate::terms::ConditionType;

/// The `spec.signerName` of the CertificateSigningRequests that Berth handles.
pub const SIGNER: &str = "berth.io/client";
/// The name of the agents' ServiceAccount, which is in the operator's namespace.
const AGENT: &str = "berth-agent";
/// The keys in a request's `spec.extra` under which Kubernetes records the pod and node that the
/// requester's token belongs to.
const POD: &str = "authentication.kubernetes.io/pod-name";
const NODE: &str = "authentication.kubernetes.io/node-name";

const HOUR: Duration = Duration::from_secs(3_600);
/// The default lifetime of a node's certificate. A node renews it after two thirds of this time, so
/// the operator can be down for the remaining third.
const NODE_LIFETIME: Duration = Duration::from_secs(30 * 24 * HOUR.as_secs());
/// The default lifetime of an administrator's certificate, which covers one working day.
const ADMIN_LIFETIME: Duration = Duration::from_secs(12 * HOUR.as_secs());
/// The lifetime of a read-only client's certificate. It is short so that an account soon loses
/// access after it is removed from the allowed list. Each new pod requests its own certificate
/// anyway.
const OBSERVER_LIFETIME: Duration = Duration::from_secs(24 * HOUR.as_secs());
/// The longest lifetime that is granted, whatever the request asks for.
const MAX_LIFETIME: Duration = NODE_LIFETIME;
/// The longest name that the servers accept in a client certificate.
const NAME_BYTES_MAX: usize = 200;

/// The next action to take on a CertificateSigningRequest.
#[derive(Debug)]
pub enum Verdict {
    /// Do nothing. The request is for another signer, is already finished, or still needs a
    /// person's approval.
    Wait,
    /// Approve the request automatically. Kubernetes has recorded who made the request, and that
    /// user is entitled to the requested name. The value is the one-word `reason` of the `Approved`
    /// condition.
    Approve(&'static str),
    Sign(Box<Order>),
    Refuse(Refusal),
}

/// The role that a client can request. It is the first part of the certificate's name.
#[derive(Clone, Copy)]
enum Role {
    Node,
    Observer,
    Admin,
}

/// The subject, public key and lifetime of a certificate that is to be signed.
#[derive(Debug)]
pub struct Order {
    pub subject: Subject,
    pub key: PublicKey,
    pub lifetime: Duration,
}

/// Explains to the requester why a certificate request is denied.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    /// A single CamelCase word, as Kubernetes uses for the reasons of conditions and events.
    pub reason: &'static str,
    /// A description of what is wrong and how to fix it.
    pub message: String,
}

/// Decides whether to approve, sign, deny or ignore a request. `namespace` is the namespace of the
/// agents' ServiceAccount.
pub fn verdict(request: &CertificateSigningRequest, namespace: &str, clients: &Clients) -> Verdict {
    let spec = &request.spec;
    let is_settled = has_condition(request, ConditionType::Denied)
        || has_condition(request, ConditionType::Failed)
        || issued_certificate(request).is_some_and(|certificate| !certificate.is_empty());
    if is_settled || spec.signer_name != SIGNER {
        return Verdict::Wait;
    }
    let (name, key) = match parse_request(spec) {
        Ok(asked) => asked,
        Err(refusal) => return Verdict::Refuse(refusal),
    };
    let (prefix, owner) = name.split_once('/').unwrap_or_default();
    let (role, entitled) = match prefix {
        "node" => (Role::Node, check_node(spec, owner, namespace, clients)),
        "observer" => (Role::Observer, check_observer(spec, owner, clients)),
        "admin" => (Role::Admin, check_admin(spec, owner)),
        _ => {
            let message = format!(
                "the request's common name is {name:?}; it must be node/NAME, observer/NAMESPACE:ACCOUNT or admin/USER"
            );
            return Verdict::Refuse(refusal("UnknownName", message));
        }
    };
    match entitled {
        Err(refusal) => Verdict::Refuse(refusal),
        Ok(()) if has_condition(request, ConditionType::Approved) => {
            Verdict::Sign(Box::new(Order {
                subject: Subject {
                    name: format!("{prefix}/{}", percent_encode(owner)),
                    hosts: Vec::new(),
                },
                key,
                lifetime: granted_lifetime(spec, role),
            }))
        }
        Ok(()) => match role {
            Role::Node => Verdict::Approve("OwnNode"),
            Role::Observer => Verdict::Approve("OwnAccount"),
            Role::Admin => Verdict::Wait,
        },
    }
}

/// Returns true if the request has a condition of the given type.
pub fn has_condition(request: &CertificateSigningRequest, kind: ConditionType) -> bool {
    let status = request.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_ref());
    conditions
        .into_iter()
        .flatten()
        .any(|condition| kind == condition.type_.as_str().into())
}

/// Returns the certificate in the request's status, or `None` if none has been issued.
pub fn issued_certificate(request: &CertificateSigningRequest) -> Option<&[u8]> {
    let certificate = request.status.as_ref()?.certificate.as_ref()?;
    Some(&certificate.0)
}

/// Returns the common name and public key in the request. Denies a request that asks for
/// alternative names or for usages beyond client authentication.
fn parse_request(spec: &CertificateSigningRequestSpec) -> Result<(String, PublicKey), Refusal> {
    let text = String::from_utf8_lossy(&spec.request.0);
    let request = CertificateSigningRequestParams::from_pem(&text).map_err(|error| {
        refusal(
            "Unreadable",
            format!("cannot parse the certificate request: {error}; spec.request must be a PKCS #10 request in PEM format"),
        )
    })?;
    if !request.params.subject_alt_names.is_empty() {
        let message = "the request contains a subjectAltName, which is not allowed; request only a common name";
        return Err(refusal("TooMuch", message.to_owned()));
    }
    let usages = spec.usages.iter().flatten();
    let mut beyond = usages.filter(|usage| {
        !["client auth", "digital signature", "key encipherment"].contains(&usage.as_str())
    });
    if let Some(usage) = beyond.next() {
        let message = format!("the usage {usage:?} is not allowed; request \"client auth\"");
        return Err(refusal("TooMuch", message));
    }
    let name = match request.params.distinguished_name.get(&DnType::CommonName) {
        Some(DnValue::Utf8String(name)) => name.clone(),
        Some(DnValue::PrintableString(name)) => name.as_str().to_owned(),
        Some(DnValue::Ia5String(name)) => name.as_str().to_owned(),
        _ => String::new(),
    };
    Ok((name, request.public_key))
}

/// Checks that the requester may have a certificate for `node`. The requester must be a pod that
/// runs on that node. The pod must also be an agent, or a shim (a third-party CNI plugin) that is
/// listed in `clients`.
fn check_node(
    spec: &CertificateSigningRequestSpec,
    node: &str,
    namespace: &str,
    clients: &Clients,
) -> Result<(), Refusal> {
    let user = spec.username.as_deref().unwrap_or_default();
    let is_shim = clients
        .shims
        .iter()
        .any(|account| account.has_user_name(user));
    if !is_shim && user != format!("system:serviceaccount:{namespace}:{AGENT}") {
        let message = format!(
            "{user} requested a certificate for node/{node}, but only pods of the ServiceAccount {namespace}/{AGENT} may do that; \
             for a shim, add its ServiceAccount to the Helm value clients.shims"
        );
        return Err(refusal("WrongUser", message));
    }
    let extra = |name: &str| match spec.extra.as_ref()?.get(name)?.as_slice() {
        [only] => Some(only.as_str()),
        _ => None,
    };
    match (extra(POD), extra(NODE)) {
        (Some(_), Some(runs_on)) if runs_on == node => Ok(()),
        (Some(pod), Some(runs_on)) => Err(refusal(
            "WrongNode",
            format!("the pod {pod} runs on {runs_on}, so it may not request a certificate for node/{node}"),
        )),
        _ => Err(refusal(
            "NoPod",
            "the requester's token does not identify a pod and its node; use the pod's own service account token, on \
             Kubernetes 1.30 or later"
                .to_owned(),
        )),
    }
}

/// Checks that the requester is a ServiceAccount listed as an observer (a read-only client), and
/// that it asks for its own name.
fn check_observer(
    spec: &CertificateSigningRequestSpec,
    name: &str,
    clients: &Clients,
) -> Result<(), Refusal> {
    let user = spec.username.as_deref().unwrap_or_default();
    let Some(account) = clients
        .observers
        .iter()
        .find(|account| account.has_user_name(user))
    else {
        let message = format!(
            "{user} requested a certificate for observer/{name}, but only the ServiceAccounts in the Helm value clients.observers may do that"
        );
        return Err(refusal("WrongUser", message));
    };
    let own = account.observer_name();
    if name != own {
        let message = format!(
            "{user} requested a certificate for observer/{name}, but may only request observer/{own}"
        );
        return Err(refusal("WrongUser", message));
    }
    if own.len() > NAME_BYTES_MAX {
        let message = format!(
            "{own} is longer than {NAME_BYTES_MAX} bytes; use a ServiceAccount with a shorter name"
        );
        return Err(refusal("TooLong", message));
    }
    Ok(())
}

/// Checks that an admin certificate is requested for the requester's own user name.
fn check_admin(spec: &CertificateSigningRequestSpec, name: &str) -> Result<(), Refusal> {
    let user = spec.username.as_deref().unwrap_or_default();
    if name != user || user.is_empty() {
        let message = format!(
            "{user} requested a certificate for admin/{name}, but may only request admin/{user}"
        );
        return Err(refusal("WrongUser", message));
    }
    if percent_encode(user).len() > NAME_BYTES_MAX {
        let message = format!(
            "the user name is longer than {NAME_BYTES_MAX} bytes, the limit for an admin certificate; request it as a user with a shorter name"
        );
        return Err(refusal("TooLong", message));
    }
    Ok(())
}

fn granted_lifetime(spec: &CertificateSigningRequestSpec, role: Role) -> Duration {
    let asked = spec
        .expiration_seconds
        .and_then(|seconds| u64::try_from(seconds).ok());
    let (usual, most) = match role {
        Role::Node => (NODE_LIFETIME, MAX_LIFETIME),
        Role::Observer => (OBSERVER_LIFETIME, OBSERVER_LIFETIME),
        Role::Admin => (ADMIN_LIFETIME, MAX_LIFETIME),
    };
    asked.map_or(usual, Duration::from_secs).min(most)
}

/// Percent-encodes a name for the certificate's URI. A Kubernetes user name can contain any
/// character, and an unescaped slash would be read as the separator between role and name.
fn percent_encode(name: &str) -> String {
    let mut escaped = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~:@+".contains(&byte) {
            escaped.push(byte.into());
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

fn refusal(reason: &'static str, message: String) -> Refusal {
    Refusal { reason, message }
}
