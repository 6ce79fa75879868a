//! Stores backups in S3-compatible storage. This is the only file that uses the `object_store`
//! library. The credentials, endpoint and region come from the usual `AWS_*` environment variables.

use super::Error;
use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path as ObjectPath;
use object_store::{ClientConfigKey, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The size of each part of a multipart upload. S3 allows 10,000 parts, and each but the last must
/// be at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// How many times a failed S3 request is retried. A few retries are enough, because a failed
/// scheduled backup is repeated anyway. A user who is restoring a backup should also see an error
/// soon.
const RETRIES: usize = 3;
/// The timeout for a whole S3 request. The library's default of 30 s is too short to download a
/// backup with a long history.
const TIMEOUT: &str = "1h";
/// The timeout for each single read of an S3 response, which detects a stalled transfer.
const READ_TIMEOUT: &str = "2min";

/// A client for the objects under one key prefix of an S3 bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    store: AmazonS3,
    prefix: ObjectPath,
}

impl Bucket {
    pub fn open(bucket: &str, prefix: &str) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::from_env();
        let setting = |key| {
            builder
                .get_config_value(&key)
                .filter(|text| !text.is_empty())
        };
        // Require explicit credentials. Without them, the library would query the machine's
        // metadata service, even in a cloud other than AWS.
        if setting(Key::AccessKeyId).is_none() || setting(Key::SecretAccessKey).is_none() {
            return Err(Error::NoKeys);
        }
        let endpoint = setting(Key::S3Endpoint).or(setting(Key::Endpoint));
        let is_virtual =
            setting(Key::VirtualHostedStyleRequest).is_some_and(|text| text != "false");
        match endpoint
            .as_deref()
            .map(|text| (text, text.parse::<http::Uri>()))
        {
            None => {}
            Some((_, Ok(uri))) if uri.scheme_str() == Some("https") => {}
            Some((_, Ok(uri))) if uri.scheme_str() == Some("http") => {
                // Plain HTTP needs no CA certificates, so do not load the system's. The machine may
                // not have any.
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
        if let Some(url) = endpoint.and_then(|text| oss_bucket_url(&text, bucket, is_virtual)) {
            builder = builder
                .with_config(Key::S3Endpoint, url)
                .with_virtual_hosted_style_request(true);
        }
        // The HTTP client uses the process's default rustls crypto provider, so install one. An
        // error only means that one is already installed.
        drop(rustls::crypto::ring::default_provider().install_default());
        let retry = RetryConfig {
            max_retries: RETRIES,
            ..RetryConfig::default()
        };
        let builder = builder
            .with_bucket_name(bucket)
            .with_retry(retry)
            // Delete objects one at a time, because not every S3-compatible server supports bulk
            // deletion.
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
        let names = objects
            .iter()
            .filter_map(|object| object.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    /// Uploads the file, and reads it back to verify it. If the object cannot be read back or
    /// differs, it is deleted.
    pub async fn put(&self, file: &Path, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        let mut upload = self.store.put_multipart(&path).await.map_err(failed)?;
        let sent = match send(file, &mut *upload).await {
            Ok(sent) => sent,
            Err(error) => {
                // Ignore any error from aborting the upload, because the first error is the one
                // that explains the failure.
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

    /// Downloads an object, and passes its bytes to `take` as they arrive. Stops early if `take`
    /// returns false.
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

/// Returns the bucket's URL if `endpoint` belongs to Alibaba Cloud's object storage (OSS), which
/// refuses a bucket in the URL's path. The endpoint may be the region's or the bucket's.
///
/// `is_virtual` is true if the user has said that the endpoint's host names the bucket. The host
/// may then start with another name for the bucket, such as an access point's.
fn oss_bucket_url(endpoint: &str, bucket: &str, is_virtual: bool) -> Option<String> {
    let uri: http::Uri = endpoint.parse().ok()?;
    let host = uri.host()?.to_ascii_lowercase();
    let labels = host.trim_end_matches('.').strip_suffix(".aliyuncs.com")?;
    let has_bucket = labels.split_once('.').is_some_and(|(first, rest)| {
        first == bucket || is_virtual && first != "s3" && rest != "oss"
    });
    let scheme = uri.scheme_str()?;
    let authority = uri.authority()?.as_str().to_ascii_lowercase();
    Some(if has_bucket {
        format!("{scheme}://{authority}")
    } else {
        format!("{scheme}://{bucket}.{authority}")
    })
}

/// Uploads a file one part at a time, so that a large backup needs little memory. Returns the
/// file's hash.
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

/// Converts an error of the S3 library to our own error type. The library's message often omits the
/// root cause, such as "connection refused". If so, the root cause is appended.
fn failed(error: impl std::error::Error) -> Error {
    let text = error.to_string();
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    let root = root
        .map(ToString::to_string)
        .filter(|root| !text.contains(root));
    let text = root.map_or(text.clone(), |root| format!("{text}: {root}"));
    Error::S3(text.replace('\n', " "))
}

#[cfg(test)]
mod tests {
    use super::oss_bucket_url;

    /// Promise: on OSS the host names the bucket exactly once, whichever form of the endpoint is
    /// given. Other servers keep the bucket in the path.
    #[test]
    fn oss_gets_the_bucket_in_the_host() {
        for host in [
            "oss-cn-hangzhou.aliyuncs.com",
            "oss-cn-hangzhou-internal.aliyuncs.com:8443",
            "s3.oss-cn-hangzhou.aliyuncs.com",
            "cn-hangzhou.oss.aliyuncs.com",
        ] {
            let expected = format!("https://backups.{host}");
            let typed = format!("https://{}/", host.to_uppercase());
            for endpoint in [&format!("https://{host}"), &typed, &expected] {
                for is_virtual in [false, true] {
                    let url = oss_bucket_url(endpoint, "backups", is_virtual);
                    assert_eq!(url.as_ref(), Some(&expected), "{endpoint}");
                }
            }
        }
        let alias = "https://alias.oss-cn-hangzhou.aliyuncs.com";
        assert_eq!(oss_bucket_url(alias, "backups", true).unwrap(), alias);
        for other in ["http://minio:9000", "https://s3.notaliyuncs.com"] {
            assert_eq!(oss_bucket_url(other, "backups", false), None);
        }
    }
}
