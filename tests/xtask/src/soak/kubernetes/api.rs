//! Kubernetes' API through the socket of one `kubectl proxy`: a `kubectl` for each call would cost more than the call.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::error::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(20);

pub struct Api {
    pub socket: PathBuf,
}

impl Api {
    pub fn get(&self, path: &str) -> Result<Value> {
        let body = found(self.call("GET", path, "json", "")?, path)?;
        serde_json::from_str(&body).map_err(|error| Error::new(format!("{path}: {error}")))
    }

    /// Creates or changes the object, and may be repeated.
    pub fn apply(&self, path: &str, mut object: Value) -> Result<()> {
        object["metadata"]["name"] = path.rsplit('/').next().into();
        let path = format!("{path}?fieldManager=soak&force=true");
        found(
            self.call("PATCH", &path, "apply-patch+yaml", &object.to_string())?,
            &path,
        )
        .map(drop)
    }

    pub fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        found(
            self.call("PATCH", path, "merge-patch+json", &patch.to_string())?,
            path,
        )
        .map(drop)
    }

    /// Whether the object still existed.
    pub fn delete(&self, path: &str) -> Result<bool> {
        Ok(self.call("DELETE", path, "json", "")?.is_some())
    }

    /// `None` if there is no such object. With HTTP/1.0 the body is all that follows the head.
    fn call(&self, method: &str, path: &str, format: &str, body: &str) -> Result<Option<String>> {
        let mut stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/{format}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        match head.split(' ').nth(1).unwrap_or_default() {
            "404" => Ok(None),
            status if status.starts_with('2') => Ok(Some(body.to_owned())),
            status => Err(Error::new(format!("{method} {path}: {status} {body}"))),
        }
    }
}

fn found(body: Option<String>, path: &str) -> Result<String> {
    body.ok_or_else(|| Error::new(format!("Kubernetes has no {path}")))
}
