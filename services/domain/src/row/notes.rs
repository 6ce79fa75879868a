//! What administrators note on a vSwitch: tags, reservations, and the namespaces that may use it.

use super::VSwitch;
use crate::address::{AddressRange, without};
use crate::event::Writer;
use crate::id::{ClusterName, Description, Namespace, NetworkName, Reason, TagKey, TagValue};
use crate::outcome::Refusal;
use crate::stored::stored;

/// Marks a vSwitch that was made for a definition, and grows with it. `berthctl import whereabouts` sets it too.
pub const MANAGED_TAG: (&str, &str) = ("managed-by", "definition");

stored! {
    /// A vSwitch's tags, reservations and namespaces.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Notes {
        /// Sorted; each key once.
        pub tags: Vec<Tag> = 1,
        /// Sorted. They overlap neither each other nor an exclusion, so the end of one frees nothing else.
        pub reservations: Vec<Reservation> = 2,
        /// Only these get its addresses; empty = all do. Sorted, each once.
        pub namespaces: Vec<Namespace> = 3 => late,
        /// What the vSwitch is for.
        pub description: Option<Description> = 250 => (hash_description),
        /// The networks that may use only parts of it, oldest first.
        pub networks: Vec<NetworkRanges> = 252 => (hash_networks),
        /// Whether pods that name no vSwitch get its addresses. None = they do, from cluster version 11 on.
        pub auto_assign: Option<bool> = 253 => (hash_auto_assign),
    }
}

/// With a mark of its own, so that it cannot be taken for another late field.
fn hash_description(notes: &Notes, to: &mut Writer<'_>) {
    if let Some(description) = &notes.description {
        to.no_text(250);
        to.put(description);
    }
}

fn hash_auto_assign(notes: &Notes, to: &mut Writer<'_>) {
    to.marked(253, &notes.auto_assign);
}

fn hash_networks(notes: &Notes, to: &mut Writer<'_>) {
    if !notes.networks.is_empty() {
        to.no_text(252);
        to.put(&notes.networks);
    }
}

stored! {
    /// The addresses that a network's definition allows. They are stored for usage figures and claims; each ADD brings its own limits.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NetworkRanges {
        pub cluster: ClusterName = 1,
        pub network: NetworkName = 2,
        /// Of both families; sorted and disjoint. Empty = all addresses.
        pub ranges: Vec<AddressRange> = 3,
    }
}

impl NetworkRanges {
    /// Whether this is an edit of `old`. Disjoint ranges of one name may belong to different nodes or namespaces.
    pub fn replaces(&self, old: &Self) -> bool {
        let overlaps = |own: &AddressRange| old.ranges.iter().any(|its| its.overlaps(own));
        (&self.cluster, &self.network) == (&old.cluster, &old.network)
            && (self.ranges.is_empty() || self.ranges.iter().any(overlaps))
    }
}

stored! {
    /// A tag of a vSwitch or an ENI.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct Tag {
        /// The tag's name, such as `team`.
        pub key: TagKey = 1,
        pub value: TagValue = 2,
    }
}

stored! {
    /// Addresses that are kept from pods for somebody.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Reservation {
        /// A part of the vSwitch's `excluded`.
        pub range: AddressRange = 1,
        /// The person or team that the addresses are kept for.
        pub owner: Reason = 2,
        /// What they are kept for, in that owner's words.
        pub comment: Reason = 3,
        /// When it ends, ms since 1970; none = never.
        pub until_wall_ms: Option<u64> = 4,
    }
}

impl Tag {
    /// Whether key and value are printable ASCII without spaces. ENIs take no others, nor do clusters below version 6.
    pub fn is_plain(&self) -> bool {
        let mut bytes = self.key.as_bytes().iter().chain(self.value.as_bytes());
        bytes.all(u8::is_ascii_graphic)
    }
}

impl Reservation {
    /// "reserved for network-team (load balancers)"
    pub fn purpose(&self) -> String {
        match self.comment.as_str() {
            "" => format!("reserved for {}", self.owner),
            comment => format!("reserved for {} ({comment})", self.owner),
        }
    }

    /// Whether its end has come by then.
    pub fn is_due(&self, wall_ms: u64) -> bool {
        self.until_wall_ms.is_some_and(|until| until <= wall_ms)
    }
}

impl VSwitch {
    /// Its tags, by key.
    pub fn tags(&self) -> &[Tag] {
        self.notes.as_ref().map_or(&[], |notes| &notes.tags)
    }

    /// See [`MANAGED_TAG`].
    pub fn is_managed(&self) -> bool {
        let mut tags = self.tags().iter();
        tags.any(|tag| (tag.key.as_str(), tag.value.as_str()) == MANAGED_TAG)
    }

    /// The namespaces that it is limited to; empty = it is not limited.
    pub fn namespaces(&self) -> &[Namespace] {
        self.notes.as_ref().map_or(&[], |notes| &notes.namespaces)
    }

    /// See [`Notes::auto_assign`].
    pub fn auto_assign(&self) -> Option<bool> {
        self.notes.as_ref()?.auto_assign
    }

    /// Whether this namespace may get its addresses; else the refusal.
    pub fn check_namespace(&self, namespace: &Namespace) -> Result<(), Refusal> {
        let allowed = self.namespaces();
        match allowed.is_empty() || allowed.binary_search(namespace).is_ok() {
            true => Ok(()),
            false => Err(Refusal::NamespaceNotAllowed {
                vswitch: self.name.clone(),
                namespace: namespace.clone(),
            }),
        }
    }

    /// The networks that may use only parts of it.
    pub fn networks(&self) -> &[NetworkRanges] {
        self.notes.as_ref().map_or(&[], |notes| &notes.networks)
    }

    /// Its reservations, by address.
    pub fn reservations(&self) -> &[Reservation] {
        self.notes.as_ref().map_or(&[], |notes| &notes.reservations)
    }

    /// The reservation that an address lies in.
    pub fn reservation_of(&self, address: std::net::IpAddr) -> Option<&Reservation> {
        let all = self.reservations();
        let after = all.partition_point(|one| one.range.first <= address);
        all[..after]
            .last()
            .filter(|one| one.range.contains(address))
    }

    /// What it is for; empty = nobody has said.
    pub fn description(&self) -> &str {
        let description = self
            .notes
            .as_ref()
            .and_then(|notes| notes.description.as_ref());
        description.map_or("", Description::as_str)
    }

    /// What it excludes apart from its reservations.
    pub fn exclusions(&self) -> Vec<AddressRange> {
        let reserved: Vec<_> = self.reservations().iter().map(|one| one.range).collect();
        without(self.excluded.clone(), &reserved)
    }
}
