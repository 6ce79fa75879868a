//! The on-disk format of the attachments' journal: a header, followed by complete records. The last
//! entry for a key wins, and an empty entry deletes the key.
//!
//! These messages are stored on disk, so never reuse a field number. A file in the first
//! format, which `migrate` converts, has only fields 1 and 2 of `Entry`.

use std::collections::BTreeMap;
use std::io;

use berth_datapath::Attachment as Link;
use berth_proto::v1::{AttachmentKey, PodIdentity};
use prost::Message;
use tracing::warn;

use crate::pods::record::{Allocation, Key, Record, addresses};
use crate::pods::sandbox::Sandbox;

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(message, optional, tag = "1")]
    key: Option<AttachmentKey>,
    #[prost(message, optional, tag = "2")]
    sandbox: Option<Sandbox>,
    /// True if this entry holds a complete record. False in entries written by older agents, which
    /// store only the sandbox.
    #[prost(bool, tag = "3")]
    is_whole: bool,
    #[prost(message, optional, tag = "4")]
    bind: Option<Bind>,
    /// The interface record as JSON. Empty if the attachment has none.
    #[prost(bytes = "vec", tag = "5")]
    link: Vec<u8>,
    #[prost(message, optional, tag = "6")]
    header: Option<Header>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Header {
    /// The ID of the boot in which the records were written. Empty if the file has no header.
    #[prost(string, tag = "1")]
    pub boot_id: String,
    /// True if the records are based on a complete list from the servers. See
    /// `Attachments::is_exhaustive`.
    #[prost(bool, tag = "2")]
    pub is_exhaustive: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Bind {
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(string, repeated, tag = "2")]
    addresses: Vec<String>,
    #[prost(string, tag = "3")]
    claim: String,
    #[prost(bool, tag = "4")]
    lease: bool,
    #[prost(message, optional, tag = "5")]
    pod: Option<PodIdentity>,
    #[prost(string, tag = "6")]
    eni: String,
    #[prost(uint64, tag = "7")]
    invoked_at_ms: u64,
    #[prost(bool, tag = "20")]
    was_set_up: bool,
}

#[derive(Debug, Default)]
pub struct Contents {
    pub header: Header,
    pub records: BTreeMap<Key, Record>,
    /// True if an older version of the agent has written entries to the file.
    pub has_old_entries: bool,
}

impl Contents {
    pub fn decode(entries: &[Vec<u8>]) -> Self {
        let mut contents = Self::default();
        for entry in entries {
            match Entry::decode(&entry[..]) {
                Ok(entry) => contents.apply(entry),
                // The unreadable entry may have been an allocation, so the records can no longer be
                // considered complete.
                Err(_) => contents.header.is_exhaustive = false,
            }
        }
        contents.records.retain(|_, record| !record.is_empty());
        contents
    }

    /// Drops the records of an earlier boot, whose allocations and interfaces are gone.
    ///
    /// If an older agent has written to the file, the sandboxes are kept. That agent does not
    /// update the file's boot ID, so some of its sandboxes may be from the current boot.
    pub fn forget_boot(&mut self) {
        if !self.has_old_entries {
            self.records.clear();
        }
        for record in self.records.values_mut() {
            record.release();
            record.link = None;
        }
    }

    fn apply(&mut self, entry: Entry) {
        if let Some(header) = entry.header {
            self.header = header;
        }
        let Some(key) = &entry.key else { return };
        let record = self.records.entry(Key::from(key)).or_default();
        if entry.is_whole {
            record.link = link(&entry.link);
        } else {
            self.has_old_entries = true;
        }
        (record.allocation, record.former_sandbox) = match entry.bind {
            Some(bind) => (Some(bind.into_allocation(entry.sandbox)), None),
            None => (None, entry.sandbox),
        };
    }
}

impl Bind {
    fn from_allocation(allocation: &Allocation) -> Self {
        Self {
            generation: allocation.generation,
            addresses: allocation
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect(),
            claim: allocation.claim.clone(),
            lease: allocation.lease,
            was_set_up: allocation.was_set_up,
            pod: allocation.pod.clone(),
            eni: allocation.eni.clone(),
            invoked_at_ms: allocation.invoked_at_ms,
        }
    }

    fn into_allocation(self, sandbox: Option<Sandbox>) -> Allocation {
        Allocation {
            generation: self.generation,
            addresses: addresses(&self.addresses),
            claim: self.claim,
            lease: self.lease,
            was_set_up: self.was_set_up,
            pod: self.pod,
            eni: self.eni,
            sandbox,
            invoked_at_ms: self.invoked_at_ms,
            handover: 0,
            offline_response: None,
        }
    }
}

pub fn header(header: Header) -> Vec<u8> {
    let entry = Entry {
        header: Some(header),
        ..Entry::default()
    };
    entry.encode_to_vec()
}

pub fn record(key: &Key, record: &Record) -> io::Result<Vec<u8>> {
    let link = record.link.as_ref().map(serde_json::to_vec).transpose()?;
    let entry = Entry {
        key: Some(AttachmentKey::from(key)),
        sandbox: record.sandbox().cloned(),
        is_whole: true,
        bind: record.allocation.as_ref().map(Bind::from_allocation),
        link: link.unwrap_or_default(),
        header: None,
    };
    Ok(entry.encode_to_vec())
}

/// Parses an interface record. Returns `None` if the JSON is empty, or if this version cannot parse
/// it.
pub fn link(json: &[u8]) -> Option<Link> {
    if json.is_empty() {
        return None;
    }
    let link = serde_json::from_slice(json).inspect_err(|reason| {
        let record = String::from_utf8_lossy(json);
        warn!(%reason, %record, "cannot parse the saved record of a pod's interface, so the agent cannot repair that interface; re-create the pod");
    });
    link.ok()
}
