//! Merges connection settings in this order of precedence: command-line options, `--context`,
//! environment variables, and the current context.

use berth_client::TlsFiles;
use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::credentials::Files;
use crate::error::Error;
use crate::file::{Context, Contexts};
use crate::flags::TlsFlags;

impl Context {
    /// Fills in the connection settings that the command line does not set. They come from the
    /// saved context `name`, or from the current context if `name` is `None`.
    ///
    /// `matches` must have the arguments `endpoints`, `tls_ca` and `tls_cert`.
    pub fn resolve(mut self, name: Option<&str>, matches: &ArgMatches) -> Result<Self, Error> {
        let outranked = name.map_or(ValueSource::DefaultValue, |_| ValueSource::EnvVariable);
        let is_open = |id| matches.value_source(id) <= Some(outranked);
        if name.is_none() && !is_open("endpoints") {
            return Ok(self);
        }
        let all = Contexts::read()?;
        let Some(name) = name.or(all.current.as_deref()) else {
            return Ok(self);
        };
        let saved = all.named(name)?;
        if is_open("endpoints") {
            self.endpoints = saved.endpoints;
        }
        if is_open("tls_ca") {
            self.tls_ca = saved.tls_ca;
        }
        if is_open("tls_cert") {
            self.tls_cert = saved.tls_cert;
            self.tls_key = saved.tls_key;
        }
        Ok(self)
    }

    /// Returns the TLS files that this context names. If it names none but uses https, returns
    /// those saved by the last `berthctl login`.
    pub fn tls(&self) -> Result<Option<TlsFiles>, Error> {
        let flags = TlsFlags {
            tls_ca: self.tls_ca.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
        };
        Ok(match flags.files()? {
            None if self.is_encrypted() => Files::of_user()
                .ok()
                .and_then(|files| files.saved_tls_files()),
            named => named,
        })
    }

    /// Returns true if any endpoint uses https, so that certificates are needed.
    pub fn is_encrypted(&self) -> bool {
        let mut endpoints = self.endpoints.iter();
        endpoints.any(|endpoint| endpoint.trim().starts_with("https://"))
    }
}
