//! Optional settings of a vSwitch, such as its tags, its reserved ranges, and the namespaces that
//! may use it.

use super::VSwitch;
use crate::address::{AddressRange, Family, merge, without};
use crate::event::Writer;
use crate::id::{ClusterName, Description, Namespace, NetworkName, Reason, TagKey, TagValue};
use crate::outcome::Refusal;
use crate::stored::stored;

/// The tag that marks a vSwitch as created automatically from a CNI network definition. Such a
/// vSwitch grows when the definition's ranges grow. `berthctl import whereabouts` also sets this
/// tag.
pub const MANAGED_TAG: (&str, &str) = ("managed-by", "definition");

stored! {
    /// The optional settings of a vSwitch, such as its tags, reserved ranges and allowed
    /// namespaces.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Notes {
        /// The vSwitch's tags, sorted, with unique keys.
        pub tags: Vec<Tag> = 1,
        /// The reserved ranges, sorted. They overlap neither each other nor an exclusion, so
        /// deleting a reservation frees only its own addresses.
        pub reservations: Vec<Reservation> = 2,
        /// The namespaces that may get addresses from the vSwitch, sorted and without duplicates.
        /// If empty, all namespaces may.
        pub namespaces: Vec<Namespace> = 3 => late,
        /// The administrator's description of the vSwitch.
        pub description: Option<Description> = 250 => (hash_description),
        /// The CNI networks that are restricted to parts of the vSwitch, oldest first.
        pub networks: Vec<NetworkRanges> = 252 => (hash_networks),
        /// Whether this vSwitch serves pods that do not request a specific vSwitch. From cluster
        /// version 11 on, `None` counts as true.
        pub auto_assign: Option<bool> = 253 => (hash_auto_assign),
        /// The IP family that was added after the vSwitch was created, if any. Pods and claims from
        /// before that change have no address of this family. Needs cluster version 12.
        pub added_family: Option<Family> = 254 => (hash_added_family),
    }
}

/// Hashes the description, if set, with a marker byte that distinguishes it from the other optional
/// fields.
fn hash_description(notes: &Notes, to: &mut Writer<'_>) {
    if let Some(description) = &notes.description {
        to.no_text(250);
        to.put(description);
    }
}

fn hash_auto_assign(notes: &Notes, to: &mut Writer<'_>) {
    to.marked(253, &notes.auto_assign);
}

fn hash_added_family(notes: &Notes, to: &mut Writer<'_>) {
    to.marked(254, &notes.added_family);
}

fn hash_networks(notes: &Notes, to: &mut Writer<'_>) {
    if !notes.networks.is_empty() {
        to.no_text(252);
        to.put(&notes.networks);
    }
}

stored! {
    /// The address ranges that a CNI network's definition allows. They are stored for usage
    /// statistics and for claims. An ADD does not depend on them, because it carries its own
    /// ranges.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NetworkRanges {
        pub cluster: ClusterName = 1,
        pub network: NetworkName = 2,
        /// The allowed ranges of both IP families, sorted and disjoint. If empty, all addresses are
        /// allowed.
        pub ranges: Vec<AddressRange> = 3,
    }
}

impl NetworkRanges {
    /// Returns true if this entry is an edited version of `old`. That is the case if both are for
    /// the same network, and the new ranges are empty or overlap the old ones.
    ///
    /// The network's name alone is not enough. Different nodes or namespaces may have separate
    /// definitions with the same name and disjoint ranges.
    pub fn replaces(&self, old: &Self) -> bool {
        let overlaps =
            |own: &AddressRange| old.ranges.iter().any(|old_range| old_range.overlaps(own));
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
    /// A range of addresses that an administrator has set aside, so that no pod gets them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Reservation {
        /// The reserved range. It is also included in the vSwitch's `excluded` ranges.
        pub range: AddressRange = 1,
        /// The person or team that the addresses are reserved for.
        pub owner: Reason = 2,
        /// A free-text note on the purpose of the reservation.
        pub comment: Reason = 3,
        /// The time at which the reservation expires, in ms since 1970. If `None`, it never
        /// expires.
        pub until_wall_ms: Option<u64> = 4,
    }
}

impl Tag {
    /// Returns true if the key and value are printable ASCII without spaces. Only such tags are
    /// allowed on ENIs.
    pub fn is_plain(&self) -> bool {
        let mut bytes = self.key.as_bytes().iter().chain(self.value.as_bytes());
        bytes.all(u8::is_ascii_graphic)
    }
}

impl Reservation {
    /// Describes the reservation for users, as in "reserved for network-team (load balancers)".
    pub fn purpose(&self) -> String {
        match self.comment.as_str() {
            "" => format!("reserved for {}", self.owner),
            comment => format!("reserved for {} ({comment})", self.owner),
        }
    }

