//! Describes the content of this server's data directory, and of the other server volumes on its
//! node. The server can give this description even while its replica is not running.

use crate::config::Config;
use berth_disks::published::{RECORD, recorded_cluster};
use berth_disks::{Disk, Folder, State, Summary, folder};
use berth_proto::v1::disks_server::Disks;
use berth_proto::v1::{GetDiskRequest, GetDiskResponse};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};
use tracing::warn;

/// How often a running server checks whether a newer Berth cluster has replaced its own. The
/// operator records such a replacement in a file.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The current description of this server's data directory. There is one per process, which clones
/// share.
#[derive(Clone)]
pub struct LocalDisk {
    pub data_directory: PathBuf,
    pub volumes_directory: Option<PathBuf>,
    /// The file in which the operator records which Berth cluster is the newest. It is mounted in
    /// the same directory as the hosts file.
    record_file: Option<PathBuf>,
    /// The description of this server's own directory. It omits the node's other volumes, which are
    /// listed anew for each query.
    pub known: watch::Sender<Disk>,
}

impl LocalDisk {
    pub fn new(config: &Config) -> Self {
        let name = config
            .volumes_directory
            .as_ref()
            .and_then(|volumes| name_among(volumes, &config.data_directory));
        let disk = Disk {
            server: config.name.to_string(),
            own: Folder {
                name: name.unwrap_or_default(),
                summary: folder::read_summary(&config.data_directory),
            },
            ..Disk::default()
        };
        Self {
            data_directory: config.data_directory.clone(),
            volumes_directory: config.volumes_directory.clone(),
            record_file: config
                .hosts_file
                .as_ref()
                .filter(|_| config.is_managed())
                .map(|file| file.with_file_name(RECORD)),
            known: watch::Sender::new(disk),
        }
    }

    /// Sets the state of the data directory. If the data is unreadable, this also records the cause
    /// in the directory's summary file. That record keeps the operator from reusing the damaged
    /// directory for a server after the directory's PVC has been deleted.
    pub fn set_state(&self, state: State, cause: String) {
        let mut summary =
            folder::read_summary(&self.data_directory).filter(|_| state != State::Empty);
        let damage = if state == State::Unreadable {
            cause.as_str()
        } else {
            ""
        };
        let is_known = matches!(state, State::Unreadable | State::Running);
        let is_noted = summary.as_ref().map_or("", |own| &own.damage) == damage;
        if is_known && !is_noted && folder::has_data(&self.data_directory) {
            let summary = summary.get_or_insert_default();
            summary.damage = damage.to_owned();
            self.save(summary);
        }
        self.known.send_modify(|disk| {
            disk.state = state;
            disk.cause = cause;
            disk.own.summary = summary;
        });
    }

    pub fn read(&self) -> io::Result<Disk> {
        let mut disk = self.known.borrow().clone();
        if let Some(volumes) = &self.volumes_directory {
            disk.others = folder::list(volumes)?;
            disk.others.retain(|other| other.name != disk.own.name);
        }
        Ok(disk)
    }

    /// If a newer Berth cluster has replaced this server's cluster, returns a description of the
    /// newer cluster. Looks for one in the operator's record file, and then in the other server
    /// volumes on this node.
    pub fn successor(&self) -> Option<String> {
        let own = folder::read_summary(&self.data_directory)?;
        self.recorded_successor(&own).or_else(|| {
            let mut others = self.read().ok()?.others.into_iter();
            let found =
                others.find(|other| other.summary.iter().any(|new| new.supersedes(&own)))?;
            Some(format!("the cluster in the node's folder {}", found.name))
        })
    }

    fn recorded_successor(&self, own: &Summary) -> Option<String> {
        let recorded = recorded_cluster(&fs::read_to_string(self.record_file.as_ref()?).ok()?)?;
        let id = recorded.cluster_id.escape_debug();
        own.is_replaced_by(&recorded)
            .then(|| format!("the cluster {id}"))
    }

    /// Waits until the operator's record shows that the running replica's cluster was replaced.
    pub async fn wait_until_replaced(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let own = self.known.borrow().own.summary.clone();
            if let Some(successor) = own.and_then(|own| self.recorded_successor(&own)) {
                return warn!(
                    "{successor} has replaced this server's data, so the server starts again without serving them"
                );
            }
        }
    }

    /// Writes a summary file into each server volume on this node that has none. Earlier releases
    /// did not write such files.
    pub fn summarize_volumes(&self) {
        let Some(volumes) = &self.volumes_directory else {
            return;
        };
        let folders = folder::list(volumes).unwrap_or_default();
        for old in folders.iter().filter(|folder| folder.summary.is_none()) {
            if let Err(error) = summarize(&volumes.join(&old.name)) {
                warn!(folder = old.name, %error, "cannot read a volume of this node; it stays until you delete it");
            }
        }
    }

    /// Keeps other users out of all server volumes on this node. A former server's volume is never
    /// opened again, but still holds the data.
    pub fn restrict_volumes(&self) {
        if let Some(volumes) = &self.volumes_directory
            && let Err(error) = berth_store::directory::restrict_to_owner(volumes)
        {
            warn!(%error, "other users of this node may be able to read former servers' data; run `chmod 700` on the folder of server.hostPath");
        }
    }

    /// Updates the data directory's summary file to say that this member was removed from the
    /// cluster. The file is normally refreshed from the running replica, but a removed replica
    /// stops before that can happen.
    pub fn mark_removed(&self) {
        let Some(mut summary) = self.known.borrow().own.summary.clone() else {
            return;
        };
        for ids in [
            &mut summary.voters,
            &mut summary.voters_outgoing,
            &mut summary.learners,
        ] {
            ids.retain(|id| *id != summary.member_id);
        }
        self.save(&summary);
    }

    pub fn save(&self, summary: &Summary) {
        if let Err(error) = folder::write_summary(&self.data_directory, summary) {
            warn!(%error, "cannot write the data directory's summary; check whether the disk is full");
        }
    }
}

/// Returns the name of the entry in `volumes` that is the directory `own`. It compares inodes,
/// because the container mounts its own volume under a different path.
fn name_among(volumes: &Path, own: &Path) -> Option<String> {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let own = inode(own)?;
    let mut entries = fs::read_dir(volumes).ok()?.flatten();
    let entry = entries.find(|entry| inode(&entry.path()) == Some(own))?;
    entry.file_name().into_string().ok()
}

/// Writes the summary file of the data directory at `path`. The data is read in a child process,
/// because a damaged database could crash this one.
fn summarize(path: &Path) -> io::Result<()> {
    let output = Command::new(env::current_exe()?)
        .env_clear()
        .args(["recover", "inspect", "--output=json"])
        .arg(path)
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    let mut answer: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    folder::write_summary(path, &serde_json::from_value(answer["summary"].take())?)
}

#[tonic::async_trait]
impl Disks for LocalDisk {
    async fn get_disk(
        &self,
        _: Request<GetDiskRequest>,
    ) -> Result<Response<GetDiskResponse>, Status> {
        let local = self.clone();
        let disk = spawn_blocking(move || local.read())
            .await
            .map_err(io::Error::from)??;
        let json = serde_json::to_string(&disk).map_err(io::Error::from)?;
        Ok(Response::new(GetDiskResponse { json }))
    }
}
