//! Defines the `Spec` trait, which each kind of custom resource implements for the generic
//! controller, and the types that it uses.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use berth_address::{AddressRange, parse};
use berth_client::{Client, Error};
use berth_conventions::input::parse_duration;
use berth_proto::v1::{Change, DeclaredFact};
use kube::core::DynamicObject;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::problem::{Problem, ProblemKind};
use super::{Context, Kind};

/// The name of the status field that holds a hash of data from other objects, such as a password
/// from a Secret. [`Spec::resolve`] reads that data. When the hash changes, the object is applied
/// again.
pub const INPUTS: &str = "inputs";

/// The spec of one kind of custom resource, with the calls that read, write and delete its row (its
/// entry) in the ledger.
pub(super) trait Spec: DeserializeOwned {
    const KIND: Kind;
    /// The berthctl subcommand for this kind, such as "vswitch". It is used in messages.
    const NOUN: &str;

    /// Returns the name of the object's row in the ledger. The name never changes, because the CRDs
    /// make the spec fields that it is built from immutable.
    fn name(&self, at: &Target) -> String {
        at.name.to_owned()
    }

    /// Returns true if the operator generated the object itself, only to make a ledger row visible
    /// in Kubernetes. Such an object is never applied.
    fn is_generated(_object: &DynamicObject) -> bool {
        false
    }

    /// Describes which pods must wait until the object with this name is applied.
    fn affected_pods(&self, _name: &str) -> Result<DeclaredFact, Problem> {
        Ok(DeclaredFact::default())
    }

    /// Reads the other Kubernetes objects that the spec refers to, such as Secrets and Nodes.
    async fn resolve(&mut self, _context: &Context<'_>) -> Result<(), Problem> {
        Ok(())
    }

    async fn get(&self, at: &Target) -> Result<Row, Error>;

    /// Creates the object's row in the ledger, or updates the existing row `before`. The call is
    /// idempotent.
    async fn put(&self, at: &Target, before: Option<&Row>) -> Result<(), Problem>;

    /// Returns true if the servers have suspended the row until its object is applied again.
    fn is_suspended(&self, _row: &Row) -> bool {
        false
    }

    async fn delete(&self, at: &Target) -> Result<(), Error>;

    /// Withdraws a pending deletion of the row. The ledger records such a deletion if the row is
    /// still in use when its object is deleted.
    async fn keep(&self, _at: &Target<'_>) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the problems that the servers report for this kind's ledger rows, keyed by row name.
    /// A row can have such a problem even if it matches its spec.
    async fn troubles(_berth: &Client, _cluster: &str) -> Result<HashMap<String, Problem>, Error> {
        Ok(HashMap::new())
    }

    /// Reads the current version of all of this kind's ledger rows. A resync skips the objects
    /// whose rows are unchanged since they were last reconciled.
    async fn versions(_berth: &Client, _last: Versions) -> Result<Versions, Error> {
        Ok(Versions::default())
    }
}

/// A snapshot of one kind's ledger rows, taken at the last resync.
pub struct Versions<T = String> {
    /// The ledger revision up to which `rows` includes all changes.
    pub revision: Option<u64>,
    /// Maps each row's name to a summary of it. The controller uses [`Row::version`] as the
    /// summary.
    pub rows: HashMap<String, T>,
    /// The names of the rows that can change without an event in the ledger's history. They must be
    /// read again at the next resync.
    pub volatile: Vec<String>,
}

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self {
            revision: None,
            rows: HashMap::new(),
            volatile: Vec::new(),
        }
    }
}

/// One custom resource that is being reconciled, and the client for the Berth cluster that it
/// configures.
pub struct Target<'a> {
    pub berth: &'a Client,
    pub cluster: &'a str,
    /// True if the Helm chart installed this operator.
    pub has_chart: bool,
    pub kind: Kind,
    /// The object's namespace. Empty for cluster-scoped kinds.
    pub namespace: &'a str,
    pub name: &'a str,
    /// True if the object has been applied before, and therefore owns its row in the ledger.
    pub is_owner: bool,
    pub created_wall_ms: u64,
    /// The object's status as it was last written.
    pub status: &'a Value,
}

