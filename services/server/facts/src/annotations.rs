//! Defines the pod annotations that Berth reads, and normalizes the alternative spellings that it
//! accepts.

pub mod addresses;
pub mod peers;

use berth_conventions::annotations::{NETWORKS, OWN};
use berth_domain::id::{AttachmentKey, ClaimIdentity, ClaimName};
use std::collections::BTreeMap;

/// The address that the pod should get. For a StatefulSet, the value may be a list, from which each
/// pod takes the entry at its ordinal.
///
/// A suffix such as `.net1` limits the annotation to one interface or network. The same suffix
/// works for `claim`, `static-address` and `vswitch`.
pub const ADDRESS_ANNOTATION: &str = "berth.io/address";
/// Gives the pod a static address. Berth creates a claim (a reservation of that address) at the
/// pod's first ADD. The value says when the claim ends: "keep" (or "never"), "delete", "scale-down"
/// or "ttl=10m".
pub const STATIC_ANNOTATION: &str = "berth.io/static-address";
/// The name of the vSwitch from which the pod gets its address.
pub const VSWITCH_ANNOTATION: &str = "berth.io/vswitch";
/// Gives the pod the static address of a claim in its namespace. The value is the claim's key. For
/// example, "vip" selects the claim `key=vip`.
pub const CLAIM_ANNOTATION: &str = "berth.io/claim";
/// Chooses what happens if the pod's static address belongs to one zone, and the pod is scheduled
/// to another. With "wait", the pod gets no address until it is scheduled back. With "new-address",
/// it gets an address in the new zone.
pub const OTHER_ZONE_ANNOTATION: &str = "berth.io/other-zone";
/// Lists the pod's interfaces that get their addresses from Berth, in Multus' notation. An entry
/// may name a vSwitch: "storage@net1, backup@net2=vsw-backup". The interface that is requested
/// first may be left out.
///
/// Berth matches entries by the interface name only, and ignores the network name. A CNI plugin
/// only knows the network name from its configuration. That name may differ from the name of the
/// NetworkAttachmentDefinition, which the entry uses.
pub const INTERFACES_ANNOTATION: &str = "berth.io/interfaces";
/// Controls whether the eBPF data path (DataPath V2) translates Service addresses directly at the
/// pod's sockets. "false" turns that off. "true" turns it on, even if the operator has detected a
/// reason not to.
pub const SOCKET_SERVICES_ANNOTATION: &str = "berth.io/socket-services";

/// The annotations that can be limited to one interface or network by a suffix, as in
/// "berth.io/address.net1".
const PER_INTERFACE: [&str; 4] = [
    ADDRESS_ANNOTATION,
    STATIC_ANNOTATION,
    VSWITCH_ANNOTATION,
    CLAIM_ANNOTATION,
];

const KNOWN: [&str; 7] = [
    ADDRESS_ANNOTATION,
    STATIC_ANNOTATION,
    VSWITCH_ANNOTATION,
    CLAIM_ANNOTATION,
    OTHER_ZONE_ANNOTATION,
    INTERFACES_ANNOTATION,
    SOCKET_SERVICES_ANNOTATION,
];

/// A pod annotation that was found to apply to one of the pod's interfaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAnnotation {
    /// The annotation's name, as it is written on the pod.
    pub name: String,
    /// The annotation's value. If the annotation belongs to another IP address manager, the value
    /// is converted to Berth's format.
    pub value: String,
    /// True if the annotation is specific to this interface or its network, and false if it applies
    /// to the whole pod.
    pub is_exact: bool,
}

/// The two names by which an annotation can refer to a pod's interface: the interface name and the
/// network name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link<'a> {
    pub interface: &'a str,
    /// The name of the interface's network. Empty if the caller does not know it.
    pub network: &'a str,
}

impl<'a> Link<'a> {
    pub const ETH0: Self = Self {
        interface: "eth0",
        network: "",
    };

    pub fn from_attachment(key: &'a AttachmentKey) -> Self {
        Self {
            interface: key.interface.as_str(),
            network: key.network.as_str(),
        }
    }

    fn is_primary(self) -> bool {
        self.interface == Self::ETH0.interface
    }
}

