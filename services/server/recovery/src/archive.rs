//! The place where backups are kept: a folder, or a bucket of S3-compatible storage.
//!
//! Knows nothing of when a backup is made. Its calls block on the disk, so they run on a thread that serves nobody.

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

/// A place as people write it: `/var/backups/berth` or `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this machine, or mounted here.
    Path(PathBuf),
    /// In S3-compatible storage.
    S3 {
        /// The bucket that has the backups.
        bucket: String,
        /// Without a slash at either end; may be empty.
        key: String,
    },
}

/// An open [`Location`].
#[derive(Debug)]
pub struct Archive(Kind);

#[derive(Debug)]
enum Kind {
    Folder(PathBuf),
    Bucket(Bucket),
}

/// Why the place cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or folder.
    #[error("cannot {action} {} ({cause}); check the path, its permissions and the free space", path.display())]
    Disk {
        /// What was tried.
        action: &'static str,
        /// The file or folder that failed.
        path: PathBuf,
        /// Why it failed.
        cause: io::Error,
    },
    /// The environment has no keys.
    #[error("S3 credentials are missing: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoKeys,
    /// The storage refused, or did not answer.
    #[error(
        "the S3 request failed: {0}; check that the bucket exists, and that AWS_ENDPOINT_URL, AWS_REGION and the credentials are correct"
    )]
    S3(String),
    /// The storage returned other bytes than it was given.
    #[error("the backup {0} read back from S3 does not match what was uploaded; check the storage")]
    Changed(String),
}

// === impl Location ===

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let Some(rest) = text.strip_prefix(SCHEME) else {
            return match text.is_empty() || text.contains("://") {
                false => Ok(Self::Path(text.into())),
                true => Err(format!(
                    "{text:?} is neither a directory nor s3://BUCKET/PREFIX; to use another S3 server, set AWS_ENDPOINT_URL"
                )),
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

/// Copies one object into a new file.
pub(crate) async fn download(bucket: &str, key: &str, into: &Path) -> Result<(), Error> {
    let (prefix, name) = key.rsplit_once('/').unwrap_or(("", key));
    let mut options = File::options();
    let file = options.write(true).create_new(true).mode(0o600).open(into);
    let mut file = file.map_err(Error::disk("create", into))?;
    let write = |bytes: &[u8]| {
        io::Write::write_all(&mut file, bytes)
            .map(|()| true)
            .map_err(Error::disk("write", into))
    };
    Bucket::open(bucket, prefix)?.read(name, write).await
}

// === impl Archive ===

impl Archive {
    /// Checks the settings, and touches neither disk nor network.
    pub fn open(location: &Location) -> Result<Self, Error> {
        Ok(Self(match location {
            Location::Path(path) => Kind::Folder(path.clone()),
            Location::S3 { bucket, key } => Kind::Bucket(Bucket::open(bucket, key)?),
        }))
    }

    /// The folder, if it is one. A backup is written there first, so that a rename completes it.
    pub fn folder(&self) -> Option<&Path> {
        match &self.0 {
            Kind::Folder(path) => Some(path),
            Kind::Bucket(_) => None,
        }
    }

    /// The scheduled backups, oldest first. Other files are left out.
    pub async fn list(&self) -> Result<Vec<Name>, Error> {
        let files = match &self.0 {
            Kind::Folder(path) => files_in(path).map_err(Error::disk("list", path))?,
            Kind::Bucket(bucket) => bucket.list().await?,
        };
        let mut names: Vec<Name> = files.iter().filter_map(|file| Name::parse(file)).collect();
        names.sort();
        Ok(names)
    }

    /// Stores a complete file under this name, whole or not at all. The file may be gone afterwards.
    pub async fn put(&self, file: &Path, name: &Name) -> Result<(), Error> {
        match &self.0 {
            Kind::Folder(path) => fs::rename(file, path.join(name.to_string()))
                .and_then(|()| File::open(path)?.sync_all())
                .map_err(Error::disk("write to", path)),
            Kind::Bucket(bucket) => bucket.put(file, &name.to_string()).await,
        }
    }

    /// Reads a backup up to where its history begins.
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

    /// Deletes one backup.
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
    /// For `map_err`.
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
