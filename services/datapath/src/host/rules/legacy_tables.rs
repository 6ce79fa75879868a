//! Runs iptables-legacy, which has no netlink interface. A run copies the whole table and locks it, so all readers share its listings.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io, mem};

use super::legacy::Listing;
use crate::host::locked;
use crate::host::pace::Pace;
use crate::kernel::nftables::{Family, TableId};

#[derive(Debug, Default)]
pub struct LegacyTables {
    /// kube-proxy can make these very long, which must not slow the polling of the others.
    nat: Mutex<Listings>,
    others: Mutex<Listings>,
}

/// The listings are dropped together, as often as the time of their runs allows.
#[derive(Debug, Default)]
struct Listings {
    by_table: BTreeMap<TableId, Arc<Listing>>,
    cost: Duration,
    pace: Pace,
}

impl LegacyTables {
    /// None if the kernel has no such table.
    pub fn get(&self, id: &TableId) -> io::Result<Option<Arc<Listing>>> {
        if !has_legacy_table(id) {
            return Ok(None);
        }
        let known = &mut *locked(if id.name == "nat" {
            &self.nat
        } else {
            &self.others
        });
        if known.pace.is_due() {
            known.by_table.clear();
            known.pace.note(mem::take(&mut known.cost));
        }
        if !known.by_table.contains_key(id) {
            let begun = Instant::now();
            let text = run_legacy(id.family, &format!("--table {} --list-rules", id.name))?;
            known
                .by_table
                .insert(id.clone(), Arc::new(Listing::new(id, &text)));
            known.cost += begun.elapsed();
        }
        Ok(known.by_table.get(id).cloned())
    }

    pub fn forget(&self) {
        locked(&self.others).by_table.clear();
    }
}

/// Ask this first, because a run would create the table.
pub fn has_legacy_table(id: &TableId) -> bool {
    let path = format!("/proc/thread-self/net/{}_tables_names", id.family.name());
    fs::read_to_string(path).is_ok_and(|names| names.lines().any(|name| name == id.name))
}

/// Returns what iptables-legacy prints.
pub fn run_legacy(family: Family, arguments: &str) -> io::Result<String> {
    let program = format!("{}tables-legacy", family.name());
    let words = ["--wait", "2"].into_iter().chain(arguments.split(' '));
    let failure = |kind| {
        io::Error::new(
            kind,
            format!("`{program} {arguments}` fails or is not installed"),
        )
    };
    let output = Command::new(&program).args(words).output();
    let output = output.map_err(|error| failure(error.kind()))?;
    if !output.status.success() {
        return Err(failure(io::ErrorKind::Other));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
