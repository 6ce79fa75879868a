//! What the controller needs to know of a kind.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use berth_address::{AddressRange, parse};
use berth_client::{Client, Error};
use berth_conventions::input::length_of_time;
use berth_proto::v1::{Change, DeclaredFact, RefusalCode};
use kube::core::DynamicObject;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::Code;

use super::{Context, Kind};
use crate::chain;
use crate::failure::{BAD_REQUEST, FORBIDDEN, Failure};

/// The status field with a hash of what [`Spec::resolve`] has read. When it changes, the object is applied again.
pub const INPUTS: &str = "inputs";

/// The reason of an object that is applied, but not ready.
pub const NO_NODE_CAN_SERVE: &str = "NoNodeCanServe";

/// The spec of one kind, and the calls that bring it into the ledger.
pub(super) trait Spec: DeserializeOwned {
    const KIND: Kind;
    /// berthctl's word for such rows: "vswitch".
    const NOUN: &str;

    /// The row's name in the ledger. It never changes: the definitions see to that.
    fn name(&self, at: &Target) -> String {
        at.name.to_owned()
    }

    /// Whether the object only shows a row, and declares nothing.
    fn is_generated(_object: &DynamicObject) -> bool {
        false
    }

    /// Which pods wait for the object with this name.
    fn concerns(&self, _name: &str) -> Result<DeclaredFact, Problem> {
        Ok(DeclaredFact::default())
    }

    /// Reads the other Kubernetes objects that the spec refers to.
    async fn resolve(&mut self, _context: &Context<'_>) -> Result<(), Problem> {
        Ok(())
    }

    async fn get(&self, at: &Target) -> Result<Row, Error>;

    /// Creates the row, or changes the one that is there. A repeat changes nothing.
    async fn put(&self, at: &Target, before: Option<&Row>) -> Result<(), Problem>;

    /// Whether the row lacks a part of the spec that older cluster versions do not store. It is then applied again.
    fn is_incomplete(&self, _row: &Row) -> bool {
        false
    }

    async fn delete(&self, at: &Target) -> Result<(), Error>;

    /// What is wrong with rows although they are as declared, by their names.
    async fn troubles(_berth: &Client, _cluster: &str) -> Result<HashMap<String, Problem>, Error> {
        Ok(HashMap::new())
    }

    /// Reads all rows' versions at once. A resync skips the objects whose rows are as the controller last saw them.
    async fn versions(_berth: &Client, _last: Versions) -> Result<Versions, Error> {
        Ok(Versions::default())
    }
}

/// A kind's rows at the last resync.
pub struct Versions<T = String> {
    /// The rows have all changes up to this revision of the ledger.
    pub revision: Option<u64>,
    /// A summary of each row, by its name. For the controller, that is [`Row::version`].
    pub rows: HashMap<String, T>,
    /// The rows that time alone will change.
    pub passing: Vec<String>,
}

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self {
            revision: None,
            rows: HashMap::new(),
            passing: Vec::new(),
        }
    }
}

/// One object, and the Berth that it configures.
pub struct Target<'a> {
    pub berth: &'a Client,
    pub cluster: &'a str,
    /// The chart has installed this operator.
    pub has_chart: bool,
    pub kind: Kind,
    /// Empty for kinds without one.
    pub namespace: &'a str,
    pub name: &'a str,
    /// It was applied before, so the row is its own.
    pub is_owner: bool,
    pub created_wall_ms: u64,
    /// As it was last written.
    pub status: &'a Value,
}

/// What the ledger has for an object.
pub struct Row {
    /// All that administrators can change, by the names of the spec's fields.
    pub settings: Value,
    /// The fields of the object's status, except its condition.
    pub status: Value,
    pub warnings: Vec<String>,
    /// Why no node can serve its pods.
    pub unservable: Option<String>,
    /// A pod has one of its addresses, so a deletion is not worth a try.
    pub is_used: bool,
}

/// Why an object is not ready, or needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// One word: "InUse".
    pub reason: String,
    /// The cause, and what to do.
    pub message: String,
}

const UNAVAILABLE: &str = "Unavailable";

