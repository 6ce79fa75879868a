//! Fetches individual vSwitches and instances from the cloud. Identical lookups share one cloud
//! call.
//!
//! Results are cached briefly. If a result arrives after the caller has timed out, the caller's
//! next attempt can use it.

use super::CloudQueries;
use berth_actors::{Reply, Unanswered};
use berth_cloud::call::{DescribeNetworkInterfaces, DescribeVSwitches};
use berth_cloud::eni::EniKind;
use berth_cloud::error::Cause;
use berth_cloud::id::{CloudVSwitchId, InstanceId};
use berth_cloud::reply::Body;
use berth_cloud::vswitch::{CloudVSwitch, Instance};
use berth_cloud::{Call, Error};
use berthd_allocator::cloud::SendCall;
use berthd_allocator::periods::PERIODS;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The reason why a cloud lookup returned no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoAnswer {
    #[error("this server has no cloud configured; start berthd with --cloud alibaba")]
    NoCloud,
    #[error("the cloud API has not answered; see `berthctl cloud status`")]
    Silent,
    #[error("{0}")]
    Failed(Error),
}

/// How long a caller waits for a cloud lookup, and the maximum age of a cached result that it
/// accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LookupLimits {
    wait: Duration,
    max_age: Duration,
}

/// Receives the result of one cloud call, with its arrival time. Holds `None` while the call is in
/// flight.
type Slot = watch::Receiver<Option<(Instant, Result<Body, NoAnswer>)>>;

/// The cloud lookups that are in flight, and the cached results of recent ones.
#[derive(Default)]
pub(crate) struct Lookups(Mutex<Vec<(Call, Slot)>>);

// === impl Patience ===

impl LookupLimits {
    /// Limits for an optional check, where the command continues if the cloud does not reply in
    /// time.
    pub const CHECK: Self = Self::seconds(2, 0);
    /// Limits for a command that fails if the cloud does not reply in time.
    pub const NEED: Self = Self::seconds(5, 0);
    /// Limits for a lookup on behalf of a node's agent. The wait is short because the agent times
    /// out after five seconds. Cached results are accepted because a refused agent retries every
    /// five seconds.
    pub const NODE: Self = Self::seconds(2, 20);

    const fn seconds(wait: u64, max_age: u64) -> Self {
        Self {
            wait: Duration::from_secs(wait),
            max_age: Duration::from_secs(max_age),
        }
    }
}

// === impl CloudQueries ===

impl CloudQueries {
    /// Makes one cloud call, subject to the leader's rate limit, and waits for its result. Does not
    /// use the cache.
    pub async fn call(&self, call: Call) -> Result<Body, NoAnswer> {
        let answer = self.router.ask(|reply| SendCall(call, reply)).await;
        answer.map_or(Err(NoAnswer::Silent), body)
    }

    pub(super) async fn describe(
        &self,
        call: Call,
        patience: LookupLimits,
    ) -> Result<Body, NoAnswer> {
        let mut slot = self.slot(call, patience.max_age);
        let wait = patience.wait.max(Duration::from_millis(PERIODS.lookup_ms));
        let filled = timeout(wait, slot.wait_for(Option::is_some)).await;
        let answer = filled.ok().and_then(|filled| filled.ok()?.clone());
        answer.map_or(Err(NoAnswer::Silent), |(_, answer)| answer)
    }

    fn slot(&self, call: Call, max_age: Duration) -> Slot {
        let mut slots = self.lookups.0.lock();
        slots.retain(|(other, slot)| {
            let max_age = if *other == call {
                max_age
            } else {
                LookupLimits::NODE.max_age
            };
            slot.borrow()
                .as_ref()
                .is_none_or(|(at, _)| at.elapsed() < max_age)
        });
        if let Some((_, slot)) = slots.iter().find(|(other, _)| *other == call) {
            return slot.clone();
        }
        let (fill, slot) = watch::channel(None);
        slots.push((call.clone(), slot.clone()));
        let reply = Reply::call(move |answer: Result<_, Unanswered>| {
            fill.send_replace(Some((
                Instant::now(),
                answer.map_or(Err(NoAnswer::Silent), body),
            )));
        });
        self.router.deliver(SendCall(call, reply));
        slot
    }

    /// Fetches a vSwitch from the cloud. Returns `None` if the region has no vSwitch with this ID.
    pub(super) async fn vswitch(
        &self,
        id: &str,
        patience: LookupLimits,
    ) -> Result<Option<CloudVSwitch>, NoAnswer> {
        let call = Call::DescribeVSwitches(DescribeVSwitches {
            vswitch: CloudVSwitchId::new(id),
            ..DescribeVSwitches::default()
        });
        match self.describe(call, patience).await {
            Ok(Body::VSwitches(page)) => Ok(page
                .items
                .into_iter()
                .find(|vswitch| vswitch.id.as_str() == id)),
            Ok(_) => Err(NoAnswer::Silent),
            Err(NoAnswer::Failed(error)) if error.cause == Cause::NoSuchVSwitch => Ok(None),
            Err(why) => Err(why),
        }
    }

    /// Fetches an instance from the cloud. Returns `None` if it does not exist or is not visible to
    /// Berth's access key.
    pub(crate) async fn instance(
        &self,
        id: &str,
        patience: LookupLimits,
    ) -> Result<Option<Instance>, NoAnswer> {
        let Some(id) = InstanceId::new(id) else {
            return Ok(None);
        };
        let instances = vec![id.clone()];
        match self
            .describe(Call::DescribeInstances { instances }, patience)
            .await?
        {
            Body::Instances(shown) => Ok(shown.into_iter().find(|instance| instance.id == id)),
            _ => Err(NoAnswer::Silent),
        }
    }

    /// Returns the instances that have this primary address. Searches the whole region, because if
    /// the pool's vSwitches were in the wrong VPC, a search in only that VPC could find an
    /// unrelated machine.
    pub(crate) async fn instances_at(
        &self,
        address: Ipv4Addr,
    ) -> Result<Vec<InstanceId>, NoAnswer> {
        let call = Call::DescribeNetworkInterfaces(DescribeNetworkInterfaces {
            kind: Some(EniKind::Primary),
            primary: Some(address),
            ..DescribeNetworkInterfaces::default()
        });
        let Body::Enis(page) = self.describe(call, LookupLimits::NODE).await? else {
            return Err(NoAnswer::Silent);
        };
        let enis = page.items.into_iter().filter(|eni| eni.primary == address);
        Ok(enis
            .filter_map(|eni| Some(eni.attachment?.instance))
            .collect())
    }
}

fn body(answer: Option<Result<Body, Error>>) -> Result<Body, NoAnswer> {
    answer.ok_or(NoAnswer::NoCloud)?.map_err(NoAnswer::Failed)
}
