//! Groups the NetworkAttachmentDefinitions whose subnets overlap. Each group becomes one vSwitch,
//! unless its definitions conflict. This module does no I/O.

use berth_address::{AddressRange, NetworkKind, Subnet, merge, without};

use super::definition::Definition;
use super::records::{Pool, Records, pool_name};
use crate::plan::{BerthState, Plan, cidrs, exclusions_of, other_gateway, span};
use crate::report::takeover::Kind;
use berthctl_common::error::Error;

/// A set of NetworkAttachmentDefinitions with overlapping subnets, and their Whereabouts pools.
#[derive(Debug)]
pub(super) struct Group {
    /// The group's definitions, sorted by name. There is always at least one.
    pub definitions: Vec<Definition>,
    pub pools: Vec<Pool>,
}

/// Selects the NetworkAttachmentDefinitions in `names`, and any others that share addresses with
/// them. Returns them in groups with overlapping subnets. If `names` is empty, all definitions are
/// selected.
pub(super) fn select(
    all: &[Definition],
    names: &[String],
    records: &Records,
) -> Result<Vec<Group>, Error> {
    if let Some(name) = names
        .iter()
        .find(|name| !all.iter().any(|definition| definition.is_named(name)))
    {
        let what = format!("no NetworkAttachmentDefinition named {name} uses Whereabouts");
        return Err(Error::with_remedy(
            what,
            "see `kubectl get net-attach-def --all-namespaces`",
        ));
    }
    // Skip a definition that already uses Berth and has no Whereabouts pool, since it has never
    // used Whereabouts.
    let has_pool = |definition: &Definition| {
        records
            .pools
            .iter()
            .any(|pool| definition.overlaps(&[pool.subnet]))
    };
    let all: Vec<&Definition> = all
        .iter()
        .filter(|definition| !definition.is_switched || has_pool(definition))
        .collect();
    let is_selected = |definition: &&Definition| {
        names.is_empty() || names.iter().any(|name| definition.is_named(name))
    };
    let sharing = connected(all, |definition, other| {
        definition.space == other.space && definition.overlaps(&other.subnets)
    });
    let (selected, others): (Vec<_>, Vec<_>) = sharing
        .into_iter()
        .partition(|some| some.iter().any(is_selected));
    let others = others.concat();
    let groups = connected(selected.concat(), |definition, other| {
        definition.overlaps(&other.subnets)
    });
    let group = |definitions: Vec<&Definition>| {
        let is_ours = |pool: &&Pool| {
            let is_in = |some: &[&Definition]| some.iter().any(|definition| owns(definition, pool));
            let overlaps = definitions
                .iter()
                .any(|definition| definition.overlaps(&[pool.subnet]));
            overlaps && (is_in(&definitions) || !is_in(&others))
        };
        let pools = records.pools.iter().filter(is_ours).cloned().collect();
        Group {
            definitions: definitions.into_iter().cloned().collect(),
            pools,
        }
    };
    Ok(groups.into_iter().map(group).collect())
}

/// Splits the definitions into groups. Two definitions are in the same group if `are_related` links
/// them, directly or through other definitions.
fn connected(
    all: Vec<&Definition>,
    are_related: impl Fn(&Definition, &Definition) -> bool,
) -> Vec<Vec<&Definition>> {
    let mut parts: Vec<Vec<&Definition>> = Vec::new();
    for definition in all {
        let related = parts.extract_if(.., |part| {
            part.iter().any(|other| are_related(definition, other))
        });
        let mut part: Vec<&Definition> = related.flatten().chain([definition]).collect();
        part.sort_by_key(|member| &member.name);
        parts.push(part);
    }
    parts
}

/// Returns true if `pool` belongs to `definition`. We normally compare the pool's whole name. But
/// the name of a per-node pool also contains the node's name, so for such a pool we compare only
/// the `network_name` at its start.
fn owns(definition: &Definition, pool: &Pool) -> bool {
    let is_slice = definition.slice == Some(pool.subnet.cidr.prefix_len())
        && pool.name.starts_with(&definition.space);
    definition.overlaps(&[pool.subnet])
        && (is_slice || pool.name == pool_name(&definition.space, &pool.subnet))
}

impl Group {
    /// Returns the definition that `pool` belongs to. If none matches, because the range has been
    /// changed since, the group's first definition is used.
    pub(super) fn owner(&self, pool: &Pool) -> &Definition {
        let owner = self
            .definitions
            .iter()
            .find(|definition| owns(definition, pool));
        owner.unwrap_or(&self.definitions[0])
    }

