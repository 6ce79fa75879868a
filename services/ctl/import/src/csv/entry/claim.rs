//! Converts a row that names a pod to a claim.

use berth_address::{AddressRange, parse};
use berth_proto::v1;

use super::super::columns::Column;
use super::implied::{self, InferredSubnet, Origin};
use super::{Cells, Entry, egress, split_list};

/// Parses a row that names a pod, and returns a claim for that pod. If the row also gives the
/// subnet of the address, that subnet is returned first.
pub(super) fn claim(
    cells: &mut Cells,
    cluster: &str,
    is_export: bool,
) -> Result<Vec<Entry>, String> {
    let pod = cells.one(Column::Pod)?;
    let namespace = cells.one(Column::Namespace)?;
    // In Berth's own export, read the name column instead of the pod column. Only the claim's name
    // shows whether it is for a shared key or for a pod's secondary interface.
    let pod = if is_export {
        cells.one(Column::Name)?
    } else {
        pod
    };
    let cluster = Some(cells.one(Column::Cluster)?)
        .filter(|name| !name.is_empty())
        .unwrap_or(cluster);
    let name = match (pod.matches('/').count(), namespace) {
        (0, "") => {
            return Err(format!(
                "pod {pod} has no namespace; write NAMESPACE/{pod}, or add the column namespace"
            ));
        }
        (0, _) => format!("{cluster}/{namespace}/{pod}"),
        (1, _) => format!("{cluster}/{pod}"),
        _ => pod.to_owned(),
    };
    if !namespace.is_empty() && name.split('/').nth(1) != Some(namespace) {
        return Err(format!(
            "pod {pod} is not in namespace {namespace}; correct the row's pod or its namespace"
        ));
    }
    if cells.has(Column::Last) {
        return Err("the row has a pod and a range; give the range a row of its own".into());
    }
    cells.all(Column::Size);
    let written = split_list(&cells.all(Column::Address).join(","));
    let addresses =
        parse::addresses(written.iter().map(String::as_str)).map_err(|why| why.to_string())?;
    let mut entries = Vec::new();
    // Infer a subnet only for a single address. Two addresses need a dual-stack subnet, which only
    // a subnet row can describe.
    if let [first] = addresses[..]
        && let InferredSubnet::Subnet(subnet) = implied::infer_subnet(
            cells,
            AddressRange { first, last: first },
            &written[0],
            Origin::Context,
        )
    {
        entries.push(subnet);
    }
    let note_if_new = v1::is_egress_claim(&name)
        .then(|| egress::completion_note(cells, &name))
        .transpose()?;
    let request = v1::ImportClaimRequest {
        row: 0,
        name,
        vswitch: cells.vswitch()?,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        policy: cells.one(Column::Policy)?.to_lowercase(),
        security_groups: split_list(cells.one(Column::SecurityGroups)?),
        description: cells.all(Column::Description).join("; "),
    };
    entries.push(Entry::Claim {
        request,
        note_if_new,
    });
    Ok(entries)
}
