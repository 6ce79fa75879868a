//! The storage for backups: a local folder, or a bucket in S3-compatible storage.
//!
//! This module does not decide when backups are made, or which ones are kept. Its functions block
//! on disk IO, so they must run on a thread that serves no requests.

mod name;
mod s3;

pub use name::Name;

use berthd_replica::backup::LedgerPart;
use s3::Bucket;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

const SCHEME: &str = "s3://";

/// The location of backups, parsed from text such as `/var/backups/berth` or `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder on this machine, which may be a mounted file system.
    Path(PathBuf),
    /// A bucket and key prefix in S3-compatible storage.
    S3 {
        /// The name of the bucket that holds the backups.
        bucket: String,
        /// The key or key prefix, without a leading or trailing slash. It may be empty.
        key: String,
    },
}

/// A backup [`Location`] that has been opened for listing, reading, storing and deleting backups.
#[derive(Debug)]
pub struct Archive(Kind);

#[derive(Debug)]
enum Kind {
    Folder(PathBuf),
    Bucket(Bucket),
}

/// An error in accessing the storage for backups.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a local file or folder failed.
    #[error("cannot {action} {} ({cause}); check the path, its permissions and the free space", path.display())]
    Disk {
        /// The operation that failed, for example "create".
        action: &'static str,
        /// The file or folder on which the operation failed.
        path: PathBuf,
        /// The underlying IO error.
        cause: io::Error,
    },
    /// The S3 credentials are not set in the environment.
    #[error("S3 credentials are missing: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoKeys,
    /// The S3 server rejected a request or did not answer, or the S3 settings are invalid.
    #[error(
        "the S3 request failed: {0}; check that the bucket exists, and that AWS_ENDPOINT_URL, AWS_REGION and the credentials are correct"
    )]
    S3(String),
    /// A backup that was read back after its upload differs from the file that was sent.
    #[error("the backup {0} read back from S3 does not match what was uploaded; check the storage")]
    Changed(String),
}

// === impl Location ===

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let Some(rest) = text.strip_prefix(SCHEME) else {
            return if text.is_empty() || text.contains("://") {
                Err(format!(
                    "{text:?} is neither a directory nor s3://BUCKET/PREFIX; to use another S3 server, set AWS_ENDPOINT_URL"
                ))
            } else {
                Ok(Self::Path(text.into()))
            };
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() || bucket.contains([':', '@', ' ']) {
            return Err(format!(
                "{bucket:?} is not a valid bucket name; use s3://BUCKET/PREFIX, and set the S3 server's address in AWS_ENDPOINT_URL"
            ));
        }
        Ok(Self::S3 {
            bucket: bucket.into(),
            key: key.trim_matches('/').into(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "{}", path.display()),
            Self::S3 { bucket, key } => write!(f, "{SCHEME}{bucket}/{key}"),
        }
    }
}

/// Downloads an S3 object into a new file at `into`, which only its owner can read.
pub(crate) async fn download(bucket: &str, key: &str, into: &Path) -> Result<(), Error> {
    let (prefix, name) = key.rsplit_once('/').unwrap_or(("", key));
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(into)
        .map_err(Error::disk("create", into))?;
    let write = |bytes: &[u8]| {
        io::Write::write_all(&mut file, bytes)
            .map(|()| true)
            .map_err(Error::disk("write", into))
    };
    Bucket::open(bucket, prefix)?.read(name, write).await
}

// === impl Archive ===

impl Archive {
    /// Opens a backup location. This only validates the settings, and accesses neither the disk nor
    /// the network.
    pub fn open(location: &Location) -> Result<Self, Error> {
        Ok(Self(match location {
            Location::Path(path) => Kind::Folder(path.clone()),
            Location::S3 { bucket, key } => Kind::Bucket(Bucket::open(bucket, key)?),
        }))
    }

    /// Returns the folder if backups are stored locally, and `None` for S3. A new backup is written
    /// to a temporary file in that folder, so that it can be given its final name with a rename.
    pub fn folder(&self) -> Option<&Path> {
        match &self.0 {
            Kind::Folder(path) => Some(path),
            Kind::Bucket(_) => None,
        }
    }

    /// Lists the scheduled backups, oldest first. Files with other names are ignored.
    pub async fn list(&self) -> Result<Vec<Name>, Error> {
        let files = match &self.0 {
            Kind::Folder(path) => files_in(path).map_err(Error::disk("list", path))?,
            Kind::Bucket(bucket) => bucket.list().await?,
        };
        let mut names: Vec<Name> = files.iter().filter_map(|file| Name::parse(file)).collect();
        names.sort();
        Ok(names)
    }

    /// Stores a finished backup file under `name`, atomically. For a local folder, the file is
    /// moved, so it no longer exists at its old path.
    pub async fn put(&self, file: &Path, name: &Name) -> Result<(), Error> {
        match &self.0 {
            Kind::Folder(path) => fs::rename(file, path.join(name.to_string()))
                .and_then(|()| File::open(path)?.sync_all())
                .map_err(Error::disk("write to", path)),
            Kind::Bucket(bucket) => bucket.put(file, &name.to_string()).await,
        }
    }

    /// Reads the first part of a backup: its header and ledger, up to where the history begins.
    pub async fn ledger_part(&self, name: &Name) -> Result<LedgerPart, Error> {
        let mut part = LedgerPart::default();
        match &self.0 {
            Kind::Folder(path) => {
                let path = path.join(name.to_string());
                let mut file = File::open(&path).map_err(Error::disk("open", &path))?;
                let mut buffer = vec![0; 64 << 10];
                loop {
                    let read = io::Read::read(&mut file, &mut buffer);
                    let count = read.map_err(Error::disk("read", &path))?;
                    if count == 0 || !part.push(&buffer[..count]) {
                        break;
                    }
                }
            }
            Kind::Bucket(bucket) => {
                let take = |bytes: &[u8]| Ok(part.push(bytes));
                bucket.read(&name.to_string(), take).await?;
            }
        }
        Ok(part)
    }

    /// Deletes the backup with the given name.
    pub async fn delete(&self, name: &Name) -> Result<(), Error> {
        match &self.0 {
            Kind::Folder(path) => {
                let file = path.join(name.to_string());
                fs::remove_file(&file).map_err(Error::disk("delete", &file))
            }
            Kind::Bucket(bucket) => bucket.delete(&name.to_string()).await,
        }
    }
}

fn files_in(folder: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
    fs::read_dir(folder)?.map(name).collect()
}

// === impl Error ===

impl Error {
    /// Returns a closure for `map_err` that converts an IO error on `path` into `Error::Disk`.
    pub fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Disk {
            action,
            path: path.into(),
            cause,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Location;

    /// Promise: a folder and a bucket are understood as people write them, and a server's address is refused with its right place.
    #[test]
    fn a_location_is_a_folder_or_a_bucket() {
        let shown = |text: &str| text.parse::<Location>().map(|one| one.to_string());
        assert_eq!(shown(" /var/backups\n").as_deref(), Ok("/var/backups"));
        assert_eq!(
            shown("s3://b/prod/berth/").as_deref(),
            Ok("s3://b/prod/berth")
        );
        assert_eq!(shown("s3://b").as_deref(), Ok("s3://b/"));
        for wrong in ["", "s3://", "https://s3.example.org/b", "s3://minio:9000/b"] {
            let refused = shown(wrong).expect_err(wrong);
            assert!(refused.contains("AWS_ENDPOINT_URL"), "{refused}");
        }
    }
}
