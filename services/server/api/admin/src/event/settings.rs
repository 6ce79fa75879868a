//! Lists the settings of a ledger row for the history. The event for an update shows only the
//! settings that changed, and a creation or deletion shows all of them.

use super::Names;
use berth_domain::address::Subnet;
use berth_domain::row::{
    AllocationType, BgpPeer, Member, Node, NodePool, PodNetworking, Reservation, VSwitch,
};
use berthd_replica::definition::describe_ranges;
use std::fmt::Display;
use std::time::Duration;

/// The settings of a row, each as a name and a list of formatted values.
#[derive(Default)]
pub(super) struct Settings(Vec<(&'static str, Vec<String>)>);

/// Formats a duration in milliseconds for people. For example, 90,000 becomes "1m 30s".
pub(super) fn duration(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}

pub(super) fn vswitch(row: &VSwitch, _: &Names) -> Settings {
    let gateways = row.subnets().filter_map(|subnet: &Subnet| subnet.gateway);
    let mut settings = Settings::default();
    settings.list("gateway", gateways);
    settings.list("exclusions", row.exclusions());
    let networks = row.networks().iter();
    settings.list(
        "network ranges",
        networks
            .map(|network| format!("{} ({})", network.network, describe_ranges(&network.ranges))),
    );
    settings.list("namespaces", row.namespaces());
    settings.list("reservations", row.reservations().iter().map(reservation));
    settings.list(
        "tags",
        row.tags()
            .iter()
            .map(|tag| format!("{}={}", tag.key, tag.value)),
    );
    settings.list(
        "description",
        Some(row.description()).filter(|text| !text.is_empty()),
    );
    settings.single("cooling", duration(row.cooling_ms));
    settings.single("fencing", row.fencing().name());
    settings.list("cloud id", &row.cloud);
    let outside = &row.outside;
    settings.list("masquerade setting", outside.masquerade);
    settings.list("masquerade exemptions", &outside.exempt);
    settings.list(
        "announcement",
        outside.is_announced().then(|| outside.announce.name()),
    );
    settings.list("interface", &outside.interface);
    settings.list("routers", &outside.routers);
    settings
}

/// Returns the settings of a vSwitch row that is stored in an event. Such a row lists only the
/// reservations that the event changed, and the vSwitch may have others. So an empty list is left
/// out, instead of being shown as "no reservations".
pub(super) fn trimmed_vswitch(row: &VSwitch, names: &Names) -> Settings {
    let mut settings = vswitch(row, names);
    settings
        .0
        .retain(|(name, values)| *name != "reservations" || !values.is_empty());
    settings
}

pub(super) fn bgp_peer(row: &BgpPeer, _: &Names) -> Settings {
    let seconds = |count: u16| (count > 0).then(|| duration(u64::from(count) * 1_000));
    let mut settings = Settings::default();
    settings.single("port", row.peer_port);
    settings.list("source address", row.source_address);
    settings.list("hold time", seconds(row.hold_time_s));
    settings.list("keepalive time", seconds(row.keepalive_time_s));
    settings.list(
        "password",
        row.has_password()
            .then(|| format!("set at revision {}", row.password_since.0)),
    );
    settings.flag("eBGP multihop", row.ebgp_multi_hop);
    match &row.nodes {
        Some(nodes) => settings.list("nodes", &nodes.names),
        None => settings.single("nodes", "(all)"),
    }
    settings.list("communities", &row.communities);
    settings.list("limit to vSwitches", &row.vswitches);
    settings.list("local preference", row.local_pref);
    settings.list("router ID", row.router_id);
    settings.flag("graceful restart", row.graceful_restart);
    settings
}

pub(super) fn node(row: &Node, names: &Names) -> Settings {
    let pool = row.pool.map(|id| {
        let known = names.pools.get(&id).cloned();
        known.unwrap_or_else(|| id.to_string())
    });
    let mut settings = Settings::default();
    settings.list("pool", pool);
    let fences = &row.fences;
    settings.list(
        "addresses to block",
        fences.binds.iter().flat_map(|bind| &bind.addresses),
    );
    settings.list(
        "addresses that other nodes drop",
        fences.by_overlay().flat_map(|bind| &bind.addresses),
    );
    settings.list(
        "subnets in VXLAN only",
        fences.tunnelled.iter().map(|network| network.subnet),
    );
    settings.list("Node uid", row.uid.as_ref().map(ToString::to_string));
    settings.list(
        "boots",
        row.boots.iter().flat_map(|known| {
            let addresses = known.addresses.iter();
            addresses.map(move |address| format!("{} at {address}", known.boot))
        }),
    );
    settings.number("ENI slots", row.eni_slots);
    settings.list(
        "usable pod capacity",
        row.usable.map(|_| row.pod_capacity().to_string()),
    );
    settings.number("addresses per ENI", row.addresses_per_eni);
    settings
}

pub(super) fn member(row: &Member, _: &Names) -> Settings {
    let mut settings = Settings::default();
    settings.single("client endpoint", &row.client_endpoint);
    settings.single("store", uuid::Uuid::from_bytes(row.store));
    let role = if row.stays_learner {
        "learner"
    } else {
        "voter"
    };
    settings.single("requested role", role);
    settings
}

pub(super) fn pool(row: &NodePool, names: &Names) -> Settings {
    let tags = { row.eni_tags.iter() }.map(|tag| format!("{}={}", tag.key, tag.value));
    let idle = &row.idle;
    let mut settings = Settings::default();
    settings.list(
        "vSwitches",
        row.vswitches.iter().map(|id| names.vswitch(*id)),
    );
    settings.list("draining", row.draining.iter().map(|id| names.vswitch(*id)));
    settings.single("choice", row.choice.name());
    settings.list("security groups", &row.security_groups);
    settings.number("warm-up", idle.warm_up);
    settings.single("reclaim after", duration(idle.reclaim_after_ms));
    settings.number("reclaim batch", idle.reclaim_batch);
    settings.single("reclaim every", duration(idle.reclaim_every_ms));
    settings.list("blocked ENIs", &row.blocked);
    settings.list("ENI tags", tags);
    settings.flag("acceleration", row.acceleration);
    settings.flag("network policy", row.network_policy);
    settings.list(
        "NetworkPolicy exemption",
        row.network_policy_exempt.then_some("on"),
    );
    settings
}

pub(super) fn pod_networking(row: &PodNetworking, names: &Names) -> Settings {
    let spec = &row.spec;
    let mut settings = Settings::default();
    settings.list(
        "vSwitches",
        spec.vswitches.iter().map(|id| names.vswitch(*id)),
    );
    settings.single("choice", spec.choice.name());
    settings.list("security groups", &spec.security_groups);
    settings.single("ENI type", spec.eni_type.name());
    if let AllocationType::Fixed(policy) = spec.allocation {
        settings.single(
            "release policy",
            berthd_allocator::request::policy_annotation_value(policy),
        );
    }
    settings
}

fn reservation(reserved: &Reservation) -> String {
    let until = reserved
        .until_wall_ms
        .map(|until| format!("until {}", berthd_leader::wall_clock::date(until)));
    let comment = Some(reserved.comment.to_string()).filter(|comment| !comment.is_empty());
    let parts: Vec<String> = [Some(reserved.owner.to_string()), comment, until]
        .into_iter()
        .flatten()
        .collect();
    format!("{} ({})", reserved.range, parts.join("; "))
}

/// The maximum number of values that are listed for one setting. An import can add thousands of
/// reservations, and a page of events must still fit into one reply.
const VALUES_NAMED_MAX: usize = 256;

// === impl Settings ===

impl Settings {
    fn list(&mut self, name: &'static str, values: impl IntoIterator<Item = impl Display>) {
        let values = values.into_iter().map(|value| value.to_string());
        self.0.push((name, values.collect()));
    }

    fn single(&mut self, name: &'static str, value: impl Display) {
        self.list(name, [value]);
    }

    /// Adds a numeric setting. The value 0 is treated as not set.
    fn number(&mut self, name: &'static str, value: u32) {
        self.list(name, (value > 0).then_some(value));
    }

    fn flag(&mut self, name: &'static str, is_on: bool) {
        self.single(name, if is_on { "on" } else { "off" });
    }

    /// Formats the settings that differ from those in `other`. For each such setting, lists only
    /// the values that `other` does not have. If `other` is `None`, formats all settings that have
    /// a value.
    pub(super) fn differences_from(&self, other: Option<&Self>) -> Vec<String> {
        let values_of = |name: &str| {
            let mut all = other?.0.iter();
            all.find(|(setting, _)| *setting == name)
                .map(|(_, values)| values)
        };
        let texts = self.0.iter().filter_map(|(name, values)| {
            let other_values = values_of(name);
            if other_values == Some(values) || other.is_none() && values.is_empty() {
                return None;
            }
            let other_values: std::collections::BTreeSet<_> =
                other_values.into_iter().flatten().collect();
            let is_in_other = |value: &&String| other_values.contains(*value);
            let added: Vec<&str> = { values.iter() }
                .filter(|value| !is_in_other(value))
                .map(String::as_str)
                .collect();
            match (values.is_empty(), added.is_empty()) {
                (true, _) => Some(format!("no {name}")),
                // `other` has all of these values and more. Print nothing here, because the text
                // for `other` lists the additional ones.
                (false, true) => None,
                (false, false) if added.len() > VALUES_NAMED_MAX => {
                    let (named, more) = added.split_at(VALUES_NAMED_MAX);
                    Some(format!(
                        "{name} {} and {} more",
                        named.join(" "),
                        more.len()
                    ))
                }
                (false, false) => Some(format!("{name} {}", added.join(" "))),
            }
        });
        texts.collect()
    }
}

// === impl Names ===

impl Names {
    fn vswitch(&self, id: berth_domain::id::VSwitchId) -> String {
        let known = self.vswitches.get(&id).cloned();
        known.unwrap_or_else(|| format!("vSwitch {id}"))
    }
}
