//! Defines the target of a load, which is one kind of request. Requests are numbered so that each
//! one is distinct.

mod berth;

pub use berth::{BerthAdd, container_id, request, uid};

use std::future::Future;

/// One kind of request that a load sends repeatedly.
pub trait Target: Clone + 'static {
    /// Sends the request with this number. An error is a short description of the cause. Use only a
    /// few distinct strings, because the report groups errors by their text.
    fn perform(&self, number: u64) -> impl Future<Output = Result<(), String>>;
}
