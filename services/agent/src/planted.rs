//! A deliberate defect, which proves that the simulation finds such ones. No shipped program has it.

use std::cell::Cell;

thread_local! {
    /// This thread's agents name no pod to a restored cluster if their node has a container that is not Berth's.
    pub static SILENT_BESIDE_FOREIGN: Cell<bool> = const { Cell::new(false) };
}
