//! How messages are written as JSON: `berthctl -o json` prints them, and scripts read that.
//!
//! A field is printed under its name and as it is, so a new one needs nothing here. One that may be absent is best `optional` in the
//! .proto file: then it is null. The lists are of fields that are printed otherwise; what is once printed stays.

use prost_build::Config;
use prost_types::FileDescriptorSet;

/// Empty or zero says that there is none: null.
const NULL_IF_EMPTY: &[(&str, &str)] = &[
    ("Allocation", "eni claim"),
    ("CallerIdentity", "serial"),
    (
        "Claim",
        "pod holder holder_pod node release_at_ms awaits lost_to lost_since_ms",
    ),
    ("CloudDifference", "address"),
    ("CloudStatusResponse", "why"),
    ("CloudTrouble", "node vswitch"),
    ("ClusterStatusResponse", "leader_id version_waits_for"),
    ("Eni", "id mac node vlan_id"),
    ("EventGroup", "request_id trace_id reason"),
    ("Flow", "seen_as"),
    ("FlowEnd", "address cluster namespace pod workload node"),
    (
        "Holding",
        "cluster namespace pod pod_uid workload node interface vswitch claim container_id owner end_cause end_reason ended_by end_revision",
    ),
    ("Job", "node eni trouble"),
    ("Member", "sync_micros history_revision"),
    (
        "Node",
        "instance_type pod_capacity eni_slots addresses_per_eni pool trouble",
    ),
    ("NetworkProblem", "peer"),
    ("OtherMachine", "identity"),
    ("PodIdentity", "namespace name uid"),
    ("PodNetworking", "release"),
    ("RecoveryState", "reason"),
    (
        "RowChange",
        "before after address cluster namespace pod pod_uid workload node interface vswitch claim",
    ),
    (
        "VSwitch",
        "ipv4_cidr ipv6_cidr ipv4_gateway ipv6_gateway cloud_id",
    ),
    ("WaitingNode", "command"),
    ("WhoHasResponse", "vswitch claim host withheld_reason"),
];

/// (the field, the name that it is printed under)
const RENAMED: &[(&str, &str)] = &[
    ("Acknowledgement.until_wall_ms", "until"),
    ("Allocation.bound_wall_ms", "bound_at"),
    ("BgpSession.since_wall_ms", "since"),
    ("CallerIdentity.expires_wall_ms", "expires"),
    ("CallerIdentity.revoked_before_wall_ms", "revoked_before"),
    ("EventGroup.wall_time_ms", "time"),
    ("Flow.first_wall_ms", "first"),
    ("Flow.last_wall_ms", "last"),
    ("FlowGap.from_wall_ms", "from"),
    ("FlowGap.until_wall_ms", "until"),
    ("FlowRetention.oldest_wall_ms", "oldest"),
    ("HistoryGap.from_wall_ms", "from"),
    ("HistoryGap.until_wall_ms", "until"),
    ("Holding.earliest_from_wall_ms", "earliest_from"),
    ("Holding.latest_until_wall_ms", "latest_until"),
    ("Holding.from_wall_ms", "from"),
    ("Holding.until_wall_ms", "until"),
    ("ListHoldingsResponse.kept_since_wall_ms", "kept_since"),
    ("ListHistoryResponse.groups", "events"),
    ("ListHistoryResponse.more", "older_exist"),
    ("ListHistoryResponse.kept_since_wall_ms", "kept_since"),
    ("PodIdentity.name", "pod"),
    ("PodIdentity.uid", "pod_uid"),
    ("RecoveryState.began_wall_ms", "began"),
    ("RefusedPod.first_wall_ms", "first"),
    ("RefusedPod.last_wall_ms", "last"),
    ("Reservation.until_wall_ms", "until"),
    ("SetClusterVersionResponse.version", "cluster_version"),
    ("VSwitch.network_kind", "network"),
    ("WaitingNode.name", "node"),
    ("WhoHasResponse.since_wall_ms", "since"),
];

