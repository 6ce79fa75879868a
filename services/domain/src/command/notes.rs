//! The command that changes a vSwitch's optional settings, such as tags, reservations and allowed
//! namespaces.

use crate::address::AddressRange;
use crate::id::{Description, Namespace, TagKey, VSwitchName};
use crate::row::{NetworkRanges, Reservation, Tag};
use crate::stored::stored;

stored! {
    /// Changes one of a vSwitch's optional settings, such as its tags or reservations.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteVSwitch {
        /// The vSwitch to change.
        pub name: VSwitchName = 1,
        /// The change to make.
        pub note: Note = 2,
    }
}

stored! {
    /// One change to a vSwitch's optional settings.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Note {
        /// Adds a reservation, or replaces the reservation with exactly the same range.
        Reserve(reservation: Reservation) = 1 hashed 1,
        /// Adds or replaces many reservations in one change. If two have the same range, the later
        /// one wins.
        ReserveAll(reservations: Vec<Reservation> = 1) = 250 hashed 250,
        /// Sets the description, or removes it.
        Describe(description: Option<Description> = 1) = 251 hashed 251,
        /// Records the address ranges that a CNI network may use. Older entries for the same
        /// network are dropped if the new entry [replaces](NetworkRanges::replaces) them.
        Ranges(network: NetworkRanges) = 252 hashed 252,
        /// Deletes the reservation with exactly this range.
        Unreserve(range: AddressRange) = 2 hashed 2,
        /// Deletes the reservations that have expired by this wall-clock time.
        Lapse(wall_ms: u64) = 3 hashed 3,
        /// Adds, replaces or removes tags.
        Tags {
            /// The tags to add or replace.
            set: Vec<Tag> = 1,
            /// The keys of the tags to remove. Missing keys are ignored.
            remove: Vec<TagKey> = 2,
        } = 4 hashed 4,
        /// Restricts the vSwitch to these namespaces. An empty list removes the restriction.
        Namespaces(namespaces: Vec<Namespace> = 1) = 5 hashed 5,
        /// Sets whether pods that do not request a specific vSwitch get addresses from this one.
        AutoAssign(is_on: bool = 1) = 253 hashed 253,
    }
}