    /// Returns true if the reservation has expired by the time `wall_ms`.
    pub fn is_due(&self, wall_ms: u64) -> bool {
        self.until_wall_ms.is_some_and(|until| until <= wall_ms)
    }
}

impl VSwitch {
    /// Returns the vSwitch's tags, sorted by key.
    pub fn tags(&self) -> &[Tag] {
        self.notes.as_ref().map_or(&[], |notes| &notes.tags)
    }

    /// Returns true if the vSwitch was created automatically for a network definition, and so has
    /// the [`MANAGED_TAG`].
    pub fn is_managed(&self) -> bool {
        let mut tags = self.tags().iter();
        tags.any(|tag| (tag.key.as_str(), tag.value.as_str()) == MANAGED_TAG)
    }

    /// Returns the namespaces that may use the vSwitch. If the list is empty, all namespaces may.
    pub fn namespaces(&self) -> &[Namespace] {
        self.notes.as_ref().map_or(&[], |notes| &notes.namespaces)
    }

    /// Returns whether pods that do not request a specific vSwitch may use this one, or `None` if
    /// that was never set.
    pub fn auto_assign(&self) -> Option<bool> {
        self.notes.as_ref()?.auto_assign
    }

    /// Returns an error if this namespace is not allowed to get addresses from the vSwitch.
    pub fn check_namespace(&self, namespace: &Namespace) -> Result<(), Refusal> {
        let allowed = self.namespaces();
        if allowed.is_empty() || allowed.binary_search(namespace).is_ok() {
            Ok(())
        } else {
            Err(Refusal::NamespaceNotAllowed {
                vswitch: self.name.clone(),
                namespace: namespace.clone(),
            })
        }
    }

    /// Returns the CNI networks that are restricted to parts of the vSwitch.
    pub fn networks(&self) -> &[NetworkRanges] {
        self.notes.as_ref().map_or(&[], |notes| &notes.networks)
    }

    /// Returns the ranges from which to choose a claim's addresses. For an IP family that is
    /// missing in `requested`, these are the ranges of the vSwitch's CNI networks, because other
    /// addresses of the subnet may belong to hosts on the LAN. If the result has no range of a
    /// family, any address of that family may be chosen.
    pub fn ranges_for_claim(&self, requested: &[AddressRange]) -> Vec<AddressRange> {
        let is_requested = |family| requested.iter().any(|own| Family::of(own.first) == family);
        let defined = self.networks().iter().flat_map(|network| &network.ranges);
        let defined = defined.filter(|range| !is_requested(Family::of(range.first)));
        [requested, &merge(defined.copied().collect())].concat()
    }

    /// Returns the vSwitch's reserved ranges, sorted by address.
    pub fn reservations(&self) -> &[Reservation] {
        self.notes.as_ref().map_or(&[], |notes| &notes.reservations)
    }

    /// Returns the reservation that contains the address, if any.
    pub fn reservation_of(&self, address: std::net::IpAddr) -> Option<&Reservation> {
        let all = self.reservations();
        let after = all.partition_point(|reservation| reservation.range.first <= address);
        all[..after]
            .last()
            .filter(|reservation| reservation.range.contains(address))
    }

    /// Returns this vSwitch's reservations that are missing or different in `other`.
    pub fn reservations_missing_from<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a Reservation> {
        let is_missing = |own: &&Reservation| other.reservation_of(own.range.first) != Some(*own);
        self.reservations().iter().filter(is_missing)
    }

    /// Returns a copy of the vSwitch, with its reservations replaced by `reservations`. The list
    /// must be sorted.
    pub fn with_only_reservations(&self, reservations: Vec<Reservation>) -> Self {
        let mut excluded = self.exclusions();
        excluded.extend(reservations.iter().map(|reservation| reservation.range));
        let mut row = self.clone();
        row.excluded = merge(excluded);
        row.notes.get_or_insert_default().reservations = reservations;
        row.notes.take_if(|notes| *notes == Notes::default());
        row
    }

    /// Returns the vSwitch's description, or an empty string if it has none.
    pub fn description(&self) -> &str {
        let description = self
            .notes
            .as_ref()
            .and_then(|notes| notes.description.as_ref());
        description.map_or("", Description::as_str)
    }

    /// Returns the excluded ranges of the vSwitch, without those that belong to reservations.
    pub fn exclusions(&self) -> Vec<AddressRange> {
        let reserved: Vec<_> = self
            .reservations()
            .iter()
            .map(|reservation| reservation.range)
            .collect();
        without(self.excluded.clone(), &reserved)
    }
}