/// Looks up the annotation `known` for one of a pod's interfaces. These are tried in order:
/// 1. the key with the interface's name as a suffix
/// 2. the key with the network's name as a suffix
/// 3. for the vSwitch annotation only, an entry in `berth.io/interfaces`
/// 4. the key without a suffix
pub fn find_for_interface(
    all: &BTreeMap<String, String>,
    known: &str,
    link: Link<'_>,
) -> Option<InterfaceAnnotation> {
    let get = |name: String, is_exact| {
        let value = all.get(&name)?.clone();
        Some(InterfaceAnnotation {
            name,
            value,
            is_exact,
        })
    };
    let listed = || (known == VSWITCH_ANNOTATION).then(|| listed_vswitch(all, link))?;
    get(format!("{known}.{}", link.interface), true)
        .or_else(|| get(format!("{known}.{}", link.network), true))
        .or_else(listed)
        .or_else(|| get(known.to_owned(), false))
}

/// Returns the vSwitch that the pod's `berth.io/interfaces` annotation specifies for this
/// interface, if any.
fn listed_vswitch(all: &BTreeMap<String, String>, link: Link<'_>) -> Option<InterfaceAnnotation> {
    all.get(INTERFACES_ANNOTATION)?
        .split(',')
        .find_map(|entry| {
            let (interface, vswitch) = entry.split_once('@')?.1.split_once('=')?;
            (interface.trim() == link.interface).then(|| InterfaceAnnotation {
                name: INTERFACES_ANNOTATION.to_owned(),
                value: vswitch.trim().to_owned(),
                is_exact: true,
            })
        })
}

/// Returns the names of the interfaces and networks that the keys of a pod's annotations refer to.
pub fn named_links(all: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    all.keys()
        .filter_map(|name| suffix(name).or_else(|| peers::network(name)))
}

/// Returns the interface or network suffix of an annotation name, such as "net1" for
/// "berth.io/address.net1".
pub fn suffix(name: &str) -> Option<&str> {
    let mut known = PER_INTERFACE.iter();
    known.find_map(|known| name.strip_prefix(known)?.strip_prefix('.'))
}

/// Returns the number of secondary networks that the pod requests from Multus.
pub fn secondary_networks(all: &BTreeMap<String, String>) -> usize {
    let text = all.get(NETWORKS).map_or("", String::as_str);
    match serde_json::from_str::<Vec<serde_json::Value>>(text) {
        Ok(list) => list.len(),
        Err(_) => text
            .split(',')
            .filter(|entry| !entry.trim().is_empty())
            .count(),
    }
}

/// Returns the names of the NetworkAttachmentDefinitions in the pod's Multus annotation, in the
/// order listed.
pub fn network_names(all: &BTreeMap<String, String>) -> Vec<String> {
    let text = all.get(NETWORKS).map_or("", String::as_str);
    let name = |entry: &str| {
        Some(
            entry
                .split('@')
                .next()?
                .rsplit('/')
                .next()?
                .trim()
                .to_owned(),
        )
    };
    match serde_json::from_str::<Vec<serde_json::Value>>(text) {
        Ok(list) => list
            .iter()
            .filter_map(|network| name(network["name"].as_str()?))
            .collect(),
        Err(_) => text.split(',').filter_map(name).collect(),
    }
}