    /// Creates the import plan for this group, with its vSwitch and any problems with its
    /// definitions. `is_taken` must return true for vSwitch names that are already in use.
    pub(super) fn plan(&self, is_taken: impl Fn(&str) -> bool) -> Plan {
        let first = &self.definitions[0];
        let all = self
            .definitions
            .iter()
            .flat_map(|definition| &definition.subnets);
        let gateways: Vec<_> = all.filter_map(|subnet| subnet.gateway).collect();
        let with_gateway = |subnet: &Subnet| Subnet {
            gateway: gateways.iter().copied().find(|at| subnet.contains(*at)),
            ..*subnet
        };
        let usable: Vec<AddressRange> = self
            .definitions
            .iter()
            .flat_map(|definition| definition.usable.clone())
            .collect();
        let mut outside = without(first.subnets.iter().map(span).collect(), &usable);
        outside.extend(gateways.iter().map(|at| AddressRange {
            first: *at,
            last: *at,
        }));
        let mut plan = Plan {
            vswitch: if is_taken(first.short_name()) {
                first.name.replace('/', "-")
            } else {
                first.short_name().to_owned()
            },
            subnets: first.subnets.iter().map(with_gateway).collect(),
            outside_ranges: merge(outside),
            network_ranges: self
                .definitions
                .iter()
                .filter(|definition| !definition.is_switched)
                .map(|definition| (definition.network.clone(), definition.usable.clone()))
                .collect(),
            follows_definitions: true,
            networks: self
                .definitions
                .iter()
                .map(|definition| definition.name.clone())
                .collect(),
            ..Plan::default()
        };
        for (place, definition) in self.definitions.iter().enumerate() {
            let clash = self.definitions[..place]
                .iter()
                .find_map(|other| clash(other, definition));
            let own = definition
                .obstacle
                .as_ref()
                .map(|why| format!("NetworkAttachmentDefinition {} {why}", definition.name));
            if let Some(message) = own.or(clash) {
                plan.refuse(message);
            }
            for note in definition.notes.iter().filter(|_| !definition.is_switched) {
                plan.add_finding(
                    Kind::Config,
                    None,
                    format!("NetworkAttachmentDefinition {}: {note}", definition.name),
                );
            }
        }
        plan
    }

    /// If the plan uses an existing vSwitch, that vSwitch may be stricter than Whereabouts was. It
    /// may exclude addresses, or admit only some namespaces. Adds a note to `plan` for each such
    /// restriction.
    pub(super) fn note_vswitch_limits(&self, known: &BerthState, plan: &mut Plan) {
        let Some(row) = known.vswitches.iter().find(|row| row.name == plan.vswitch) else {
            return;
        };
        let special = plan
            .subnets
            .iter()
            .flat_map(|subnet| subnet.excluded_by_rule(NetworkKind::Routed));
        let name = &row.name;
        let excluded = without(exclusions_of(row), &merge(special.collect()));
        for definition in self
            .definitions
            .iter()
            .filter(|definition| !definition.is_switched)
        {
            let lost = excluded
                .iter()
                .find(|range| definition.usable.iter().any(|own| own.overlaps(range)));
            let tenants = (!row.namespaces.is_empty())
                .then(|| format!("serves only the namespaces {}", row.namespaces.join(", ")));
            for limit in lost
                .map(|range| format!("excludes {range}"))
                .into_iter()
                .chain(tenants)
            {
                let message = format!(
                    "vSwitch {name} {limit}, which also limits NetworkAttachmentDefinition {} after the switch; see `berthctl vswitch show {name}`",
                    definition.name
                );
                plan.add_finding(Kind::Config, None, message);
            }
        }
    }
}

/// Returns the reason why a single vSwitch cannot serve both definitions, or `None` if it can.
fn clash(definition: &Definition, other: &Definition) -> Option<String> {
    let ours = cidrs(&definition.subnets).join(" and ");
    let theirs = cidrs(&other.subnets).join(" and ");
    let both = format!(
        "NetworkAttachmentDefinitions {} ({ours}) and {} ({theirs})",
        definition.name, other.name
    );
    if ours != theirs && definition.overlaps(&other.subnets) {
        return Some(format!(
            "{both} overlap: give both the same range, and limit them with range_start and range_end"
        ));
    }
    if let Some((ours, theirs)) = other_gateway(&definition.subnets, &other.subnets) {
        return Some(format!(
            "{both} have the gateways {ours} and {theirs}, but a vSwitch has only one: move one of them into `routes`"
        ));
    }
    let share = definition
        .usable
        .iter()
        .any(|own| other.usable.iter().any(|range| own.overlaps(range)));
    (share && definition.space != other.space).then(|| {
        format!(
            "{both} give out the same addresses under different network_names, but Berth has a single address space: import one of them with --network"
        )
    })
}
