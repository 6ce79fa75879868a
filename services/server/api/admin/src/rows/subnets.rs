//! Imports the rows that describe subnets. For an existing vSwitch, the import only updates the
//! tags and the description. Its other settings must match the row, because pods and Kubernetes
//! objects depend on them.

use super::super::vswitch::overlaps::{InUse, names_gateway};
use super::super::{description, notes, quota, view, vswitch};
use super::trial::{Action, Trial};
use berth_domain::Ledger;
use berth_domain::address::{Subnet, parse, without};
use berth_domain::command::{CreateVSwitch, ImportStep, Note, NoteVSwitch};
use berth_domain::id::{Namespace, VSwitchName};
use berth_domain::row::{Outside, Tag, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::{Decoded, invalid};

pub(super) fn try_all(trial: &mut Trial, request: &v1::ImportRowsRequest, in_use: &InUse) {
    for subnet in &request.subnets {
        match try_one(trial, subnet, &request.default_zone, in_use) {
            Ok(action) => trial.record(subnet.row, action),
            Err(why) => trial.refuse(subnet.row, why),
        }
    }
}

fn try_one(
    trial: &mut Trial,
    row: &v1::ImportSubnetRequest,
    default_zone: &str,
    in_use: &InUse,
) -> Decoded<Action> {
    let settings = row.settings.clone().unwrap_or_default();
    let mut whole = settings.clone();
    if whole.name.is_empty() {
        whole.name = name_by_cidr(&trial.ledger, &settings);
    }
    if whole.zone.is_empty() {
        whole.zone = default_zone.into();
    }
    let command = vswitch::command(&whole)?;
    let name = command.name.clone();
    let known = trial.ledger.vswitch_named(&name).cloned();
    let namespaces = namespaces(row)?;
    match &known {
        Some(known) => compare(&trial.ledger, known, &settings, &command, &namespaces)?,
        None => {
            in_use.check_new(&trial.ledger, &command, names_gateway(&settings))?;
            trial.step(ImportStep::CreateVSwitch(command))?;
            let note = Note::Namespaces(namespaces);
            let auto_assign = auto_assign(&trial.ledger, &name, settings.auto_assign);
            for note in [note].into_iter().chain(auto_assign) {
                let name = name.clone();
                trial.step(ImportStep::Note(NoteVSwitch { name, note }))?;
            }
        }
    }
    let tags = Note::Tags {
        set: tags(row, known.as_deref())?,
        remove: Vec::new(),
    };
    let description =
        description::decode_description(&row.description)?.map(|text| Note::Describe(Some(text)));
    let mut is_changed = false;
    for note in [tags].into_iter().chain(description) {
        let name = name.clone();
        is_changed |= trial.step(ImportStep::Note(NoteVSwitch { name, note }))?;
    }
    Ok(known.map_or(Action::Create, |_| Action::of_change(is_changed)))
}

/// Returns the change that stores a new vSwitch's `auto_assign` setting, or `None` if it need not
/// be stored.
///
/// An exported file lists this setting for every vSwitch, so it is normally only stored if it
/// differs from the default. The exception is a vSwitch whose addresses are announced to the
/// outside network. A later row could change that vSwitch's default, so its setting is always
/// stored.
fn auto_assign(ledger: &Ledger, name: &VSwitchName, requested: Option<bool>) -> Option<Note> {
    let row = ledger.vswitch_named(name)?;
    let may_close = row.outside.is_announced();
    requested
        .filter(|is_on| may_close || *is_on != view::is_auto_assigned(ledger, row))
        .map(Note::AutoAssign)
}

/// Returns the namespaces that the row allows to use the vSwitch, sorted and without duplicates, as
/// the ledger stores them.
fn namespaces(row: &v1::ImportSubnetRequest) -> Decoded<Vec<Namespace>> {
    let mut names = row
        .namespaces
        .iter()
        .chain(
            row.settings
                .iter()
                .flat_map(|settings| &settings.namespaces),
        )
        .map(|text| quota::namespace_name("namespaces", text))
        .collect::<Decoded<Vec<_>>>()?;
    names.sort();
    names.dedup();
    Ok(names)
}

/// Returns a name for a row that has none. That is the name of the existing vSwitch with this CIDR,
/// or else a generated name such as "net-10-0-3-0-24".
fn name_by_cidr(ledger: &Ledger, settings: &v1::CreateVSwitchRequest) -> String {
    let mut cidrs = [&settings.ipv4_cidr, &settings.ipv6_cidr].into_iter();
    // If the row has no valid CIDR, return a valid name anyway, so that the error is about the CIDR
    // and not about the name.
    let Some(cidr) = cidrs.find_map(|text| parse::network(text).ok()) else {
        return "net".into();
    };
    match ledger.vswitch_containing(cidr.network()) {
        Some(row) if row.subnets().any(|subnet| subnet.cidr == cidr) => row.name.to_string(),
        _ => {
            let text = cidr.to_string();
            let parts: Vec<&str> = text
                .split(['.', ':', '/'])
                .filter(|part| !part.is_empty())
                .collect();
            format!("net-{}", parts.join("-"))
        }
    }
}

/// Decodes the row's tags. A key that matches an existing tag except for letter case keeps the
/// existing spelling, because keys from a CSV header have lost their case.
fn tags(row: &v1::ImportSubnetRequest, known: Option<&VSwitch>) -> Decoded<Vec<Tag>> {
    let mut tags = row
        .tags
        .iter()
        .map(notes::tag)
        .collect::<Decoded<Vec<_>>>()?;
    for tag in &mut tags {
        let key = tag.key.as_str().to_lowercase();
        let mut old = known.into_iter().flat_map(VSwitch::tags);
        if let Some(old) = old.find(|old| old.key.as_str().to_lowercase() == key) {
            tag.key = old.key.clone();
        }
    }
    tags.sort();
    Ok(tags)
}

/// Refuses a row if any setting that it specifies differs from the existing vSwitch.
fn compare(
    ledger: &Ledger,
    known: &VSwitch,
    requested: &v1::CreateVSwitchRequest,
    new: &CreateVSwitch,
    namespaces: &[Namespace],
) -> Decoded<()> {
    let other_cidr = |new: Option<Subnet>, old: Option<Subnet>| {
        new.is_some_and(|new| old.is_none_or(|old| old.cidr != new.cidr))
    };
    let other_gateway = |requested: &str, new: Option<Subnet>, old: Option<Subnet>| {
        let gateway = |subnet: Option<Subnet>| subnet?.gateway(known.kind);
        !requested.is_empty() && gateway(new) != gateway(old)
    };
    let is_auto_assigned = view::is_auto_assigned(ledger, known);
    let differences = [
        (
            "auto_assign",
            requested.auto_assign == Some(!is_auto_assigned),
        ),
        (
            "namespaces",
            !namespaces.is_empty() && namespaces != known.namespaces(),
        ),
        (
            "cidr",
            other_cidr(new.ipv4, known.ipv4) || other_cidr(new.ipv6, known.ipv6),
        ),
        ("zone", !requested.zone.is_empty() && new.zone != known.zone),
        (
            "gateway",
            other_gateway(&requested.ipv4_gateway, new.ipv4, known.ipv4),
        ),
        (
            "ipv6_gateway",
            other_gateway(&requested.ipv6_gateway, new.ipv6, known.ipv6),
        ),
        (
            "exclusions",
            !without(new.exclusions.clone(), &known.excluded).is_empty(),
        ),
        (
            "cooling",
            requested.cooling_ms != 0 && new.cooling_ms != known.cooling_ms,
        ),
        (
            "network",
            !requested.network_kind.is_empty() && new.kind != known.kind,
        ),
        ("cloud_id", new.cloud.is_some() && new.cloud != known.cloud),
        (
            "fencing",
            !requested.fencing.is_empty()
                && (new.lease != known.lease.is_on || new.overlay_fencing != known.overlay_fencing),
        ),
    ];
    let name = &known.name;
    let outside = outside_differences(requested, &new.outside, &known.outside);
    match differences
        .into_iter()
        .chain(outside)
        .find(|(_, differs)| *differs)
    {
        None => Ok(()),
        Some((field, _)) => Err(invalid(
            field,
            format_args!(
                "does not match the existing vSwitch {name}, and an import can change only its tags and description; correct the row to \
                 match `berthctl vswitch show {name}`, or change the vSwitch first"
            ),
        )),
    }
}

fn outside_differences(
    requested: &v1::CreateVSwitchRequest,
    new: &Outside,
    old: &Outside,
) -> [(&'static str, bool); 5] {
    let sets_announce = requested
        .outside
        .as_ref()
        .is_some_and(|requested| !requested.announce.is_empty());
    [
        (
            "masquerade",
            new.masquerade.is_some() && new.masquerade != old.masquerade,
        ),
        (
            "masquerade_exempt",
            !new.exempt.is_empty() && new.exempt != old.exempt,
        ),
        ("announce", sets_announce && new.announce != old.announce),
        (
            "interface",
            new.interface.is_some() && new.interface != old.interface,
        ),
        (
            "routers",
            !new.routers.is_empty() && new.routers != old.routers,
        ),
    ]
}
