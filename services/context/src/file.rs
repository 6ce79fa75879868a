//! Reads and writes `contexts.toml`, the user's list of named server connections. Users may also
//! edit it by hand.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use berth_conventions::atomic_file;
use serde::{Deserialize, Serialize};

use crate::credentials::{Files, PRIVATE_MODE};
use crate::error::Error;

const FILE: &str = "contexts.toml";

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Contexts {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    pub endpoints: Vec<String>,
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    /// The time zone in which to show times, in the same format as `berthctl --time-zone`.
    pub time_zone: Option<String>,
}

impl Contexts {
    /// Reads the user's contexts. Returns an empty set if the file or the home directory does not
    /// exist.
    pub fn read() -> Result<Self, Error> {
        let Some(path) = Files::of_user()
            .ok()
            .map(|files| files.folder.join(FILE))
            .filter(|path| path.exists())
        else {
            return Ok(Self::default());
        };
        let parse = |text: String| {
            toml::from_str(&text)
                .map_err(|error| std::io::Error::new(ErrorKind::InvalidData, error))
        };
        berth_conventions::input::text_file(&path)
            .and_then(parse)
            .map_err(|source| Error::Unreadable { path, source })
    }

    pub fn write(&self) -> Result<(), Error> {
        let folder = Files::of_user()?.folder;
        let path = folder.join(FILE);
        let made = std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder);
        let text = made.and_then(|()| toml::to_string(self).map_err(std::io::Error::other));
        text.and_then(|text| atomic_file::write(&path, PRIVATE_MODE, text))
            .map_err(|source| Error::File { path, source })
    }

    /// Returns the context with this name. Its relative paths are resolved against the file's
    /// folder, as in a kubeconfig.
    pub fn named(&self, name: &str) -> Result<Context, Error> {
        let missing = || {
            let names = Vec::from_iter(self.contexts.keys().cloned()).join(", ");
            let or = if names.is_empty() {
                ""
            } else {
                ", or use one of these: "
            };
            Error::with_remedy(
                format!("there is no context {name:?}"),
                format!("create it with `berthctl context set`{or}{names}"),
            )
        };
        let context = self.contexts.get(name).ok_or_else(missing)?.clone();
        if context.tls_cert.is_some() != context.tls_key.is_some() {
            return Err(Error::with_remedy(
                format!("context {name:?} has only one of tls_cert and tls_key"),
                format!("set both or neither in {FILE}"),
            ));
        }
        Ok(context.under(Files::of_user()?.folder))
    }
}

impl Context {
    /// Resolves the context's relative paths against this folder.
    pub fn under(mut self, folder: PathBuf) -> Self {
        for path in [&mut self.tls_ca, &mut self.tls_cert, &mut self.tls_key]
            .into_iter()
            .flatten()
        {
            *path = folder.join(&path);
        }
        self
    }
}
