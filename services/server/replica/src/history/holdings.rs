//! Answers the question of who held an address, and when. Each result is a "holding": a period
//! during which a pod, claim, node or reservation held the address.
//!
//! Current holdings are read from the ledger. A past holding is read from the history event that
//! ended it.

mod candidates;
mod coverage;
mod cursor;
mod holder;
mod listing;
mod names;
mod present;
mod query;
mod timeline;

pub use coverage::{Gap, GapCause};
pub use cursor::Cursor;
pub use holder::{End, Holder, Holding};
pub(super) use names::workload_stems;
pub use names::{Pattern, is_misleading, workload_of};
pub use present::Present;
pub use query::{Addresses, Period, Query};
pub(super) use timeline::Timeline;

use super::{Reader, blocking, unreadable};
use crate::failure::Failure;
use berth_domain::id::Revision;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Debug)]
pub struct Page {
    /// The results on this page. The caller must still apply the query's filters on node and
    /// vSwitch names, because the ledger no longer has the names of deleted nodes and vSwitches.
    pub holdings: Vec<Holding>,
    pub next: Option<Cursor>,
    /// The ledger revision at which the first page was read. All pages show that revision.
    pub revision: Revision,
    pub gaps: Vec<Gap>,
}

impl Reader {
    /// Returns one page of the holdings (who held which address, and when) that match `query`.
    /// `present` contains the page's cursor, and the ledger data that was copied for this page.
    pub async fn holdings(&self, query: Arc<Query>, present: Present) -> Result<Page, Failure> {
        self.wait_for_whole_history(present.revision).await?;
        let reader = self.clone();
        blocking(move || listing::page(&reader, &query, &present)).await
    }

    /// Returns the parts of `period` for which the history is unreliable. Either events were lost
    /// in a disaster that the cluster was recovered from, or they were recorded with a wrong clock.
    pub async fn uncertain_times(&self, period: Period) -> Result<Vec<Gap>, Failure> {
        let reader = self.clone();
        let mut gaps = blocking(move || coverage::gaps(&reader, period)).await?;
        gaps.retain(|gap| !matches!(gap.cause, GapCause::Creation | GapCause::Retention));
        Ok(gaps)
    }

    /// Returns who held `address` until the event at `revision`, and since when. Returns `None` if
    /// that event did not take the address from its holder, or is no longer stored.
    pub async fn holding_ended_by(
        &self,
        revision: Revision,
        address: IpAddr,
    ) -> Result<Option<Holding>, Failure> {
        let reader = self.clone();
        blocking(move || {
            let store = &reader.store;
            let Some(record) = store.record(revision.0).map_err(unreadable)? else {
                return Ok(None);
            };
            let group = Self::decode_group_body(record.revision, &record.body)?;
            let handover = holder::handovers(&group).remove(&address);
            let Some(holder) = handover.and_then(|handover| handover.before) else {
                return Ok(None);
            };
            let began = holder.find_start_event(store, address, revision.0 - 1)?;
            let mut holding = Holding::new(address, holder, coverage::oldest_wall_ms(store)?);
            holding.set_events(
                began.as_ref().map(End::from_group).as_deref(),
                Some(End::from_group(&group)),
            );
            holding.correct(&*reader.read_corrections()?);
            Ok(Some(holding))
        })
        .await
    }
}