/// Of a field such as "30s"; 0 if it is absent.
pub fn milliseconds(field: &str, text: Option<&str>) -> Result<u64, Problem> {
    let Some(text) = text else { return Ok(0) };
    let length = length_of_time(text).map_err(|why| Problem::invalid(field, why))?;
    Ok(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

/// For a status field.
pub fn hash(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Of a JSON list of strings.
pub fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

/// Of a field with addresses, ranges and CIDRs.
pub fn ranges(field: &str, texts: &[String]) -> Result<Vec<AddressRange>, Problem> {
    let read: Result<Vec<_>, _> = texts.iter().map(|text| parse::ranges(text)).collect();
    Ok(read.map_err(|why| Problem::invalid(field, why))?.concat())
}

/// The API's form of `releaseStrategy` and `releaseAfter`.
pub fn release_policy(strategy: &str, after: &str) -> String {
    match strategy {
        "TTL" => format!("ttl={after}"),
        "ScaleDown" => "scale-down".to_owned(),
        other => other.to_lowercase(),
    }
}

/// The API's form of `vSwitchSelectionPolicy`.
pub fn choice(policy: &str) -> String {
    match policy {
        "most" => "most-free".to_owned(),
        other => other.to_owned(),
    }
}

// === impl Target ===

impl Target<'_> {
    /// The history names the object as the reason.
    pub fn change(&self) -> Option<Change> {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        let (kind, namespace, name) = (self.kind.name, self.namespace, self.name);
        Some(Change {
            // A reason has 256 bytes at most.
            reason: format!("Kubernetes object {kind} {namespace}{slash}{name:.150}"),
            ..Change::default()
        })
    }
}

// === impl Row ===

impl Row {
    /// A hash of all that the row's object shows or declares.
    pub fn version(&self) -> String {
        let parts = (
            &self.settings,
            &self.status,
            &self.warnings,
            &self.unservable,
        );
        hash(parts)
    }

    pub fn warning(&self) -> Option<Problem> {
        (!self.warnings.is_empty()).then(|| Problem::new("Warning", self.warnings.join("; ")))
    }
}

// === impl Problem ===

impl Problem {
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        let (reason, message) = (reason.to_owned(), message.into());
        Self { reason, message }
    }

    pub fn invalid(field: &str, why: impl std::fmt::Display) -> Self {
        Self::new("Invalid", format!("{field}: {why}"))
    }

    /// Kubernetes did not return what this field refers to.
    pub fn unresolved(field: &str, failure: &Failure) -> Self {
        let (reason, next) = if failure.is(BAD_REQUEST) {
            ("Invalid", "correct this field")
        } else if failure.is(FORBIDDEN) {
            (
                "Forbidden",
                "run `helm upgrade` to restore the operator's roles",
            )
        } else {
            (UNAVAILABLE, "the operator will retry")
        };
        Self::new(reason, format!("{field}: {}; {next}", chain(failure)))
    }

    /// Berth did not answer, so nothing is known about the row.
    pub fn is_unavailable(&self) -> bool {
        self.reason == UNAVAILABLE
    }

    /// The row, or one that it names, is not in the ledger.
    pub fn is_not_found(&self) -> bool {
        self.reason == format!("{:?}", RefusalCode::NotFound)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        use RefusalCode::{Busy, DeadlineTooShort, NotLeader, OutcomeUnknown};
        let passing = [NotLeader, Busy, OutcomeUnknown, DeadlineTooShort];
        if let Error::Protocol { code, .. } = &error
            && [Code::OutOfRange, Code::ResourceExhausted].contains(code)
        {
            return Self::invalid(
                "spec",
                format_args!("it is too large for Berth; shorten its lists and texts ({error})"),
            );
        }
        match error.refusal() {
            Some(refusal) if !passing.contains(&refusal.code()) => {
                Self::new(&format!("{:?}", refusal.code()), &refusal.message)
            }
            _ => Self::new(
                UNAVAILABLE,
                format!("{error}. The operator will retry; check that Berth's servers are running"),
            ),
        }
    }
}
