//! The pod annotations that Berth knows, and the spellings that it accepts.

pub mod addresses;
pub mod peers;

use berth_conventions::annotations::{NETWORKS, OWN};
use berth_domain::id::{AttachmentKey, ClaimIdentity, ClaimName};
use std::collections::BTreeMap;

/// The pod's address, or a list that a StatefulSet's pods take by ordinal. Like `claim`, `static-address` and `vswitch`, the key may end in an
/// interface or network: `.net1`.
pub const ADDRESS_ANNOTATION: &str = "berth.io/address";
/// Makes a claim at the pod's first ADD: "keep" (or "never"), "delete", "scale-down" or "ttl=10m".
pub const STATIC_ANNOTATION: &str = "berth.io/static-address";
/// The name of the vSwitch from which the pod gets its address.
pub const VSWITCH_ANNOTATION: &str = "berth.io/vswitch";
/// The key of a claim in the pod's namespace, whose address the pod gets: "vip" for the claim key=vip.
pub const CLAIM_ANNOTATION: &str = "berth.io/claim";
/// Says what the pod gets in another zone than its claim's address: "wait" (it has to be scheduled back) or "new-address".
pub const OTHER_ZONE_ANNOTATION: &str = "berth.io/other-zone";
/// Lists the interfaces that Berth gives the pod, as Multus writes them, each with a vSwitch if it needs a certain one:
/// "storage@net1, backup@net2=vsw-backup". The one that is asked for first may be left out. A network is named by its definition in Kubernetes,
/// and a plugin hears the name in its configuration: so what counts is the interface.
pub const INTERFACES_ANNOTATION: &str = "berth.io/interfaces";
/// "false" keeps DataPath V2 from translating Services at the pod's sockets; "true" overrides the operator's detection.
pub const SOCKET_SERVICES_ANNOTATION: &str = "berth.io/socket-services";

/// These may end in the interface or network that they are for: "berth.io/address.net1".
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

/// An annotation that applies to an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said {
    /// As the pod has it.
    pub name: String,
    /// In the form of Berth's own annotation.
    pub value: String,
    /// It names this very interface or network. Otherwise it is for the pod.
    pub is_exact: bool,
}

/// The names by which an annotation can mean one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link<'a> {
    pub interface: &'a str,
    /// Empty if the caller does not know it.
    pub network: &'a str,
}

impl<'a> Link<'a> {
    pub const ETH0: Self = Self {
        interface: "eth0",
        network: "",
    };

    pub fn of(key: &'a AttachmentKey) -> Self {
        Self {
            interface: key.interface.as_str(),
            network: key.network.as_str(),
        }
    }

    fn is_of_cluster_network(self) -> bool {
        self.interface == Self::ETH0.interface
    }
}

