//! Encodes and reads a copy of the ledger's settings and claims (reservations of static addresses).
//! The operator keeps this copy in Kubernetes. It is split into compressed parts, each small enough
//! for a Secret.
//!
//! Each row is assigned to a part by a hash of its id. Adding a claim therefore normally changes
//! only one part.

use crate::codec::encode_clusters;
use berth_conventions::rebuild::{CURRENT, PARTS_MAX};
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_domain::ledger::{Chunk, Record};
use berth_domain::row::AddressState;
use berth_proto::v1::LedgerCopy;
use prost::Message;
use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;

/// For every this many records, the copy is split into one more part, up to `PARTS_MAX` parts. This
/// keeps each part small enough for a Kubernetes Secret.
const RECORDS_PER_PART: usize = 4_096;

/// The copy of the ledger's settings and static address claims that is kept in Kubernetes. It has
/// been read, and its checksums have been verified.
#[derive(Clone, Debug)]
pub struct LoadedCopy {
    pub ledger: Ledger,
    /// The Kubernetes clusters whose operator reports their state, such as their pods and nodes.
    /// Address assignment in these clusters depends on those reports.
    pub with_facts: BTreeSet<ClusterName>,
}

/// Encodes the ledger's claims and settings for storage in Kubernetes. Returns the copy's header,
/// which lists the parts' checksums, and the compressed parts.
pub fn encode(ledger: &Ledger, with_facts: &BTreeSet<ClusterName>) -> (LedgerCopy, Vec<Vec<u8>>) {
    let records = ledger.copy();
    let shards = (records.len() / RECORDS_PER_PART).min(PARTS_MAX - 1);
    let mut header = Vec::new();
    let mut parts = vec![Vec::new(); 1 + shards];
    for record in &records {
        // Hash the id before choosing a part. Ids are revision numbers, and often increase in steps
        // of the same size. Without hashing, they would be spread unevenly over the parts.
        let mixed =
            shard_key(record).map(|key| (key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize);
        let part = mixed
            .and_then(|key| key.checked_rem(shards))
            .map_or(0, |shard| 1 + shard);
        match record {
            Record::Header(_) => Chunk::append(&mut header, record),
            _ => Chunk::append(&mut parts[part], record),
        }
    }
    parts[0].extend(encode_clusters(with_facts).unwrap_or_default());
    let parts = Vec::from_iter(
        parts
            .iter()
            .map(|part| lz4_flex::block::compress_prepend_size(part)),
    );
    let copy = LedgerCopy {
        header: header.into(),
        digests: parts.iter().map(|part| digest(part)).collect(),
        claims: ledger.claims_len() as u64,
        ..LedgerCopy::default()
    };
    (copy, parts)
}

/// Returns the number that decides which part of the copy a record goes into. Returns `None` for
/// the kinds of record that are few in number, which all go into the first part.
fn shard_key(record: &Record) -> Option<u64> {
    match record {
        Record::Claim(row) => Some(row.id.0),
        Record::Address {
            state: AddressState::Held { claim, .. },
            ..
        } => Some(claim.0),
        Record::Eni(row) => Some(row.number.0),
        Record::Earmark(row) => Some(berth_domain::address::number(row.address) as u64),
        Record::Node(row) => Some(row.id.0),
        Record::Session(row) => Some(row.node.0),
        Record::Identity(row) => Some(crc32c::crc32c(row.name.as_str().as_bytes()).into()),
        _ => None,
    }
}

fn digest(part: &[u8]) -> String {
    blake3::hash(part).to_string()
}

/// Reads and verifies the copy of the claims and settings, from the folder where its ConfigMap and
/// Secrets are mounted.
pub fn read(folder: &Path) -> Result<LoadedCopy, String> {
    load(folder).map_err(|cause| {
        format!(
            "cannot read the copy of the claims and settings in {}: {cause}; check the ConfigMap berth-copy and its Secrets",
            folder.display()
        )
    })
}

fn load(folder: &Path) -> Result<LoadedCopy, Box<dyn Error>> {
    let file = |name: &str| fs::read(folder.join(name)).map_err(|error| format!("{name}: {error}"));
    let copy = LedgerCopy::decode(&file(CURRENT)?[..])?;
    let parts = (0..copy.digests.len()).map(|number| file(&format!("{}-{number}", copy.slot)));
    decode(&copy, &parts.collect::<Result<Vec<_>, _>>()?)
}

/// Verifies and decodes the parts of the copy that `copy` describes.
pub fn decode(copy: &LedgerCopy, parts: &[Vec<u8>]) -> Result<LoadedCopy, Box<dyn Error>> {
    let mut whole = Chunk::from_bytes(&copy.header)?;
    for (number, expected) in copy.digests.iter().enumerate() {
        let part = parts.get(number).map_or(&[][..], Vec::as_slice);
        if digest(part) != *expected {
            return Err(format!("{}-{number} does not match its checksum", copy.slot).into());
        }
        let plain =
            lz4_flex::block::decompress_size_prepended(part).map_err(|error| error.to_string())?;
        let chunk = Chunk::from_bytes(&plain)?;
        whole.records.extend(chunk.records);
        whole.clusters_with_facts.extend(chunk.clusters_with_facts);
    }
    // Load the addresses last. Loading an address needs the record of its node, which may be in a
    // later part.
    whole
        .records
        .sort_by_key(|record| matches!(record, Record::Address { .. }));
    Ok(LoadedCopy {
        ledger: Ledger::from_copy(whole.records)?,
        with_facts: whole.clusters_with_facts.into_iter().collect(),
    })
}
