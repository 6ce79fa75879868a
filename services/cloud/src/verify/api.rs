//! Helpers for the verification's API calls, which retry transient errors and read all pages of a
//! list.

use crate::call::{Call, DescribeNetworkInterfaces};
use crate::conductor::EniQuery;
use crate::eni::{Eni, EniKind};
use crate::error::{Cause, Error};
use crate::id::{EniId, VpcId};
use crate::provider::{Cloud, Order};
use crate::reply::Body;
use futures::future::BoxFuture;

/// The interval at which an operation in progress is polled.
pub(super) const POLL_MS: u64 = 500;
/// The pauses before the retries of a call that failed with a transient error.
const RETRY_PAUSES_MS: [u64; 4] = [500, 1_000, 2_000, 4_000];
/// The maximum number of pages that are read from one list, so that a cloud which always returns a
/// next page cannot cause an endless loop.
const PAGES: usize = 200;

/// A monotonic clock. Tests use a simulated one.
pub trait Timer {
    fn now_ms(&self) -> u64;
    fn sleep(&self, duration_ms: u64) -> BoxFuture<'static, ()>;
}

/// The cloud under test.
#[derive(Clone, Copy)]
pub struct Api<'a> {
    pub cloud: &'a dyn Cloud,
    pub timer: &'a dyn Timer,
}

// === impl Api ===

impl Api<'_> {
    /// Makes a call, and retries it after transient errors. A modifying call is not retried if it
    /// may have taken effect. Whether such a retry is safe is one of the things that the
    /// verification tests.
    pub(super) async fn call(self, call: Call) -> Result<Body, Error> {
        let may_repeat = |cause: Cause| {
            cause.is_transient() && (cause.is_certain() || call.action().is_read_only())
        };
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            match (
                self.cloud.call(Order::always(call.clone())).await,
                pauses.next(),
            ) {
                (Err(error), Some(pause_ms)) if may_repeat(error.cause) => {
                    self.timer.sleep(pause_ms).await
                }
                (answer, _) => return answer.map(|reply| reply.body),
            }
        }
    }

    pub(super) async fn list(
        self,
        mut filter: DescribeNetworkInterfaces,
    ) -> Result<Vec<Eni>, Error> {
        let mut enis = Vec::new();
        for _ in 0..PAGES {
            if let Body::Enis(page) = self
                .call(Call::DescribeNetworkInterfaces(filter.clone()))
                .await?
            {
                // The verification changes its instance, so it must know all of that one's ENIs.
                if let Some(eni) = page.partial.first().filter(|_| filter.instance.is_some()) {
                    let message = format!("{}; use another instance", eni.flaw);
                    return Err(Error::of(
                        "DescribeNetworkInterfaces",
                        Cause::Other,
                        message,
                    ));
                }
                enis.extend(page.items);
                filter.page = page.next;
            }
            if filter.page.is_none() {
                return Ok(enis);
            }
        }
        Err(Error::of(
            "DescribeNetworkInterfaces",
            Cause::NotTheCloud,
            "the list does not end",
        ))
    }

    pub(super) async fn find(self, id: &EniId) -> Result<Option<Eni>, Error> {
        let listed = self.list(EniQuery::Eni(id.clone()).filter()).await?;
        Ok(listed.into_iter().find(|eni| eni.id == *id))
    }

    /// Lists all ENIs of a VPC. Trunk members are also queried separately and appended, so they may
    /// appear twice.
    pub(super) async fn list_vpc(self, vpc: &VpcId) -> Result<Vec<Eni>, Error> {
        let filter = |kind| DescribeNetworkInterfaces {
            vpc: Some(vpc.clone()),
            kind,
            ..Default::default()
        };
        let mut enis = self.list(filter(None)).await?;
        match self.list(filter(Some(EniKind::Member))).await {
            // Ignore this error, because an account without trunk support may reject the type
            // `Member`.
            Err(error) if matches!(error.cause, Cause::Invalid | Cause::Other) => {}
            members => enis.extend(members?),
        }
        Ok(enis)
    }
}
