//! Changes of a vSwitch's tags, reservations and namespaces.

use crate::address::AddressRange;
use crate::id::{Description, Namespace, TagKey, VSwitchName};
use crate::row::{NetworkRanges, Reservation, Tag};
use crate::stored::stored;

stored! {
    /// See [`super::Command::NoteVSwitch`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteVSwitch {
        /// The vSwitch whose notes change.
        pub name: VSwitchName = 1,
        /// The change of its tags or reservations.
        pub note: Note = 2,
    }
}

stored! {
    /// One change of tags, reservations or namespaces.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Note {
        /// Adds a reservation, or replaces the one of exactly this range.
        Reserve(reservation: Reservation) = 1 hashed 1,
        /// The same for many, in one change of the row. Of two with one range the later one counts.
        ReserveAll(reservations: Vec<Reservation> = 1) = 250 hashed 250,
        /// Sets the description, or removes it.
        Describe(description: Option<Description> = 1) = 251 hashed 251,
        /// Records a network's ranges, in place of those that they [replace](NetworkRanges::replaces).
        Ranges(network: NetworkRanges) = 252 hashed 252,
        /// Ends the reservation of exactly this range.
        Unreserve(range: AddressRange) = 2 hashed 2,
        /// Ends the reservations that are due at this wall time.
        Lapse(wall_ms: u64) = 3 hashed 3,
        /// Changes some tags.
        Tags {
            /// Added or replaced.
            set: Vec<Tag> = 1,
            /// Removed if they are there.
            remove: Vec<TagKey> = 2,
        } = 4 hashed 4,
        /// Limits the vSwitch to these namespaces; none = lifts the limit.
        Namespaces(namespaces: Vec<Namespace> = 1) = 5 hashed 5,
        /// Sets whether pods that name no vSwitch get its addresses.
        AutoAssign(is_on: bool = 1) = 253 hashed 253,
    }
}

impl Note {
    /// Whether programs of cluster version 5 cannot read it.
    pub(super) fn needs_version_6(&self) -> bool {
        let is_plain = |key: &TagKey| key.as_bytes().iter().all(u8::is_ascii_graphic);
        match self {
            Self::Tags { set, remove } => {
                !set.iter().all(Tag::is_plain) || !remove.iter().all(is_plain)
            }
            note => matches!(note, Self::ReserveAll(_) | Self::Describe(_)),
        }
    }
}
