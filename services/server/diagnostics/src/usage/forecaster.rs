//! Makes forecasts from the history's index: on request, and in the background for warnings and metrics.

use super::Fill;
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

/// An older forecast is as good as none.
const RECENT: Duration = Duration::from_secs(600);

/// One per process; clones share the index.
#[derive(Clone)]
pub struct Forecaster {
    reads: Reads,
    /// The threads that give way to pods.
    queries: Handle,
    index: Arc<Mutex<Index>>,
    /// Held while `last` is made anew.
    refreshing: Arc<Mutex<()>>,
    /// Held while the index is extended for maps.
    extending: Arc<Mutex<()>>,
    last: Arc<Mutex<Option<Made>>>,
}

struct Made {
    at: Instant,
    forecasts: Vec<v1::Forecast>,
}

impl Forecaster {
    /// Reads nothing until somebody asks.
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

    /// Waits for its turn at the index. Take it before reading the ledger, so that the index is not ahead of what was read.
    pub async fn index(&self) -> OwnedMutexGuard<Index> {
        Arc::clone(&self.index).lock_owned().await
    }

    /// Has the index cover these revisions in the background, unless it is being extended already.
    pub(crate) fn extend_index(&self, after: u64, until: u64) {
        let Ok(turn) = Arc::clone(&self.extending).try_lock_owned() else {
            return;
        };
        let forecaster = self.clone();
        self.queries.spawn(async move {
            loop {
                let mut index = forecaster.index().await;
                let store = forecaster.reads.history().store.clone();
                // The next query meets the same failure, and reports it.
                if blocking(move || index.cover(&store, after, until))
                    .await
                    .unwrap_or(true)
                {
                    break;
                }
            }
            drop(turn);
        });
    }

    /// Of these subnets, after one slice of work on the index.
    pub async fn forecasts(
        &self,
        mut index: OwnedMutexGuard<Index>,
        (fills, revision): (Vec<Fill>, Revision),
        request: v1::ListForecastsRequest,
    ) -> Result<v1::ListForecastsResponse, Failure> {
        let history = self.reads.history();
        history.whole_from(revision).await?;
        let history = history.clone();
        blocking(move || forecast_all(&history, &mut index, (&fills, revision.0), &request)).await
    }

    /// Of all subnets: new ones if they are made within `patience`, else the last. None while the history is being indexed.
    pub async fn recent(&self, patience: Duration) -> Option<Vec<v1::Forecast>> {
        if let Ok(turn) = Arc::clone(&self.refreshing).try_lock_owned() {
            let forecaster = self.clone();
            self.queries.spawn(async move {
                if let Err(failure) = forecaster.refresh().await {
                    tracing::debug!(%failure, "no forecast was made");
                }
                drop(turn);
            });
        }
        drop(tokio::time::timeout(patience, self.refreshing.lock()).await);
        let last = self.last.lock().await;
        let recent = last.as_ref().filter(|made| made.at.elapsed() < RECENT);
        recent.map(|made| made.forecasts.clone())
    }

    /// Other queries get their turn between two slices.
    async fn refresh(&self) -> Result<(), Failure> {
        // During a recovery nothing counts as free.
        let fills = |ledger: &Ledger| match ledger.is_recovering() {
            true => Vec::new(),
            false => Fill::all(ledger),
        };
        loop {
            let index = self.index().await;
            let now = self
                .reads
                .read_frozen(move |ledger, _| (fills(ledger), ledger.revision()));
            let answer = self
                .forecasts(index, now.await?, Default::default())
                .await?;
            if !answer.indexing {
                let (at, forecasts) = (Instant::now(), answer.forecasts);
                *self.last.lock().await = Some(Made { at, forecasts });
                return Ok(());
            }
        }
    }
}

fn forecast_all(
    history: &Reader,
    index: &mut Index,
    (fills, revision): (&[Fill], u64),
    request: &v1::ListForecastsRequest,
) -> Result<v1::ListForecastsResponse, Failure> {
    let hour = now_wall_ms() / HOUR_MS;
    let window = hour.saturating_sub(WINDOW_HOURS);
    let store = &history.store;
    let before = history.revision_at((window * HOUR_MS).saturating_sub(1))?;
    let indexing = !index.cover(store, before, revision)?;
    let mut forecasts = Vec::new();
    for fill in fills {
        // A vSwitch's id is the revision that created it. Its first hour is incomplete.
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
    forecasts.sort_by(|one, other| other.used_percent.total_cmp(&one.used_percent));
    Ok(v1::ListForecastsResponse {
        forecasts,
        revision,
        indexing,
    })
}
