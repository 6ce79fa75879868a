//! Certificates for one run. `openssl` makes them, so that `cargo xtask` compiles no library for it.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};

/// Servers listen on loopback, or on this address in a namespace of their own.
pub const VETH_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

const AUTHORITY: &str = "authority";
const REQUEST: &str =
    "req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90";

/// Signs the certificates of both systems and of their client.
#[derive(Debug)]
pub struct Authority {
    folder: PathBuf,
}

pub fn scheme(tls: Option<&Authority>) -> &'static str {
    tls.map_or("http", |_| "https")
}

/// Makes a certificate, and names its files to a program. Each of `flags` is for authority, certificate and key.
pub fn arguments(
    tls: Option<&Authority>,
    role: &str,
    name: &str,
    flags: &[[&str; 3]],
) -> Result<Vec<OsString>> {
    let Some(authority) = tls else {
        return Ok(Vec::new());
    };
    let files = authority.issue(role, name)?;
    let pairs = flags.iter().flat_map(|flags| flags.iter().zip(&files));
    Ok(pairs
        .flat_map(|(flag, file)| [flag.into(), file.into()])
        .collect())
}

// === impl Authority ===

impl Authority {
    /// A new one, with its files in `folder`.
    pub fn new(folder: &Path) -> Result<Self> {
        let authority = Self {
            folder: folder.to_owned(),
        };
        run(authority
            .request(AUTHORITY)
            .args(["-addext", "basicConstraints=critical,CA:TRUE"]))?;
        Ok(authority)
    }

    /// Its certificate and its key.
    pub fn own_files(&self) -> [PathBuf; 2] {
        self.files(AUTHORITY)
    }

    /// The files of the authority, a new certificate and its key.
    fn issue(&self, role: &str, name: &str) -> Result<[PathBuf; 3]> {
        let ([ca, ca_key], [own, key]) = (self.files(AUTHORITY), self.files(name));
        let names = format!(
            "subjectAltName=IP:127.0.0.1,IP:{VETH_ADDRESS},URI:spiffe://bench/berth/{role}/{name}"
        );
        let mut request = self.request(name);
        request.arg("-CA").arg(&ca).arg("-CAkey").arg(ca_key);
        run(request.args(["-addext", &names]))?;
        Ok([ca, own, key])
    }

    fn files(&self, name: &str) -> [PathBuf; 2] {
        ["crt", "key"].map(|kind| self.folder.join(format!("{name}.{kind}")))
    }

    fn request(&self, name: &str) -> Command {
        let [certificate, key] = self.files(name);
        let mut command = Command::new("openssl");
        command
            .args(REQUEST.split(' '))
            .args(["-subj", &format!("/CN={name}")]);
        command.arg("-out").arg(certificate).arg("-keyout").arg(key);
        command
    }
}

fn run(command: &mut Command) -> Result<()> {
    let why = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Error::new(format!(
        "cannot make a certificate ({why}): install OpenSSL 3, or say --without-tls"
    )))
}
