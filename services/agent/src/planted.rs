//! A deliberate bug that can be switched on to prove that the simulation detects such bugs. It is
//! not compiled into any released binary.

use std::cell::Cell;

thread_local! {
    /// If set, agents on this thread report no pods to a restored cluster when their node also has
    /// a container that Berth does not manage.
    pub static SILENT_BESIDE_FOREIGN: Cell<bool> = const { Cell::new(false) };
}
