//! Whatever goes out comes back, and whatever comes in is checked.

mod samples;

use super::{
    Entry, Error, SnapshotChunks, decode_chunk, decode_entry, decode_group, encode_entry,
    encode_group,
};
use berth_domain::Ledger;
use berth_domain::command::{Command, CommandKind, Header, Rehearse, SetClusterVersion};
use berth_domain::event::{Chain, EventGroup};
use berth_domain::id::{Principal, Reason, RequestId, Revision};
use berth_domain::row::Change;
use berth_domain::version::{ClusterVersion, REHEARSAL, V1, V2, supported_versions};
use proptest::prelude::*;

fn entry(commands: Vec<Command>) -> Entry {
    let proposals = commands.into_iter().map(samples::proposal).collect();
    Entry {
        header: Header {
            ledger_time_ms: 17,
            wall_time_ms: 1_700_000_000_000,
        },
        leader_boot: [3; 16],
        batch: 9,
        proposals,
        version: V2,
    }
}

fn group(changes: Vec<Change>) -> EventGroup {
    EventGroup {
        revision: Revision(7),
        ledger_time_ms: 17,
        wall_time_ms: 1_700_000_000_000,
        principal: Principal::new("admin/anna").expect("a name"),
        request_id: RequestId::new("r-1").expect("a name"),
        trace_id: Some([5; 16]),
        cause: CommandKind::Bind,
        reason: Reason::new("because it must").expect("a text"),
        changes,
        chain: Chain([9; 32]),
        is_trimmed: false,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(berth_testkit_core::repetitions(64, 256)))]

    /// Promise: an entry of any commands comes back as it was.
    #[test]
    fn entries_come_back(commands in prop::collection::vec(samples::command(), 0..20)) {
        let entry = entry(commands);
        prop_assert_eq!(decode_entry(&encode_entry(&entry)).expect("decodes"), entry);
    }

    /// Promise: an event group of any changes comes back as it was.
    #[test]
    fn groups_come_back(changes in prop::collection::vec(samples::change(), 0..20)) {
        let group = group(changes);
        prop_assert_eq!(decode_group(&encode_group(&group)).expect("decodes"), group);
    }

    /// Promise: bytes that are no entry are refused, never a panic; a damaged one is refused or is another entry.
    #[test]
    fn fuzz_log_entries(commands in prop::collection::vec(samples::command(), 1..4), at in any::<prop::sample::Index>(), to in any::<u8>(), noise in prop::collection::vec(any::<u8>(), 0..64)) {
        let mut bytes = encode_entry(&entry(commands));
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(entry) = decode_entry(&bytes) {
            prop_assert_eq!(decode_entry(&encode_entry(&entry)).expect("decodes"), entry);
        }
        prop_assert!(decode_entry(&noise).is_err());
        drop(decode_group(&noise));
        drop(decode_chunk(&noise));
    }

    /// Promise: a damaged group of the history, and a damaged chunk of a snapshot, are refused or are others, never a panic.
    #[test]
    fn fuzz_rows(changes in prop::collection::vec(samples::change(), 1..4), at in any::<prop::sample::Index>(), to in any::<u8>()) {
        let mut bytes = encode_group(&group(changes));
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(group) = decode_group(&bytes) {
            prop_assert_eq!(decode_group(&encode_group(&group)).expect("decodes"), group);
        }
        drop(decode_chunk(&bytes));
    }
}

/// Promise: a ledger comes back from its snapshot's chunks with the same digest, and no chunk is above raft's limit.
#[test]
fn a_ledger_comes_back_from_its_chunks() {
    let ledger = samples::ledger(3_000);
    let chunks: Vec<Vec<u8>> = SnapshotChunks::new(ledger.records()).collect();
    assert!(chunks.len() > 3, "{}", chunks.len());
    assert!(
        chunks
            .iter()
            .all(|chunk| chunk.len() <= berth_raft::state_machine::CHUNK_BYTES_MAX)
    );
    let records = chunks
        .iter()
        .flat_map(|chunk| decode_chunk(chunk).expect("decodes"));
    let restored = Ledger::from_records(records).expect("whole");
    assert_eq!(restored.digest(), ledger.digest());
    assert_eq!(restored.ledger_time_ms(), ledger.ledger_time_ms());
    // And one that lost a chunk does not pass for whole.
    let torn = chunks
        .iter()
        .skip(1)
        .flat_map(|chunk| decode_chunk(chunk).expect("decodes"));
    assert!(Ledger::from_records(torn).is_err());
}

/// A field with a length, as a program of another version might have written it.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut field);
    field
}

/// An entry with one proposal, whose command this is.
fn entry_with(command: &[u8]) -> Vec<u8> {
    let proposal = [&field(1, b"local"), command].concat();
    [field(3, &[0; 16]), field(5, &proposal)].concat()
}

