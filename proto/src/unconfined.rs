//! The field `unconfined`, which says why a filter inside a pod's network namespace would not bind
//! the pod. The text is for people, except for one marker that the API defines.

/// Marks a pod whose packets are not routed by the kernel of its network namespace. Build every
/// such text with this constant. It is part of the API, so it cannot be reworded.
pub const VIRTUAL_MACHINE: &str = "virtual machine";

/// Returns true if the text has the marker [`VIRTUAL_MACHINE`].
pub fn is_virtual_machine(unconfined: &str) -> bool {
    unconfined.contains(VIRTUAL_MACHINE)
}
