//! Converts the ledger's rows to the messages of the admin API. These functions run on the raft
//! thread, so each must do a small, bounded amount of work.

mod allocation;
mod claim;
mod claim_template;
mod cluster;
mod node;
mod pod;
mod pod_networking;
mod pool;
mod vswitch;

pub(super) use allocation::{Filter, allocation, allocations, cursor};
pub(super) use claim::{
    claim_id, claim_named, claim_of, claims, claims_after, describe_pending_change, session_of,
};
pub(super) use claim_template::claim_template;
pub(super) use cluster::{cluster, members};
pub(super) use node::{names, node_id, node_named, nodes};
pub(super) use pod::pod;
pub(super) use pod_networking::pod_networking;
pub(super) use pool::{eni, enis, jobs, pool_named, pools};
pub(super) use vswitch::{is_auto_assigned, reservation, vswitch_named, vswitches};

use berth_domain::Ledger;
use berth_domain::id::Namespace;

/// One page of a list: its rows, the token for the next page (empty on the last page), and the
/// ledger revision at which it was read.
pub(super) type Page<T> = (Vec<T>, String, u64);

/// Builds one page from rows that are sorted by ID. `write` converts a row, or returns `None` to
/// skip it. The token for the next page is the ID of the last row examined.
pub(super) fn page<R, T>(
    ledger: &Ledger,
    rows: impl Iterator<Item = R>,
    size: usize,
    id: impl Fn(&R) -> u64,
    write: impl Fn(&R) -> Option<T>,
) -> Page<T> {
    let mut page = Vec::new();
    let mut last = 0;
    let mut more = false;
    for (examined, row) in rows.enumerate() {
        if page.len() == size || examined == EXAMINED_MAX {
            more = true;
            break;
        }
        last = id(&row);
        page.extend(write(&row));
    }
    let next = if more {
        last.to_string()
    } else {
        String::new()
    };
    (page, next, ledger.revision().0)
}

/// The maximum number of rows examined for one page, including those that do not match the filter.
/// It limits the time spent on the raft thread.
const EXAMINED_MAX: usize = 4_096;

/// Compares two namespaces for a search, ignoring letter case. A runtime other than Kubernetes may
/// send a name with capitals.
pub(crate) fn is_same_namespace(left: &Namespace, right: &Namespace) -> bool {
    left.as_bytes().eq_ignore_ascii_case(right.as_bytes())
}
