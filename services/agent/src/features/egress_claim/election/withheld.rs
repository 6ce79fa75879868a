//! Saves the egress addresses that this node is listed to announce, but that have not passed the
//! address conflict check yet.
//!
//! After a restart, the agent cannot learn from the kernel which BGP routes it was advertising. So
//! it resumes its routes without a conflict check, except for the addresses saved in this file. The
//! file normally does not exist.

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
