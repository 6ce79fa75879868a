//! Defines the TLS flags that berthctl, the agent and the operator share.

use std::path::PathBuf;

use berth_client::TlsFiles;
use clap::Args;

use crate::error::Error;

/// The certificate files with which a program connects to the servers.
#[derive(Clone, Debug, Default, Args)]
pub struct TlsFlags {
    /// PEM file of the CA that signed the servers' certificates; required for https
    #[arg(long, global = true, env = "BERTH_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// PEM file of the client certificate; requires --tls-key
    #[arg(
        long,
        global = true,
        env = "BERTH_TLS_CERT",
        value_name = "FILE",
        requires = "tls_key"
    )]
    pub tls_cert: Option<PathBuf>,
    /// PEM file of the client certificate's private key
    #[arg(
        long,
        global = true,
        env = "BERTH_TLS_KEY",
        value_name = "FILE",
        requires = "tls_cert"
    )]
    pub tls_key: Option<PathBuf>,
}

impl TlsFlags {
    /// Returns the files for a client, or `None` if the flags name none. Fails if a certificate is
    /// given without a CA.
    pub fn files(&self) -> Result<Option<TlsFiles>, Error> {
        let identity = self.tls_cert.clone().zip(self.tls_key.clone());
        match (&self.tls_ca, identity) {
            (Some(authority), identity) => Ok(Some(TlsFiles {
                authority: authority.clone(),
                identity,
                server_name: None,
            })),
            (None, Some(_)) => Err(Error::NoAuthority),
            (None, None) => Ok(None),
        }
    }
}
