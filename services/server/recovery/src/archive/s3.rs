//! S3-compatible storage; the only file that names the library. Keys, endpoint and region come from the usual `AWS_*` variables.

use super::Error;
use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path as ObjectPath;
use object_store::{ClientConfigKey, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// S3 takes 10,000 parts, each but the last of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// Of one request. The schedule tries again by itself, and somebody who restores wants the cause soon.
const RETRIES: usize = 3;
/// The library's 30 s are for a whole request, and too short to download a long history.
const TIMEOUT: &str = "1h";
const READ_TIMEOUT: &str = "2min";

/// The objects under one prefix.
#[derive(Debug)]
pub(super) struct Bucket {
    store: AmazonS3,
    prefix: ObjectPath,
}

impl Bucket {
    pub fn open(bucket: &str, prefix: &str) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::from_env();
        let said = |key| {
            builder
                .get_config_value(&key)
                .filter(|text| !text.is_empty())
        };
        // Without keys the library would ask the machine's metadata service, whatever cloud this is.
        if said(Key::AccessKeyId).is_none() || said(Key::SecretAccessKey).is_none() {
            return Err(Error::NoKeys);
        }
        let endpoint = said(Key::S3Endpoint).or(said(Key::Endpoint));
        match endpoint
            .as_deref()
            .map(|text| (text, text.parse::<http::Uri>()))
        {
            None => {}
            Some((_, Ok(uri))) if uri.scheme_str() == Some("https") => {}
            Some((_, Ok(uri))) if uri.scheme_str() == Some("http") => {
                // Clear text needs no authorities, and the machine may have none.
                let no_authorities = Key::Client(ClientConfigKey::NoSystemCertificates);
                builder = builder
                    .with_allow_http(true)
                    .with_config(no_authorities, "true");
            }
            Some((text, _)) => {
                return Err(Error::S3(format!(
                    "invalid endpoint {text:?}, expected https://HOST or http://HOST:PORT"
                )));
            }
        }
        // The HTTP client takes the process's provider. An error means that it is there already.
        drop(rustls::crypto::ring::default_provider().install_default());
        let retry = RetryConfig {
            max_retries: RETRIES,
            ..RetryConfig::default()
        };
        let builder = builder
            .with_bucket_name(bucket)
            .with_retry(retry)
            // Not every compatible server has the call for many objects.
            .with_disable_bulk_delete(true)
            .with_config(Key::Client(ClientConfigKey::Timeout), TIMEOUT)
            .with_config(Key::Client(ClientConfigKey::ReadTimeout), READ_TIMEOUT);
        Ok(Self {
            store: builder.build().map_err(failed)?,
            prefix: ObjectPath::parse(prefix).map_err(failed)?,
        })
    }

    pub async fn list(&self) -> Result<Vec<String>, Error> {
        let listed = self.store.list_with_delimiter(Some(&self.prefix)).await;
        let objects = listed.map_err(failed)?.objects;
        let names = objects.iter().filter_map(|one| one.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    /// Uploads the file and reads it back. An object that cannot be read back, or differs, is deleted.
    pub async fn put(&self, file: &Path, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        let mut upload = self.store.put_multipart(&path).await.map_err(failed)?;
        let sent = match send(file, &mut *upload).await {
            Ok(sent) => sent,
            Err(error) => {
                // The first error is the one that says why.
                drop(upload.abort().await);
                return Err(error);
            }
        };
        let mut stored = blake3::Hasher::new();
        let read = self.read(name, |bytes| {
            stored.update(bytes);
            Ok(true)
        });
        let error = match read.await {
            Ok(()) if stored.finalize() == sent => return Ok(()),
            Ok(()) => Error::Changed(name.into()),
            Err(error) => error,
        };
        drop(self.delete(name).await);
        Err(error)
    }

    /// Passes the object's bytes on as they come, while `take` wants more.
    pub async fn read(
        &self,
        name: &str,
        mut take: impl FnMut(&[u8]) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let object = self.store.get(&self.path(name)).await.map_err(failed)?;
        let mut stream = object.into_stream();
        while let Some(bytes) = stream.try_next().await.map_err(failed)?
            && take(&bytes)?
        {}
        Ok(())
    }

    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.store.delete(&self.path(name)).await.map_err(failed)
    }

    fn path(&self, name: &str) -> ObjectPath {
        self.prefix.clone().join(name)
    }
}

/// One part at a time, so that a large backup needs little memory. Returns the file's hash.
async fn send(path: &Path, upload: &mut dyn MultipartUpload) -> Result<blake3::Hash, Error> {
    let file = File::open(path).map_err(Error::disk("open", path))?;
    let mut hasher = blake3::Hasher::new();
    loop {
        let mut part = Vec::new();
        let read = (&file).take(PART_BYTES).read_to_end(&mut part);
        if read.map_err(Error::disk("read", path))? == 0 {
            upload.complete().await.map_err(failed)?;
            return Ok(hasher.finalize());
        }
        hasher.update(&part);
        upload.put_part(part.into()).await.map_err(failed)?;
    }
}

/// The library's errors repeat most of their causes, but not the last, such as "connection refused".
fn failed(error: impl std::error::Error) -> Error {
    let text = error.to_string();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    let root = root
        .map(ToString::to_string)
        .filter(|root| !text.contains(root));
    let text = root.map_or(text.clone(), |root| format!("{text}: {root}"));
    Error::S3(text.replace('\n', " "))
}
