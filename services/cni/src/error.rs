//! The plugin's errors. Lists the CNI error codes, and maps each reason for which a server can
//! refuse a request to one of those codes.

use std::fmt;

use berth_proto::v1::{Refusal, RefusalCode};
use serde_json::{Value, json};

/// The CNI error codes. Codes 0 to 99 are defined by the specification (CNI spec 1.1 §5 and
/// STATUS). Codes from 100 on are Berth's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Code {
    /// The configuration's `cniVersion` is unsupported, or that version does not have this command.
    IncompatibleVersion = 1,
    /// The configuration has a known but unsupported field; the message names its key and value.
    UnsupportedField = 2,
    /// An environment variable is missing or malformed; the message names it.
    BadEnvironment = 4,
    /// An I/O operation failed on the node.
    Io = 5,
    /// The network configuration is not valid JSON.
    Decode = 6,
    /// The network configuration is invalid; the message names the key.
    BadConfig = 7,
    /// A temporary failure; the same request may succeed later.
    TryAgainLater = 11,
    /// Returned by STATUS: the plugin cannot give addresses to new pods now.
    NotAvailable = 50,
    /// The subnet has no free address.
    Exhausted = 100,
    /// Every unused address was released only recently. A released address must wait out a cooling
    /// period before another pod can get it.
    Cooling = 101,
    /// The node has reached its limit of addresses, or of cloud network interfaces (ENIs).
    NodeFull = 102,
    /// No vSwitch (subnet) is available to this node.
    NoVSwitch = 103,
    /// Another pod still uses the requested address.
    HeldByLiveHolder = 104,
    /// The pod's static address still belongs to a previous pod. It cannot be handed over until
    /// that pod is confirmed to be gone.
    HandOverPending = 105,
    /// The servers are reachable, but have no leader.
    NoLeader = 108,
    /// Too little time was left before the deadline, so the request was not started.
    DeadlineTooShort = 109,
    /// A DEL or a later ADD for the same container and interface has superseded this call.
    Stale = 110,
    /// This container and interface already have an address that was requested with different
    /// parameters.
    ParametersChanged = 111,
    /// Returned by CHECK: the addresses in `prevResult` are not allocated to this container and
    /// interface.
    NotHeld = 112,
    /// The caller is not allowed to make this request.
    Denied = 113,
    /// The pod's interface could not be created; for CHECK, part of its setup is missing.
    LinkBroken = 114,
    /// A bug in `berth-cni` or the server; please report it.
    Internal = 999,
}

/// A failed CNI call, as it is reported to the runtime.
#[derive(Clone, Debug, PartialEq)]
pub struct Error {
    /// The CNI error code that the runtime receives.
    pub code: Code,
    /// The error code of another plugin that we called. If set, the runtime receives it instead of
    /// `code`.
    pub foreign_code: Option<u32>,
    /// A message for people, which the kubelet shows in the pod's events. It states the problem,
    /// any relevant limit, and what to do next.
    pub message: String,
    /// Optional machine-readable details, as JSON with the keys reason, field, holder,
    /// retry_after_ms and causes.
    pub details: Option<Value>,
}

// === impl Error ===

impl Error {
    /// Creates an error with a code and a message, but no details.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            foreign_code: None,
            message: message.into(),
            details: None,
        }
    }

    /// Creates an error for an invalid network configuration.
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(Code::BadConfig, message)
    }

    /// Converts a server's refusal into a CNI error.
    pub fn refused(refusal: &Refusal) -> Self {
        Self {
            code: code_of(refusal),
            foreign_code: None,
            message: full_message(refusal),
            details: Some(details(refusal)),
        }
    }

    fn number(&self) -> u32 {
        self.foreign_code.unwrap_or(self.code as u32)
    }

    /// Formats the error as a CNI error result (CNI spec 1.1 §5). The spec defines `details` as a
    /// string, so our JSON details are serialized into one.
    pub fn to_json(&self, cni_version: &str) -> Value {
        let mut object = json!({
            "cniVersion": cni_version,
            "code": self.number(),
            "msg": self.message,
        });
        if let Some(details) = &self.details {
            object["details"] = match details {
                Value::String(_) => details.clone(),
                _ => details.to_string().into(),
            };
        }
        object
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (CNI code {})", self.message, self.number())
    }
}

