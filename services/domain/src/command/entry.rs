//! The contents of one Raft log entry: a header from the leader, and up to 512 proposed commands.

use super::Command;
use crate::event::Writer;
use crate::id::{Principal, Reason, RequestId};
use crate::stored::{Error, Field, Input, Message, Output, stored};
use crate::version::{ClusterVersion, V1, supported_versions};

stored! {
    /// The timestamps that the leader puts on a log entry. The ledger never reads a clock itself.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Header {
        /// The time in ms that drives every expiry. The ledger ignores a value that is below its
        /// current time.
        pub ledger_time_ms: u64 = 1,
        /// The wall-clock time in ms since 1970, mainly for display. The ledger ignores small steps
        /// backwards.
        pub wall_time_ms: u64 = 2,
    }
}

stored! {
    /// One command, with its caller and the reason for it. It is applied atomically.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Proposal {
        /// The caller's identity, which the history records.
        pub principal: Principal = 1,
        /// The caller's ID for this request, or empty if it has none. ADD and DEL need no ID.
        pub request_id: RequestId = 2,
        pub trace_id: Option<[u8; 16]> = 3,
        /// The reason that the caller gave.
        pub reason: Reason = 4,
        /// The version of the operator's Kubernetes state on which the leader based this command.
        pub facts: Option<FactsVersion> = (among 5),
        pub command: Command = flat,
    }
}

/// Identifies a version of the Kubernetes state that the operator reports to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FactsVersion {
    /// Identifies the operator's stream of reports that the state came from.
    pub epoch: u64,
    /// The last version that the leader had received within that epoch.
    pub version: u64,
}

/// The contents of one Raft log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The timestamps that the leader set.
    pub header: Header,
    /// A unique ID of the leader's process. Together with `batch`, it identifies this entry
    /// permanently.
    pub leader_boot: [u8; 16],
    /// The entry's sequence number within that leader process.
    pub batch: u64,
    /// The commands, which are applied in order. Each is applied atomically.
    pub proposals: Vec<Proposal>,
    /// The cluster version at which the entry was written.
    pub version: ClusterVersion,
}

// === impl FactsVersion ===

/// Stored as two consecutive number fields. If both are 0, the value is `None`.
impl Field for Option<FactsVersion> {
    fn write(&self, number: u32, to: &mut Output) {
        if let Some(facts) = self {
            to.field(number, &facts.epoch);
            to.field(number + 1, &facts.version);
        }
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        let epoch = from.field(number)?;
        let version = from.field(number + 1)?;
        Ok((epoch > 0 || version > 0).then_some(FactsVersion { epoch, version }))
    }

    fn hash(&self, _: &mut Writer<'_>) {}

    fn is_set(&self) -> bool {
        self.is_some()
    }
}

/// Encodes an entry for the Raft log.
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    let mut to = Output::default();
    entry.header.write_fields(&mut to);
    to.field(3, &entry.leader_boot);
    to.field(4, &entry.batch);
    to.field(5, &entry.proposals);
    if !crate::legacy::omits_version(entry.version) {
        to.field(6, &entry.version);
    }
    to.into_bytes()
}

/// Decodes an entry from the Raft log. An unsupported version, command or field is an error,
/// because the replica must stop rather than apply only a part of the entry.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, Error> {
    Input::whole(bytes, "an entry", |from| {
        let version: ClusterVersion = from.field(6)?;
        let entry = Entry {
            version: check_supported(version.max(V1))?,
            header: Header::read_fields(from)?,
            leader_boot: from.field(3)?,
            batch: from.field(4)?,
            proposals: from.field(5).map_err(map_unknown_command)?,
        };
        // Also reject a known command if it needs a cluster version that this release does not
        // support.
        for Proposal { command, .. } in &entry.proposals {
            check_supported(command.min_version().max(command.written_at(V1)))?;
        }
        Ok(entry)
    })
}

fn check_supported(version: ClusterVersion) -> Result<ClusterVersion, Error> {
    if supported_versions().contains(version) {
        Ok(version)
    } else {
        Err(Error::Version {
            found: version,
            applies: supported_versions(),
        })
    }
}

/// Converts a decoding error into `UnknownCommand` if the proposal has no command that this release
/// knows. Such a proposal must have come from a newer release.
fn map_unknown_command(error: Error) -> Error {
    match error {
        Error::Missing(what) | Error::UnknownFields { what, .. } if what == Command::WHAT => {
            Error::UnknownCommand
        }
        error => error,
    }
}
