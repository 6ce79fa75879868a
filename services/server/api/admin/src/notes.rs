//! Handles the admin calls that change a vSwitch's reservations, tags, allowed namespaces and
//! per-network address ranges.

use super::{AdminService, vswitch};
use berth_domain::address::{AddressRange, merge};
use berth_domain::command::{Command, Note, NoteVSwitch};
use berth_domain::id::{ClusterName, NetworkName, Reason, TagKey, TagValue, VSwitchName};
use berth_domain::row::{NetworkRanges, Reservation, Tag, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::usage::{WARN_AT, percent};
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use std::sync::Arc;

pub(super) async fn reserve(
    service: &AdminService,
    caller: &Caller,
    request: v1::ReserveRequest,
) -> Result<v1::VSwitch, Failure> {
    let (range, row) = locate(service, request.range).await?;
    let reservation = Reservation {
        range,
        owner: name("owner", request.owner.trim(), Reason::new)?,
        comment: name("comment", request.comment.trim(), Reason::new)?,
        until_wall_ms: decode::optional_time("until_wall_ms", request.until_wall_ms)?,
    };
    if reservation.owner.as_str().is_empty() {
        return Err(invalid(
            "owner",
            "is empty; name the person or team responsible for these addresses with --owner",
        )
        .into());
    }
    if reservation.is_due(now_wall_ms()) {
        return Err(invalid(
            "until_wall_ms",
            "is in the past; choose a later end date for the reservation, or leave it out",
        )
        .into());
    }
    service
        .backend
        .admission
        .recall_from_vswitch(row.id, move |at| range.contains(at))
        .await?;
    note(
        service,
        caller,
        request.change,
        row.name.clone(),
        Note::Reserve(reservation),
    )
    .await
}

pub(super) async fn unreserve(
    service: &AdminService,
    caller: &Caller,
    request: v1::UnreserveRequest,
) -> Result<v1::VSwitch, Failure> {
    let (range, row) = locate(service, request.range).await?;
    note(
        service,
        caller,
        request.change,
        row.name.clone(),
        Note::Unreserve(range),
    )
    .await
}

pub(super) async fn set_tags(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetTagsRequest,
) -> Result<v1::VSwitch, Failure> {
    let vswitch = name("vswitch", &request.vswitch, VSwitchName::new)?;
    let mut set = request.set.iter().map(tag).collect::<Decoded<Vec<_>>>()?;
    // Sort the tags, so that a retry of this request produces an identical command.
    set.sort();
    let remove = request
        .remove
        .iter()
        .map(|text| key("remove", text))
        .collect::<Decoded<_>>()?;
    note(
        service,
        caller,
        request.change,
        vswitch,
        Note::Tags { set, remove },
    )
    .await
}

pub(super) async fn set_namespaces(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetNamespacesRequest,
) -> Result<v1::VSwitch, Failure> {
    let vswitch = name("vswitch", &request.vswitch, VSwitchName::new)?;
    let limit = vswitch::namespace_limit(&request.namespaces)?;
    note(service, caller, request.change, vswitch, limit).await
}

pub(super) async fn set_network_ranges(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetNetworkRangesRequest,
) -> Result<v1::VSwitch, Failure> {
    let vswitch = name("vswitch", &request.vswitch, VSwitchName::new)?;
    let ranges = Note::Ranges(NetworkRanges {
        cluster: name("cluster", &request.cluster, ClusterName::new)?,
        network: name("network", &request.network, NetworkName::new)?,
        ranges: merge(decode::ranges("ranges", &request.ranges)?),
    });
    note(service, caller, request.change, vswitch, ranges).await
}

/// Parses a tag key. Berth gives a meaning to one key, `warn-at`. Misspellings such as `warnAt` or
/// `warn_at` are corrected to it, because they would otherwise be stored as tags without effect.
fn key(field: &'static str, text: &str) -> Decoded<TagKey> {
    let is_threshold = text
        .trim()
        .replace(['-', '_'], "")
        .eq_ignore_ascii_case("warnat");
    name(
        field,
        if is_threshold { WARN_AT } else { text.trim() },
        TagKey::new,
    )
}

pub(super) fn tag((text, value): (&String, &String)) -> Decoded<Tag> {
    let tag = Tag {
        key: key("set", text)?,
        value: name("set", value.trim(), TagValue::new)?,
    };
    if tag.key.as_str() == WARN_AT && percent(tag.value.as_str()).is_none() {
        Err(invalid(
            "set",
            "the tag warn-at must be a whole percentage from 1 to 100, such as warn-at=90",
        ))
    } else {
        Ok(tag)
    }
}

async fn locate(
    service: &AdminService,
    text: String,
) -> Result<(AddressRange, Arc<VSwitch>), Failure> {
    let [range] = decode::ranges("range", &[text])?[..] else {
        return Err(invalid(
            "range",
            "must be one address, range or CIDR, such as 10.0.3.9-20",
        )
        .into());
    };
    let row = service
        .backend
        .reads
        .read(move |ledger| ledger.vswitch_containing(range.first).cloned())
        .await?;
    let outside = || {
        invalid(
            "range",
            format_args!("{range} begins outside every subnet; see `berthctl vswitch list`"),
        )
    };
    Ok((range, row.ok_or_else(outside)?))
}

async fn note(
    service: &AdminService,
    caller: &Caller,
    change: Option<v1::Change>,
    name: VSwitchName,
    note: Note,
) -> Result<v1::VSwitch, Failure> {
    let command = Command::NoteVSwitch(NoteVSwitch {
        name: name.clone(),
        note,
    });
    service
        .propose(caller, decode::change(change)?, command)
        .await?;
    vswitch::find(service, name, false)
        .await
        .map_err(Failure::into_unknown_outcome)
}
