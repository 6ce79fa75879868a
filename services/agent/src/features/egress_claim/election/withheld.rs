//! Keeps a file of withheld egress addresses. An address is withheld if this node is assigned to
//! announce it, but the address has not passed the conflict check yet.
//!
//! After a restart, the agent cannot learn from the kernel which BGP routes it was advertising. So
//! the agent assumes that a BGP address has passed the check unless the file lists it. The file
//! normally does not exist.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::{fs, io};

use crate::features::egress_claim::EgressClaims;

fn path(egress: &EgressClaims) -> PathBuf {
    egress.file.with_file_name("egress-withheld")
}

pub fn load(egress: &EgressClaims) -> BTreeSet<IpAddr> {
    let text = fs::read_to_string(path(egress)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

pub fn save(egress: &EgressClaims, addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    if addresses.is_empty() {
        return fs::remove_file(path(egress));
    }
    let lines = addresses.iter().map(|address| format!("{address}\n"));
    fs::write(path(egress), lines.collect::<String>())
}
