//! Defines the targets of a load: one kind of request to Berth or etcd. Requests are numbered so
//! that each one is distinct.

mod berth;
mod etcd;

pub(crate) use berth::{BerthAdd, container_id, request, uid};
pub(crate) use etcd::EtcdCreate;

use std::future::Future;

/// One kind of request that a load sends repeatedly.
pub(crate) trait Target: Clone + 'static {
    /// Sends the request with this number. An error is a short description of the cause. Use only a
    /// few distinct strings, because the report groups errors by their text.
    fn perform(&self, number: u64) -> impl Future<Output = Result<(), String>>;
}