/// Normalizes a pod's annotations. Corrects the letter case and separators in the names of Berth's
/// annotations, and trims their values.
pub fn normalize(raw: impl IntoIterator<Item = (String, String)>) -> BTreeMap<String, String> {
    let (exact, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        { raw.into_iter() }.partition(|(name, _)| KNOWN.contains(&name.as_str()));
    let mut read = exact;
    for (name, value) in others {
        let known = KNOWN
            .iter()
            .find(|known| canonical_spelling(known) == canonical_spelling(&name));
        let name = known.map_or(name, |known| (*known).to_owned());
        read.entry(name).or_insert(value);
    }
    let networks = read.get(NETWORKS).cloned().unwrap_or_default();
    for (name, value) in read.iter_mut().filter(|(name, _)| name.starts_with(OWN)) {
        *value = match name.as_str() {
            OTHER_ZONE_ANNOTATION => {
                let mut words = ["wait", "new-address"].into_iter();
                let word = words.find(|word| canonical_spelling(word) == canonical_spelling(value));
                word.unwrap_or(value.trim()).to_owned()
            }
            INTERFACES_ANNOTATION => normalize_interface_names(value.trim(), &networks),
            _ => value.trim().to_owned(),
        };
    }
    read
}

/// Converts interface names such as "NET1" or "ETH0" in `list` to lowercase.
///
/// `networks` is the pod's Multus annotation. If it uses exactly the same spelling, the name is
/// left unchanged. The interface then really has that name, and the kernel's interface names are
/// case-sensitive.
fn normalize_interface_names(list: &str, networks: &str) -> String {
    let part = |part: &str| {
        let interface = part.split([',', '=']).next().unwrap_or_default().trim();
        let lower = interface.to_ascii_lowercase();
        let is_usual = ["net", "eth"].contains(&lower.trim_end_matches(char::is_numeric));
        if is_usual && !networks.contains(interface) {
            part.replacen(interface, &lower, 1)
        } else {
            part.to_owned()
        }
    };
    list.split('@').map(part).collect::<Vec<_>>().join("@")
}

/// Looks for `value` in `names`, ignoring letter case. If exactly one name matches, returns that
/// name. Otherwise returns `value` unchanged.
pub fn resolve_name<'a>(value: &'a str, names: impl Iterator<Item = &'a str>) -> &'a str {
    let mut alike = names.filter(|name| name.eq_ignore_ascii_case(value));
    match (alike.next(), alike.next()) {
        (Some(only), None) => only,
        _ => value,
    }
}

/// Returns the value of [`CLAIM_ANNOTATION`] that refers to this claim. Returns `None` if the claim
/// is not identified by a key.
pub fn claim_key(name: &ClaimName) -> Option<&str> {
    match &name.identity {
        ClaimIdentity::Key(key) => Some(key.as_str()),
        _ => None,
    }
}

/// Returns true if `name` is one of Berth's pod annotations, with or without an interface suffix.
pub fn is_known(name: &str) -> bool {
    KNOWN.contains(&name) || suffix(name).is_some()
}

/// Returns a warning for each annotation that starts with `berth.io/` but is not recognized.
pub fn unknown_annotation_warnings(
    annotations: &BTreeMap<String, String>,
) -> impl Iterator<Item = String> {
    let own = annotations.keys().filter(|name| name.starts_with(OWN));
    let unknown = own.filter(|name| !is_known(name));
    unknown.map(|name| {
        format!(
            "has the unknown annotation {name}, which is ignored; Berth's annotations are {}",
            KNOWN.join(", ")
        )
    })
}

/// Parses the pod's [`SOCKET_SERVICES_ANNOTATION`] as a boolean. Returns `Ok(None)` if it is
/// absent. The error message is worded to follow the pod's name ("has the annotation …").
pub fn socket_services(annotations: &BTreeMap<String, String>) -> Result<Option<bool>, String> {
    let Some(value) = annotations.get(SOCKET_SERVICES_ANNOTATION) else {
        return Ok(None);
    };
    match value.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" | "enabled" | "enable" => Ok(Some(true)),
        "false" | "no" | "off" | "0" | "disabled" | "disable" => Ok(Some(false)),
        _ => Err(format!(
            "has the annotation {SOCKET_SERVICES_ANNOTATION}: {value:?}, which is ignored; the value must be \"true\" or \"false\""
        )),
    }
}

/// Converts `name` to lowercase and removes whitespace and separators, so that different spellings
/// compare equal.
pub fn canonical_spelling(name: &str) -> String {
    let letters = name
        .chars()
        .filter(|c| !matches!(c, '-' | '_' | '.') && !c.is_whitespace());
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: other case and separators make no difference, the exact name counts before them, and what is no annotation of Berth's is named.
    #[test]
    fn names_are_read_as_people_type_them() {
        let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let said = normalize([("berth.io/Static_Address", "never"), ("other.io/x", "y")].map(own));
        assert_eq!(said[STATIC_ANNOTATION], "never");
        assert_eq!(unknown_annotation_warnings(&said).count(), 0);
        let twice = [
            (STATIC_ANNOTATION, "delete"),
            ("berth.io/staticAddress", "never"),
        ];
        assert_eq!(normalize(twice.map(own))[STATIC_ANNOTATION], "delete");
        let strange = normalize([("berth.io/static-ip", "never")].map(own));
        let named: Vec<String> = unknown_annotation_warnings(&strange).collect();
        assert!(
            named.len() == 1 && named[0].contains("berth.io/static-ip"),
            "{named:?}"
        );
    }
}
