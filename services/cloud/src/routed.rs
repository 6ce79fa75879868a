//! The stand-in for a cloud on a plain routed network. There, a vSwitch is just a subnet, and
//! assigning an address needs no API call.

use crate::error::{Cause, Error};
use crate::provider::{Cloud, Order};
use crate::reply::Reply;
use futures::FutureExt;
use futures::future::BoxFuture;

/// A [`Cloud`] that provides no ENIs, and fails every call as not sent.
///
/// It fails instead of returning empty lists, because Berth would take an empty list to mean that
/// resources were deleted. An earlier server may have started a job in a real cloud. With this
/// implementation, such a job just waits until the cloud is configured again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Routed;

// === impl Routed ===

impl Cloud for Routed {
    fn call(&self, order: Order) -> BoxFuture<'static, Result<Reply, Error>> {
        let error = Error::of(
            order.call.action().name(),
            Cause::NotSent,
            "this server has no cloud configured; set the Helm values server.config.cloud and server.config.region, or start berthd with \
             --cloud and --region",
        );
        futures::future::ready(Err(error)).boxed()
    }

    fn makes_enis(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Call, DescribeNetworkInterfaces};

    /// Promise: without a cloud nothing is said of what there is, so that nobody takes an ENI for gone.
    #[test]
    fn nothing_is_known() {
        let look = Call::DescribeNetworkInterfaces(DescribeNetworkInterfaces::default());
        let answer = Routed.call(Order::always(look)).now_or_never();
        let error = answer.expect("at once").expect_err("no list");
        assert_eq!(error.cause, Cause::NotSent);
        assert!(!Routed.makes_enis());
    }
}
