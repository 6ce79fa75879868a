//! Lists iptables-legacy tables by running the `iptables-legacy` program, because these tables have
//! no netlink interface. Each run locks and copies a whole table, so the output is cached and
//! shared by all readers.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io, mem};

use parking_lot::Mutex;

use super::legacy::Listing;
use crate::host::pace::Pace;
use crate::kernel::nftables::{Family, TableId};

#[derive(Debug, Default)]
pub struct LegacyTables {
    /// The cached `nat` tables. They are cached separately because kube-proxy can make them very
    /// long, and that must not slow down the polling of the other tables.
    nat: Mutex<Listings>,
    others: Mutex<Listings>,
}

/// A group of cached table listings that expire together. The longer it took to list them, the
/// longer they are kept.
#[derive(Debug, Default)]
struct Listings {
    by_table: BTreeMap<TableId, Arc<Listing>>,
    cost: Duration,
    pace: Pace,
}

impl LegacyTables {
    /// Returns the rules of an iptables-legacy table, from the cache if possible. Returns `None` if
    /// the kernel has no such table.
    pub fn get(&self, id: &TableId) -> io::Result<Option<Arc<Listing>>> {
        if !has_legacy_table(id) {
            return Ok(None);
        }
        let cache = if id.name == "nat" {
            &self.nat
        } else {
            &self.others
        };
        let known = &mut *cache.lock();
        if known.pace.is_due() {
            known.by_table.clear();
            known.pace.record_cost(mem::take(&mut known.cost));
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
        self.others.lock().by_table.clear();
    }
}

/// Returns true if the kernel has this iptables-legacy table. Check this before running
/// iptables-legacy, because running it would create the table.
pub fn has_legacy_table(id: &TableId) -> bool {
    let path = format!("/proc/thread-self/net/{}_tables_names", id.family.name());
    fs::read_to_string(path).is_ok_and(|names| names.lines().any(|name| name == id.name))
}

/// Runs `iptables-legacy` or `ip6tables-legacy` with the given arguments, and returns its output.
pub fn run_legacy(family: Family, arguments: &str) -> io::Result<String> {
    let program = format!("{}tables-legacy", family.name());
    let words = ["--wait", "2"].into_iter().chain(arguments.split(' '));
    let failure = |kind| {
        io::Error::new(
            kind,
            format!("`{program} {arguments}` fails or is not installed"),
        )
    };
    let output = Command::new(&program)
        .args(words)
        .output()
        .map_err(|error| failure(error.kind()))?;
    if !output.status.success() {
        return Err(failure(io::ErrorKind::Other));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
