//! Produces a backup while the replica keeps running. The backup holds a frozen copy of the ledger,
//! followed by the history up to that ledger's revision.

use crate::codec::{SnapshotChunks, decode_group, encode_clusters};
use crate::failure::Failure;
use crate::history::{Query, Reader, Walk};
use berth_disks::backup_frames::{FrameWriter, Kind};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Revision};
use berth_proto::log::v1;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

/// How many ledger chunks are encoded before the bytes produced so far are sent on.
const CHUNKS_PER_MESSAGE: usize = 16;
/// The most backup bytes in one message. By default, gRPC clients reject messages above 4 MiB.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The most backup messages that may wait to be sent. This limits memory use to a few MiB, however
/// slowly the receiver writes them.
const QUEUED_MESSAGES_MAX: usize = 4;

/// The data and settings from which a backup is made.
pub struct Source {
    /// A frozen copy of the ledger.
    pub ledger: Ledger,
    /// The Kubernetes clusters whose operator reports their state, such as their pods and nodes.
    /// Address assignment in these clusters depends on those reports.
    pub with_facts: BTreeSet<ClusterName>,
    /// The member id of the replica that makes the backup.
    pub member: u64,
    pub history: Reader,
}

/// One piece of the backup file, with the progress so far. The pieces are delivered in order.
#[derive(Clone, Debug, Default)]
pub struct BackupPiece {
    /// The next bytes of the file.
    pub bytes: Bytes,
    /// The revision of the ledger that is being backed up.
    pub revision: u64,
    /// The last history revision that has been written to the backup so far.
    pub history_through: u64,
    /// The BLAKE3 hash of the whole backup file. Set only on the final piece.
    pub digest: Option<[u8; 32]>,
}

/// The state of a backup that is being produced.
struct BackupInProgress {
    file: FrameWriter,
    revision: u64,
    history_through: u64,
}

type Sender = mpsc::Sender<Result<BackupPiece, Failure>>;

/// Starts producing a backup in the background, and returns a channel that delivers it piece by
/// piece. The last item is either an error, or the piece that carries the file's digest.
pub fn frames(source: Source) -> mpsc::Receiver<Result<BackupPiece, Failure>> {
    start(source, true)
}

/// Like [`frames`], but the backup contains only the ledger.
pub fn frames_without_history(source: Source) -> mpsc::Receiver<Result<BackupPiece, Failure>> {
    start(source, false)
}

fn start(source: Source, with_history: bool) -> mpsc::Receiver<Result<BackupPiece, Failure>> {
    let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
    tokio::spawn(async move {
        if let Err(failure) = make(source, with_history, &sender).await
            && sender.send(Err(failure)).await.is_err()
        {
            tracing::debug!("nobody waits for the backup any more");
        }
    });
    receiver
}

async fn make(source: Source, with_history: bool, sender: &Sender) -> Result<(), Failure> {
    let revision = source.ledger.revision();
    let history = source.history.clone();
    // Stop old history from being deleted while the backup is made. Then check that the history is
    // complete before sending anything. If this server is still fetching missing records, the
    // caller thus gets an error at once.
    let _whole = history.suspend_retention();
    let mut floor = history.wait_for_whole_history(revision).await?;
    if !with_history {
        floor = Revision(revision.0 + 1);
    }
    let mut making = BackupInProgress {
        file: FrameWriter::default(),
        revision: revision.0,
        history_through: floor.0.saturating_sub(1),
    };
    making
        .file
        .frame(Kind::Header, &header(&source, floor).encode_to_vec());
    making = ledger(source, making, sender.clone()).await?;
    let mut after = Revision(floor.0.saturating_sub(1));
    let mut walk = Walk::new(floor, None);
    while after < revision {
        let groups = history
            .encoded_after(after, revision, Query::LIMIT_MAX)
            .await?;
        let Some((last, _)) = groups.last() else {
            return Err(Failure::Unavailable {
                reason: format!(
                    "cannot make a backup, because this server's history is missing the revisions between {after} and {revision}; \
                     try again, and run `berthctl check` if this persists"
                ),
            });
        };
        after = Revision(*last);
        walk = verify_chain(walk, groups.clone()).await?;
        let groups = groups
            .into_iter()
            .map(|(revision, group)| v1::BackupGroup { revision, group });
        let page = v1::BackupHistory {
            groups: groups.collect(),
        };
        making.file.frame(Kind::History, &page.encode_to_vec());
        making.history_through = after.0;
        making.send_pending(sender).await?;
    }
    let digest = making.file.end();
    making.send_pending(sender).await?;
    let last = BackupPiece {
        digest: Some(digest),
        ..making.piece_with(Bytes::new())
    };
    sender
        .send(Ok(last))
        .await
        .map_err(|_| client_disconnected())
}