/// The annotation `known` for an interface: by its name, else by its network's, else the pod's.
pub fn of_interface(all: &BTreeMap<String, String>, known: &str, link: Link<'_>) -> Option<Said> {
    let get = |name: String, is_exact| {
        let value = all.get(&name)?.clone();
        Some(Said {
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

/// The vSwitch in the interface's own entry of the pod's list.
fn listed_vswitch(all: &BTreeMap<String, String>, link: Link<'_>) -> Option<Said> {
    all.get(INTERFACES_ANNOTATION)?
        .split(',')
        .find_map(|entry| {
            let (interface, vswitch) = entry.split_once('@')?.1.split_once('=')?;
            (interface.trim() == link.interface).then(|| Said {
                name: INTERFACES_ANNOTATION.to_owned(),
                value: vswitch.trim().to_owned(),
                is_exact: true,
            })
        })
}

/// The interfaces and networks that annotations single out.
pub fn named_links(all: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    all.keys()
        .filter_map(|name| suffix(name).or_else(|| peers::network(name)))
}

/// The interface or network that an annotation's name ends in.
pub fn suffix(name: &str) -> Option<&str> {
    let mut known = PER_INTERFACE.iter();
    known.find_map(|known| name.strip_prefix(known)?.strip_prefix('.'))
}

/// How many secondary networks the pod asks Multus for.
pub fn secondary_networks(all: &BTreeMap<String, String>) -> usize {
    let text = all.get(NETWORKS).map_or("", String::as_str);
    match serde_json::from_str::<Vec<serde_json::Value>>(text) {
        Ok(list) => list.len(),
        Err(_) => text.split(',').filter(|one| !one.trim().is_empty()).count(),
    }
}

/// The names of the definitions in Multus' annotation, in its order.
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
            .filter_map(|one| name(one["name"].as_str()?))
            .collect(),
        Err(_) => text.split(',').filter_map(name).collect(),
    }
}

/// Normalises the letter case and separators of known annotations, and the spaces in their values.
pub fn read(said: impl IntoIterator<Item = (String, String)>) -> BTreeMap<String, String> {
    let (exact, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        { said.into_iter() }.partition(|(name, _)| KNOWN.contains(&name.as_str()));
    let mut read = exact;
    for (name, value) in others {
        let known = KNOWN.iter().find(|known| plain(known) == plain(&name));
        let name = known.map_or(name, |known| (*known).to_owned());
        read.entry(name).or_insert(value);
    }
    let networks = read.get(NETWORKS).cloned().unwrap_or_default();
    for (name, value) in read.iter_mut().filter(|(name, _)| name.starts_with(OWN)) {
        *value = match name.as_str() {
            OTHER_ZONE_ANNOTATION => {
                let mut words = ["wait", "new-address"].into_iter();
                let word = words.find(|word| plain(word) == plain(value));
                word.unwrap_or(value.trim()).to_owned()
            }
            INTERFACES_ANNOTATION => with_usual_interfaces(value.trim(), &networks),
            _ => value.trim().to_owned(),
        };
    }
    read
}

/// "NET1" is net1, unless the pod asks Multus for that very spelling: to the kernel they are two names.
fn with_usual_interfaces(list: &str, networks: &str) -> String {
    let part = |part: &str| {
        let interface = part.split([',', '=']).next().unwrap_or_default().trim();
        let lower = interface.to_ascii_lowercase();
        let is_usual = ["net", "eth"].contains(&lower.trim_end_matches(char::is_numeric));
        match is_usual && !networks.contains(interface) {
            true => part.replacen(interface, &lower, 1),
            false => part.to_owned(),
        }
    };
    list.split('@').map(part).collect::<Vec<_>>().join("@")
}

/// The name that a value means: itself if it exists, else the only one that differs in letter case, else itself.
pub fn meant<'a>(value: &'a str, names: impl Iterator<Item = &'a str>) -> &'a str {
    let mut alike = names.filter(|name| name.eq_ignore_ascii_case(value));
    match (alike.next(), alike.next()) {
        (Some(only), None) => only,
        _ => value,
    }
}

/// The value of [`CLAIM_ANNOTATION`] that names this claim, if any does.
pub fn claim_key(name: &ClaimName) -> Option<&str> {
    match &name.identity {
        ClaimIdentity::Key(key) => Some(key.as_str()),
        _ => None,
    }
}

/// Whether it is one of Berth's annotations of pods.
pub fn is_known(name: &str) -> bool {
    KNOWN.contains(&name) || suffix(name).is_some()
}

/// One warning for each unknown annotation with Berth's prefix.
pub fn unknown(said: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let own = said.keys().filter(|name| name.starts_with(OWN));
    let unknown = own.filter(|name| !is_known(name));
    unknown.map(|name| {
        format!(
            "has the unknown annotation {name}, which is ignored; Berth's annotations are {}",
            KNOWN.join(", ")
        )
    })
}

/// What [`SOCKET_SERVICES_ANNOTATION`] says, if it is there. The error is a sentence, as what a pod does.
pub fn socket_services(said: &BTreeMap<String, String>) -> Result<Option<bool>, String> {
    let Some(value) = said.get(SOCKET_SERVICES_ANNOTATION) else {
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

/// In lower case, without spaces and separators.
pub fn plain(name: &str) -> String {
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
        let said = read([("berth.io/Static_Address", "never"), ("other.io/x", "y")].map(own));
        assert_eq!(said[STATIC_ANNOTATION], "never");
        assert_eq!(unknown(&said).count(), 0);
        let twice = [
            (STATIC_ANNOTATION, "delete"),
            ("berth.io/staticAddress", "never"),
        ];
        assert_eq!(read(twice.map(own))[STATIC_ANNOTATION], "delete");
        let strange = read([("berth.io/static-ip", "never")].map(own));
        let named: Vec<String> = unknown(&strange).collect();
        assert!(
            named.len() == 1 && named[0].contains("berth.io/static-ip"),
            "{named:?}"
        );
    }
}
