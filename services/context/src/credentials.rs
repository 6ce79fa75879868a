//! Stores an administrator's certificate, which berthctl uses unless another one is specified.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use berth_client::TlsFiles;
use berth_conventions::atomic_file;

use crate::error::Error;

const NAMESPACE: &str = "namespace";
/// The permissions of a file that only the user can read.
pub(crate) const PRIVATE_MODE: u32 = 0o600;

/// The folder that holds a user's saved certificate and contexts.
#[derive(Debug)]
pub struct Files {
    /// The folder's path, normally `~/.config/berth`.
    pub folder: PathBuf,
}

// === impl Files ===

impl Files {
    /// Locates the current user's folder, from `XDG_CONFIG_HOME` or else `HOME`.
    pub fn of_user() -> Result<Self, Error> {
        let folder = |name: &str| std::env::var_os(name).filter(|folder| !folder.is_empty());
        let configuration = folder("XDG_CONFIG_HOME").map(PathBuf::from);
        let home = || folder("HOME").map(|home| Path::new(&home).join(".config"));
        match configuration.or_else(home) {
            Some(configuration) => Ok(Self {
                folder: configuration.join("berth"),
            }),
            None => Err(Error::NothingFound {
                what: "cannot find your configuration directory".into(),
                next: "set HOME or XDG_CONFIG_HOME".into(),
            }),
        }
    }

    /// Returns the saved TLS files for a client, or `None` if the user has not logged in yet.
    pub fn saved_tls_files(&self) -> Option<TlsFiles> {
        let [authority, certificate, key] = self.paths();
        let all = [&authority, &certificate, &key];
        all.iter().all(|path| path.is_file()).then_some(TlsFiles {
            authority,
            identity: Some((certificate, key)),
            server_name: None,
        })
    }

    /// Returns the Kubernetes namespace of the servers that the saved certificate is for.
    pub fn namespace(&self) -> Result<String, Error> {
        let found = fs::read_to_string(self.folder.join(NAMESPACE));
        found.map_err(|_| Error::NothingFound {
            what: "you have no certificate yet".into(),
            next: "get one with `kubectl berth login`, or name the servers with --endpoint".into(),
        })
    }

    /// Saves the CA, the certificate and the key, replacing those of the last login. Only the user
    /// can read the files.
    pub fn write(&self, pem: [&str; 3], namespace: &str) -> Result<(), Error> {
        let failed = |path: &Path, source| Error::File {
            path: path.to_owned(),
            source,
        };
        let mut folder = fs::DirBuilder::new();
        let made = folder.recursive(true).mode(0o700).create(&self.folder);
        made.map_err(|source| failed(&self.folder, source))?;
        let known = self.folder.join(NAMESPACE);
        let pem = self.paths().into_iter().zip(pem);
        for (path, text) in pem.chain([(known, namespace)]) {
            atomic_file::write(&path, PRIVATE_MODE, text)
                .map_err(|source| failed(&path, source))?;
        }
        Ok(())
    }

    fn paths(&self) -> [PathBuf; 3] {
        ["ca.pem", "cert.pem", "key.pem"].map(|name| self.folder.join(name))
    }
}