/// `Expire`, by its number, and its limit of 7.
const EXPIRE: u32 = 26;
const LIMIT: [u8; 2] = [8, 7];

/// A field of a later version, for the end of a message.
const LATER: [u8; 3] = [0xe8, 4, 5];

/// Promise: a command that this version does not know is an error, so that the replica stops instead of parting from the others.
#[test]
fn an_unknown_command_is_an_error() {
    let read = |command: &[u8]| decode_entry(&entry_with(command));
    assert!(read(&field(EXPIRE, &LIMIT)).is_ok());
    for unknown in [vec![], field(99, &LIMIT)] {
        let error = read(&unknown).expect_err("no command of ours");
        assert!(matches!(error, Error::UnknownCommand), "{error:?}");
    }
}

/// Promise: an entry written at a version that this program does not apply is an error that names both, before anything of
/// it is looked at; one of the first release, which wrote no version, is of the first.
#[test]
fn a_version_beyond_ours_is_an_error() {
    let mut later = entry(Vec::new());
    later.version = ClusterVersion(supported_versions().highest.0 + 1);
    let error = decode_entry(&encode_entry(&later)).expect_err("a later one");
    assert!(matches!(error, Error::Version { .. }), "{error:?}");
    let read = decode_entry(&field(3, &[0; 16])).expect("the first");
    assert_eq!(read.version, V1);
    // And the raise to such a version, in an entry that denies it.
    let to = later.version;
    let raise = entry(vec![Command::SetClusterVersion(SetClusterVersion { to })]);
    let error = decode_entry(&encode_entry(&raise)).expect_err("it leads there");
    assert!(
        matches!(error, Error::Version { found, .. } if found == to),
        "{error:?}"
    );
}

/// Promise: at the first version an entry has the bytes that the first release gave it.
#[test]
fn the_first_version_is_not_written() {
    let without_version = field(3, &[3; 16]);
    let read = decode_entry(&without_version).expect("the first");
    assert_eq!(encode_entry(&read), without_version);
}

/// Promise: a command that is known and of a later version is as good as unknown; one of this version is read.
#[test]
fn a_known_command_of_a_later_version_is_an_error() {
    let rehearse = encode_entry(&entry(vec![Command::Rehearse(Rehearse)]));
    match decode_entry(&rehearse) {
        Ok(_) => assert!(
            supported_versions().contains(REHEARSAL),
            "only a program of the next version reads it"
        ),
        Err(error) => assert!(matches!(
            error,
            Error::Version {
                found: REHEARSAL,
                ..
            }
        )),
    }
    let raise = Command::SetClusterVersion(SetClusterVersion { to: V2 });
    decode_entry(&encode_entry(&entry(vec![raise]))).expect("ours");
}

/// Promise: a field that this program does not know, in a command that it knows, is an error wherever it stands: left out, it
/// would part the replicas.
#[test]
fn an_unknown_field_is_an_error() {
    let known = entry_with(&field(EXPIRE, &LIMIT));
    let group = encode_group(&group(Vec::new()));
    let mut chunks = SnapshotChunks::new(samples::ledger(1).records());
    let chunk = chunks.next().expect("one");
    assert!(
        decode_entry(&known).is_ok()
            && decode_group(&group).is_ok()
            && decode_chunk(&chunk).is_ok()
    );
    let later = |bytes: &[u8]| [bytes, &LATER].concat();
    let inner = entry_with(&field(EXPIRE, &later(&LIMIT)));
    for error in [
        decode_entry(&later(&known)).err(),
        decode_entry(&inner).err(),
        decode_group(&later(&group)).err(),
        decode_chunk(&later(&chunk)).err(),
    ] {
        let is_said = matches!(error, Some(Error::UnknownFields { unread: 3, .. }));
        assert!(is_said, "{error:?}");
    }
}

/// Promise: numbers and lengths that no version ever wrote are refused by name.
#[test]
fn impossible_values_are_refused() {
    // A claim is extended with the policy 9; an address of three bytes is somebody else's.
    let policy = entry_with(&field(62, &[8, 1, 0x12, 2, 8, 9]));
    let what = "policy";
    assert_eq!(
        decode_entry(&policy),
        Err(Error::Unknown { what, number: 9 })
    );
    let short = entry_with(&field(35, &[8, 1, 0x12, 5, 0x0a, 3, 10, 0, 0]));
    let what = "address";
    assert_eq!(decode_entry(&short), Err(Error::Malformed { what }));
    let boot = decode_entry(&field(3, &[0; 15]));
    assert!(matches!(boot, Err(Error::Malformed { .. })), "{boot:?}");
    let mut bytes = encode_group(&group(Vec::new()));
    let at = bytes
        .windows(4)
        .position(|window| window == b"bind")
        .expect("there");
    bytes[at..at + 4].copy_from_slice(b"blnd");
    assert_eq!(decode_group(&bytes), Err(Error::Cause("blnd".into())));
}
