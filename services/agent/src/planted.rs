//! A deliberate bug that can be switched on to prove that the simulation detects such bugs. It is
//! not compiled into any released binary.

use std::cell::Cell;

thread_local! {
    /// Switches the bug on for the agents on this thread. With the bug, an agent reports none of
    /// its pods to a restored cluster if its node also runs a container that Berth does not manage.
    pub static SILENT_BESIDE_FOREIGN: Cell<bool> = const { Cell::new(false) };
}
