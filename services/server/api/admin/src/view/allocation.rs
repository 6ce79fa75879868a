//! Converts allocations to API messages, and encodes the page tokens for their list.

use berth_domain::Ledger;
use berth_domain::id::{Generation, Namespace, NodeName, PodName, VSwitchName};
use berth_domain::ledger::{Cursor, Page, Selection};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berth_proto::v1;
use berthd_api::grpc::decode::{Decoded, invalid};
use berthd_api::grpc::encode;

/// The filter for a list of allocations. An allocation must match every field that is set.
pub struct Filter {
    pub node: Option<NodeName>,
    pub vswitch: Option<VSwitchName>,
    pub namespace: Option<Namespace>,
    pub pod: Option<PodName>,
}

/// Returns one page of the allocations that match the filter, and the cursor for the next page. A
/// page can be short even if more follow. Fails if the filter names an unknown node or vSwitch.
pub(crate) fn allocations(
    ledger: &Ledger,
    filter: &Filter,
    after: Option<Cursor>,
    size: usize,
) -> Result<(Vec<v1::Allocation>, Option<Cursor>), Refusal> {
    let selection = selection(ledger, filter)?;
    let vswitch = filter
        .vswitch
        .as_ref()
        .and_then(|name| ledger.vswitch_named(name));
    let fits = |row: &Allocation| {
        vswitch.is_none_or(|vswitch| row.vswitch == vswitch.id)
            && filter
                .namespace
                .as_ref()
                .is_none_or(|namespace| super::is_same_namespace(&row.pod.namespace, namespace))
            && filter.pod.as_ref().is_none_or(|pod| row.pod.name == *pod)
    };
    let Page {
        mut allocations,
        next,
    } = ledger.page(&selection, after, size);
    if matches!(selection, Selection::Pod(..)) {
        // The ledger returns a pod's allocations oldest first. Sort them by address, as earlier
        // releases did.
        allocations.sort_by_key(|row| row.addresses.first().copied());
    }
    let rows = allocations.iter().filter(|row| fits(row));
    Ok((rows.map(|row| allocation(ledger, row)).collect(), next))
}

/// Chooses the smallest index of the ledger that contains all allocations matching the filter.
fn selection(ledger: &Ledger, filter: &Filter) -> Result<Selection, Refusal> {
    let missing = |what, name: String| Refusal::NotFound { what, name };
    let vswitch = match &filter.vswitch {
        None => None,
        Some(name) => {
            let row = ledger.vswitch_named(name);
            Some(row.ok_or_else(|| missing("vSwitch", name.to_string()))?.id)
        }
    };
    if let Some(name) = &filter.node {
        let row = ledger
            .node_named(name)
            .ok_or_else(|| missing("node", name.to_string()))?;
        return Ok(Selection::Node(row.id));
    }
    Ok(match (&filter.namespace, &filter.pod, vswitch) {
        (Some(namespace), Some(pod), _) => Selection::Pod(None, namespace.clone(), pod.clone()),
        (Some(namespace), None, _) => Selection::Namespace(None, namespace.clone()),
        (None, _, Some(id)) => Selection::VSwitch(id),
        (None, _, None) => Selection::All,
    })
}

/// Converts an allocation to its API message, with the names of its node, vSwitch and claim.
pub(crate) fn allocation(ledger: &Ledger, row: &Allocation) -> v1::Allocation {
    let node = ledger.node(row.node).map(|node| node.name.to_string());
    let vswitch = ledger
        .vswitch(row.vswitch)
        .map(|vswitch| vswitch.name.to_string());
    let claim = row.claim.and_then(|id| ledger.claim(id));
    v1::Allocation {
        attachment: Some(encode::attachment(&row.key)),
        pod: Some(encode::pod(&row.pod)),
        node: node.unwrap_or_else(|| format!("node {} (removed)", row.node)),
        addresses: encode::addresses(&row.addresses),
        vswitch: vswitch.unwrap_or_default(),
        eni: row
            .eni
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        generation: row.generation.0,
        bound_revision: row.generation.0,
        bound_wall_ms: row.bound_wall_ms,
        boot_id: row.boot.to_string(),
        claim: claim
            .map(|claim| claim.name.to_string())
            .unwrap_or_default(),
        warnings: Vec::new(),
    }
}

/// Converts between a list cursor and the page token that clients see.
pub(crate) mod cursor {
    use super::{Cursor, Decoded, Generation, invalid};

    pub fn write(cursor: Option<Cursor>) -> String {
        match cursor {
            None => String::new(),
            Some(Cursor::Address(address)) => address.to_string(),
            Some(Cursor::Generation(generation)) => generation.to_string(),
        }
    }

    pub fn read(token: &str) -> Decoded<Option<Cursor>> {
        if token.is_empty() {
            return Ok(None);
        }
        let address = token.parse().map(Cursor::Address).ok();
        let generation = || {
            token
                .parse()
                .map(|number| Cursor::Generation(Generation(number)))
                .ok()
        };
        let cursor = address.or_else(generation);
        cursor.map(Some).ok_or_else(|| {
            invalid(
                "page_token",
                "is not a valid page token; restart the listing without it",
            )
        })
    }
}