impl std::error::Error for Error {}

/// Maps the reason why a server refused a request to a CNI error code.
///
/// CNI code 3 (container unknown) is never used. It tells the runtime that no cleanup is needed,
/// but a failed ADD may have allocated an address.
fn code_of(refusal: &Refusal) -> Code {
    match refusal.code() {
        RefusalCode::Invalid => invalid(&refusal.field),
        RefusalCode::NotFound if refusal.field == "vswitch" => Code::NoVSwitch,
        RefusalCode::NotFound | RefusalCode::OutOfRange => Code::BadConfig,
        RefusalCode::Exhausted => Code::Exhausted,
        RefusalCode::Cooling => Code::Cooling,
        RefusalCode::NodeFull => Code::NodeFull,
        RefusalCode::HeldByLiveHolder if refusal.retry_after_ms > 0 => Code::HandOverPending,
        RefusalCode::AddressInUse | RefusalCode::HeldByLiveHolder => Code::HeldByLiveHolder,
        RefusalCode::ParametersChanged => Code::ParametersChanged,
        RefusalCode::Tombstone | RefusalCode::StaleGeneration => Code::Stale,
        RefusalCode::NotLeader => Code::NoLeader,
        RefusalCode::DeadlineTooShort => Code::DeadlineTooShort,
        RefusalCode::Denied => Code::Denied,
        RefusalCode::LinkBroken => Code::LinkBroken,
        RefusalCode::Taken
        | RefusalCode::EniMissing
        | RefusalCode::FactsMissing
        | RefusalCode::Recovering
        | RefusalCode::SessionOver
        | RefusalCode::Busy
        | RefusalCode::OutcomeUnknown
        | RefusalCode::DiskLow
        | RefusalCode::Unavailable => Code::TryAgainLater,
        RefusalCode::AlreadyExists
        | RefusalCode::Overlap
        | RefusalCode::InUse
        | RefusalCode::Membership
        | RefusalCode::ClusterVersion
        | RefusalCode::NotBroken
        | RefusalCode::Unspecified => Code::Internal,
    }
}

/// Returns the error code for an invalid request field, depending on whether the field came from
/// the environment or from the configuration.
fn invalid(field: &str) -> Code {
    let from_environment = ["attachment.container_id", "attachment.interface", "pod."];
    if from_environment
        .iter()
        .any(|start| field.starts_with(start))
    {
        Code::BadEnvironment
    } else {
        Code::BadConfig
    }
}

/// Joins the messages of a refusal and of its causes into one line, outermost first.
fn full_message(refusal: &Refusal) -> String {
    let mut text = if refusal.message.is_empty() {
        refusal.code().as_str_name().to_owned()
    } else {
        refusal.message.clone()
    };
    for cause in &refusal.causes {
        text.push_str(": ");
        text.push_str(&full_message(cause));
    }
    text
}

fn details(refusal: &Refusal) -> Value {
    let name = refusal.code().as_str_name();
    let reason = name.strip_prefix("REFUSAL_CODE_").unwrap_or(name);
    let mut object = json!({ "reason": reason });
    for (key, text) in [("field", &refusal.field), ("holder", &refusal.holder)] {
        if !text.is_empty() {
            object[key] = Value::String(text.clone());
        }
    }
    if refusal.retry_after_ms > 0 {
        object["retry_after_ms"] = refusal.retry_after_ms.into();
    }
    if !refusal.causes.is_empty() {
        object["causes"] = refusal.causes.iter().map(details).collect();
    }
    object
}

#[cfg(test)]
mod tests;