/// Verifies the history's hash chain across these event groups. A backup with a broken chain would
/// be useless, because a restore would refuse it.
async fn verify_chain(mut walk: Walk, groups: Vec<(u64, Bytes)>) -> Result<Walk, Failure> {
    let followed = tokio::task::spawn_blocking(move || {
        for (_, bytes) in groups {
            let group = decode_group(&bytes).map_err(|error| error.to_string())?;
            walk.verify_next(&group)
                .map_err(|error| error.to_string())?;
        }
        Ok(walk)
    });
    followed.await.map_err(|_| client_disconnected())?.map_err(|cause: String| Failure::Unavailable {
        reason: format!("cannot make a backup, because this server's history is damaged: {cause}; ask another server with --endpoint"),
    })
}

fn header(source: &Source, floor: Revision) -> v1::BackupHeader {
    let ledger = &source.ledger;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    v1::BackupHeader {
        cluster_id: ledger.cluster().to_string(),
        revision: ledger.revision().0,
        chain: Bytes::copy_from_slice(&ledger.chain().0),
        ledger_time_ms: ledger.ledger_time_ms(),
        wall_time_ms: ledger.wall_time_ms(),
        // Use 0 if the clock is before 1970. That is harmless, because this time is only displayed.
        saved_wall_ms: now.map_or(0, |now| now.as_millis() as u64),
        program_version: env!("CARGO_PKG_VERSION").into(),
        member_id: source.member,
        history_first_revision: floor.0,
        allocations: ledger.allocations_len() as u64,
    }
}

/// Encodes the ledger into the backup, and sends the pieces. This runs on a blocking thread,
/// because encoding a million rows takes a second or two. That would stall the thread that serves
/// requests.
async fn ledger(
    source: Source,
    mut making: BackupInProgress,
    sender: Sender,
) -> Result<BackupInProgress, Failure> {
    let encoded = tokio::task::spawn_blocking(move || {
        let chunks =
            SnapshotChunks::new(source.ledger.records()).chain(encode_clusters(&source.with_facts));
        for (number, chunk) in chunks.enumerate() {
            making.file.frame(Kind::Ledger, &chunk);
            if number % CHUNKS_PER_MESSAGE == 0 {
                for message in making.take_pieces() {
                    sender
                        .blocking_send(Ok(message))
                        .map_err(|_| client_disconnected())?;
                }
            }
        }
        Ok(making)
    });
    encoded.await.unwrap_or_else(|error| {
        Err(Failure::Unavailable {
            reason: format!(
                "cannot encode the ledger for the backup: {error}; try again, and report a bug if this persists"
            ),
        })
    })
}

fn client_disconnected() -> Failure {
    Failure::Unavailable {
        reason: "the client that requested the backup has disconnected".into(),
    }
}

// === impl Making ===

impl BackupInProgress {
    /// Takes the bytes encoded since the last call, and splits them into pieces of at most
    /// `MESSAGE_BYTES_MAX`.
    fn take_pieces(&mut self) -> Vec<BackupPiece> {
        let mut bytes = Bytes::from(std::mem::take(&mut self.file.waiting));
        let mut messages = Vec::new();
        while !bytes.is_empty() {
            let next = bytes.split_to(bytes.len().min(MESSAGE_BYTES_MAX));
            messages.push(self.piece_with(next));
        }
        messages
    }

    fn piece_with(&self, bytes: Bytes) -> BackupPiece {
        BackupPiece {
            bytes,
            revision: self.revision,
            history_through: self.history_through,
            digest: None,
        }
    }

    async fn send_pending(&mut self, sender: &Sender) -> Result<(), Failure> {
        for message in self.take_pieces() {
            sender
                .send(Ok(message))
                .await
                .map_err(|_| client_disconnected())?;
        }
        Ok(())
    }
}
