//! Computes subnet forecasts from an in-memory index of the history: on request, and in the
//! background for warnings and metrics.

use super::SubnetUsage;
use super::forecast::{WINDOW_HOURS, forecast};
use super::index::{HOUR_MS, Index};
use berth_domain::Ledger;
use berth_domain::id::Revision;
use berth_proto::v1;
use berth_store::history::{Order, Query};
use berthd_leader::Reads;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Reader, blocking, unreadable};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The maximum age of a background forecast. An older one is not used.
const RECENT: Duration = Duration::from_secs(600);

/// Computes forecasts of subnet usage. There is one per process, and its clones share the same
/// index of the history.
#[derive(Clone)]
pub struct Forecaster {
    reads: Reads,
    /// The runtime of the low-priority query threads, on which background work runs.
    queries: Handle,
    index: Arc<Mutex<Index>>,
    /// Held while the forecasts in `last` are being recomputed.
    refreshing: Arc<Mutex<()>>,
    /// Held while the index is being extended in the background for address maps.
    extending: Arc<Mutex<()>>,
    last: Arc<Mutex<Option<CachedForecasts>>>,
}

struct CachedForecasts {
    at: Instant,
    forecasts: Vec<v1::Forecast>,
}

impl Forecaster {
    /// Creates a forecaster with an empty index. The history is not read until the first query.
    pub fn new(reads: Reads, queries: Handle) -> Self {
        Self {
            reads,
            queries,
            index: Arc::default(),
            refreshing: Arc::default(),
            extending: Arc::default(),
            last: Arc::default(),
        }
    }

    /// Locks the index of the history. Take this lock before reading the ledger, so that the index
    /// cannot be ahead of the ledger that was read.
    pub async fn index(&self) -> OwnedMutexGuard<Index> {
        Arc::clone(&self.index).lock_owned().await
    }

    /// Starts a background task that extends the index to the revisions after `after`, up to
    /// `until`. Does nothing if such a task is already running.
    pub(crate) fn extend_index(&self, after: u64, until: u64) {
        let Ok(turn) = Arc::clone(&self.extending).try_lock_owned() else {
            return;
        };
        let forecaster = self.clone();
        self.queries.spawn(async move {
            loop {
                let mut index = forecaster.index().await;
                let store = forecaster.reads.history().store.clone();
                // Stop when the index is complete, or on an error. The next query will hit the same
                // error and report it.
                if blocking(move || index.extend_to(&store, after, until))
                    .await
                    .unwrap_or(true)
                {
                    break;
                }
            }
            drop(turn);
        });
    }

    /// Returns forecasts for the subnets in `fills`. First spends a limited time on extending the
    /// index of the history. If the index is still incomplete after that, the reply's `indexing`
    /// flag is set.
    pub async fn forecasts(
        &self,
        mut index: OwnedMutexGuard<Index>,
        fills: Vec<SubnetUsage>,
        revision: Revision,
        request: v1::ListForecastsRequest,
    ) -> Result<v1::ListForecastsResponse, Failure> {
        let history = self.reads.history();
        history.wait_for_whole_history(revision).await?;
        let history = history.clone();
        blocking(move || forecast_all(&history, &mut index, &fills, revision.0, &request)).await
    }

    /// Returns forecasts for all subnets. Waits up to `max_wait` for new ones, and otherwise
    /// returns the previous ones. Returns `None` if there are no recent forecasts, for example
    /// while the history is still being indexed.
    pub async fn recent(&self, max_wait: Duration) -> Option<Vec<v1::Forecast>> {
        if let Ok(turn) = Arc::clone(&self.refreshing).try_lock_owned() {
            let forecaster = self.clone();
            self.queries.spawn(async move {
                if let Err(failure) = forecaster.refresh().await {
                    tracing::debug!(%failure, "no forecast was made");
                }
                drop(turn);
            });
        }
        drop(tokio::time::timeout(max_wait, self.refreshing.lock()).await);
        let last = self.last.lock().await;
        let recent = last.as_ref().filter(|made| made.at.elapsed() < RECENT);
        recent.map(|made| made.forecasts.clone())
    }

    /// Recomputes the forecasts for all subnets. The index is extended in short steps and unlocked
    /// in between, so that other queries can use it.
    async fn refresh(&self) -> Result<(), Failure> {
        // Make no forecasts during a recovery, because no address counts as free then.
        let fills = |ledger: &Ledger| {
            if ledger.is_recovering() {
                Vec::new()
            } else {
                SubnetUsage::all(ledger)
            }
        };
        loop {
            let index = self.index().await;
            let now = self
                .reads
                .read_frozen(move |ledger, _| (fills(ledger), ledger.revision()));
            let (fills, revision) = now.await?;
            let answer = self
                .forecasts(index, fills, revision, Default::default())
                .await?;
            if !answer.indexing {
                let at = Instant::now();
                let forecasts = answer.forecasts;
                *self.last.lock().await = Some(CachedForecasts { at, forecasts });
                return Ok(());
            }
        }
    }
}

fn forecast_all(
    history: &Reader,
    index: &mut Index,
    fills: &[SubnetUsage],
    revision: u64,
    request: &v1::ListForecastsRequest,
) -> Result<v1::ListForecastsResponse, Failure> {
    let hour = now_wall_ms() / HOUR_MS;
    let window = hour.saturating_sub(WINDOW_HOURS);
    let store = &history.store;
    let before = history.revision_at((window * HOUR_MS).saturating_sub(1))?;
    let indexing = !index.extend_to(store, before, revision)?;
    let mut forecasts = Vec::new();
    for fill in fills {
        // Start with the hour after the vSwitch was created, because its first hour is incomplete.
        // A vSwitch's ID is the revision that created it.
        let first = Query {
            first_revision: fill.vswitch.id.0,
            order: Order::OldestFirst,
            limit: 1,
            ..Query::default()
        };
        let first = store
            .range(&first)
            .map_err(unreadable)?
            .records
            .pop()
            .filter(|_| !indexing);
        let first_hour = (first.map_or(hour, |record| record.wall_ms / HOUR_MS) + 1).max(window);
        let key = (fill.vswitch.id, fill.subnet.family());
        let growth = index.growth(key, &fill.ranges, first_hour, hour);
        forecasts.push(forecast(fill, first_hour, &growth, request));
    }
    forecasts.sort_by(|first, second| second.used_percent.total_cmp(&first.used_percent));
    Ok(v1::ListForecastsResponse {
        forecasts,
        revision,
        indexing,
    })
}