/// The ledger's current entry for a custom resource.
pub struct Row {
    /// All settings that an administrator can change, keyed by the names of the spec's fields.
    pub settings: Value,
    /// The fields to write into the object's status, apart from its condition.
    pub status: Value,
    pub warnings: Vec<String>,
    /// Explains why no node can serve the pods that this row applies to. It is `None` if there is
    /// no such problem.
    pub unservable: Option<String>,
    /// True if a pod uses one of the row's addresses. The servers would then refuse to delete the
    /// row.
    pub is_used: bool,
}

/// Parses a duration field such as "30s" into milliseconds. Returns 0 if the field is absent.
pub fn milliseconds(field: &str, text: Option<&str>) -> Result<u64, Problem> {
    let Some(text) = text else { return Ok(0) };
    let length = parse_duration(text).map_err(|why| Problem::invalid(field, why))?;
    Ok(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

/// Hashes `value` into a hex string for use in a status field.
pub fn hash(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Iterates over the strings in a JSON array. Any other value yields nothing.
pub fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

/// Parses a field that lists addresses, ranges and CIDRs. `field` is its name, for the error
/// message.
pub fn ranges(field: &str, texts: &[String]) -> Result<Vec<AddressRange>, Problem> {
    let read: Result<Vec<_>, _> = texts.iter().map(|text| parse::ranges(text)).collect();
    Ok(read.map_err(|why| Problem::invalid(field, why))?.concat())
}

/// The field `releaseStrategy`, which says when a static address is released.
#[derive(Clone, Copy, Deserialize)]
pub enum ReleaseStrategy {
    Never,
    #[serde(rename = "TTL")]
    Ttl,
    Delete,
    ScaleDown,
}

/// The field `vSwitchSelectionPolicy`, which says how to choose among several vSwitches.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SelectionPolicy {
    Ordered,
    Random,
    Most,
}

/// Converts `releaseStrategy` and `releaseAfter` into the release policy string of Berth's API.
pub fn release_policy(strategy: Option<ReleaseStrategy>, after: &str) -> String {
    match strategy {
        None => String::new(),
        Some(ReleaseStrategy::Never) => "never".to_owned(),
        Some(ReleaseStrategy::Ttl) => format!("ttl={after}"),
        Some(ReleaseStrategy::Delete) => "delete".to_owned(),
        Some(ReleaseStrategy::ScaleDown) => "scale-down".to_owned(),
    }
}

/// Converts `vSwitchSelectionPolicy` into the name that Berth's API uses.
pub fn selection_policy(policy: Option<SelectionPolicy>) -> String {
    let name = match policy {
        None => "",
        Some(SelectionPolicy::Ordered) => "ordered",
        Some(SelectionPolicy::Random) => "random",
        Some(SelectionPolicy::Most) => "most-free",
    };
    name.to_owned()
}

// === impl Target ===

impl Target<'_> {
    /// Returns the metadata for a change request, so that the ledger's history names this object as
    /// the reason.
    pub fn change(&self) -> Option<Change> {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        let kind = self.kind.name;
        let namespace = self.namespace;
        let name = self.name;
        Some(Change {
            // Truncate the name, because a reason may have at most 256 bytes.
            reason: format!("Kubernetes object {kind} {namespace}{slash}{name:.150}"),
            ..Change::default()
        })
    }
}

// === impl Row ===

impl Row {
    /// Returns a hash of the row's settings, status and warnings, which changes whenever the object
    /// needs to be reconciled.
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
        (!self.warnings.is_empty())
            .then(|| Problem::new(ProblemKind::Warning, self.warnings.join("; ")))
    }
}