/// (the field, the function of `src/json.rs` that writes it)
const WRITTEN_BY: &[(&str, &str)] = &[
    ("Acknowledgement.until_wall_ms", "time"),
    ("Allocation.bound_wall_ms", "time"),
    ("BgpSession.since_wall_ms", "time"),
    ("CallerIdentity.expires_wall_ms", "time"),
    ("CallerIdentity.revoked_before_wall_ms", "time"),
    ("CapacityResponse.limits", "never_null"),
    ("EventGroup.wall_time_ms", "time_always"),
    ("Flow.first_wall_ms", "time"),
    ("Flow.last_wall_ms", "time"),
    ("FlowGap.from_wall_ms", "time"),
    ("FlowGap.until_wall_ms", "time"),
    ("FlowRetention.oldest_wall_ms", "time"),
    ("HistoryGap.from_wall_ms", "time"),
    ("HistoryGap.until_wall_ms", "time"),
    ("Holding.earliest_from_wall_ms", "time"),
    ("Holding.latest_until_wall_ms", "time"),
    ("Holding.from_wall_ms", "time"),
    ("Holding.until_wall_ms", "time"),
    ("ListHoldingsResponse.kept_since_wall_ms", "time"),
    ("ListHistoryResponse.kept_since_wall_ms", "time"),
    ("RecoveryState.began_wall_ms", "time"),
    ("Forecast.family", "family"),
    ("RefusedPod.first_wall_ms", "time"),
    ("RefusedPod.last_wall_ms", "time"),
    ("Reservation.until_wall_ms", "time"),
    ("RowChange.state_before", "state"),
    ("RowChange.state_after", "state"),
    ("StateCounts.family", "family"),
    ("StraySandbox.pod", "pod_name"),
    ("VSwitch.counts", "counts"),
    ("VSwitch.strangers", "strangers"),
    ("WhoHasResponse.since_wall_ms", "time"),
    ("WhoHasResponse.state", "state"),
];

/// What is in these stands beside the message's other fields; likewise.
const FLAT: &[(&str, &str)] = &[
    ("AddressDifference.attachment", "never_null"),
    ("AddressDifference.pod", "never_null"),
    ("Allocation.attachment", "never_null"),
    ("Allocation.pod", "never_null"),
    ("ModeCapacity.obstacles", "obstacles"),
    ("RecoveryState.closed_revision", "closed"),
    ("StraySandbox.attachment", "never_null"),
];

/// What a server wants back as it is, and the fields beside it say in words.
const NOT_PRINTED: &[&str] = &[
    "BgpPeer.password",
    "Finding.mending",
    "CloudStatusResponse.omitted_troubles",
    "ListHistoryResponse.filtered",
    "ListHistoryResponse.hidden_events",
    "ListHistoryResponse.holders_filtered",
    "ListHistoryResponse.next_page_token",
    "ListHoldingsResponse.next_page_token",
];

/// Messages with raw bytes, which no command prints.
const BINARY: &[&str] = &[
    "AddressChange",
    "AddressLocations",
    "AddressSpan",
    "CopyLedgerResponse",
    "FlowAnswer",
    "FlowQuery",
    "FlowRecord",
    "FlowSelector",
    "FlowWindow",
    "LedgerCopy",
    "NetworkUpdate",
    "PeerSetChange",
    "PodRules",
    "PolicyUpdate",
    "RuleList",
    "SaveSnapshotResponse",
    "SharedRules",
];

/// Has every message of `berth.v1` that a server answers with written as JSON, where the feature is on.
pub fn attributes<'a>(files: &FileDescriptorSet, builder: &'a mut Config) -> &'a mut Config {
    let files = { files.file.iter() }.filter(|file| file.package() == "berth.v1");
    let names = files.flat_map(|file| file.message_type.iter().map(|message| message.name()));
    for name in names.filter(|name| !name.ends_with("Request") && !BINARY.contains(name)) {
        let derive = r#"#[cfg_attr(feature = "json", derive(serde::Serialize))]"#;
        builder.type_attribute(format!(".berth.v1.{name}"), derive);
    }
    let empty = NULL_IF_EMPTY.iter().flat_map(|(message, fields)| {
        let fields = fields.split(' ');
        fields.map(move |field| (format!("{message}.{field}"), by("null_if_empty")))
    });
    let renamed = RENAMED.iter();
    let renamed = renamed.map(|(field, name)| (field.to_string(), format!("rename = {name:?}")));
    let written = WRITTEN_BY.iter();
    let written = written.map(|(field, function)| (field.to_string(), by(function)));
    let flat = FLAT.iter();
    let flat =
        flat.map(|(field, function)| (field.to_string(), format!("flatten, {}", by(function))));
    let skipped = NOT_PRINTED
        .iter()
        .map(|field| (field.to_string(), "skip".to_owned()));
    let all = empty
        .chain(renamed)
        .chain(written)
        .chain(flat)
        .chain(skipped);
    all.fold(builder, |builder, (field, said)| {
        let attribute = format!(r#"#[cfg_attr(feature = "json", serde({said}))]"#);
        builder.field_attribute(format!(".berth.v1.{field}"), attribute)
    })
}

fn by(function: &str) -> String {
    format!("serialize_with = \"crate::json::{function}\"")
}
