//! Asks the servers who held the addresses that are missing from the cache.
//!
//! Each query covers many addresses. A server reads each block of its history once per query, so
//! large queries are much cheaper per address.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_proto::v1;

use super::cache::{HolderCache, Lookup};
use super::callers::Callers;
use berthctl_common::error::Error;
use berthctl_common::time::Moment;

/// The maximum number of addresses in one query, which is the API's limit. Each query runs on a
/// single server thread.
const ADDRESSES_PER_LISTING: usize = 10_000;
/// The number of results to request per page when querying who held a set of addresses.
const HOLDINGS_PER_PAGE: u32 = 10_000;
/// The maximum number of logged connections that the API accepts in one `ListCallers` request.
const SIGHTINGS_PER_CALL: usize = 1_000;
/// The maximum number of candidate pods that one line lists for a node's address. Further
/// candidates are only counted.
const CANDIDATES_MAX: u32 = 10;
/// How long to keep retrying while the servers are unavailable. The time is long because a log that
/// comes from a pipe cannot be read again after a failure.
const OUTAGE_MAX: Duration = Duration::from_secs(300);
/// The pause between retries while the servers are unavailable.
const RETRY_AFTER: Duration = Duration::from_secs(2);

pub struct Servers<'a> {
    pub client: &'a Client,
    pub stale: bool,
    pub margin_ms: u64,
}

impl Servers<'_> {
    /// Loads all gaps in the servers' history into the cache. Call this before the first lookup.
    ///
    /// A lookup only reports the gaps in the period that it asks about. But its cached result also
    /// answers later lines from other times, and we would miss the gaps at those times.
    pub async fn read_gaps(&self, cache: &mut HolderCache) -> Result<(), Error> {
        let request = v1::ListHoldingsRequest {
            address: Ipv4Addr::LOCALHOST.to_string(),
            from_wall_ms: 1,
            stale: self.stale,
            ..Default::default()
        };
        let page = self.client.list_holdings(request).await?;
        cache.add_page(&mut [], &page);
        Ok(())
    }

    /// Looks up all `questions` and stores the results in `cache`. Two queries run concurrently, so
    /// that the server can work on one query while we process the response to the other.
    pub async fn ask(
        &self,
        mut questions: Vec<Lookup>,
        cache: &mut HolderCache,
    ) -> Result<(), Error> {
        let listings = RefCell::new(questions.chunks_mut(ADDRESSES_PER_LISTING));
        let next = || listings.borrow_mut().next();
        let cache = RefCell::new(cache);
        let work = async || {
            while let Some(questions) = next() {
                self.list(questions, &cache).await?;
            }
            Ok(())
        };
        tokio::try_join!(work(), work()).map(drop)
    }

    /// Asks the servers which pods were behind the node addresses in `callers`, and stores the
    /// results there. Returns the gaps in the recorded flows that made the results incomplete.
    pub async fn ask_callers(&self, callers: &mut Callers) -> Result<Vec<v1::FlowGap>, Error> {
        let mut gaps = Vec::new();
        for sightings in std::mem::take(&mut callers.sightings).chunks(SIGHTINGS_PER_CALL) {
            let request = v1::ListCallersRequest {
                sightings: sightings.to_vec(),
                margin_ms: self.margin_ms,
                limit: CANDIDATES_MAX,
                stale: self.stale,
            };
            let list = async || Ok(self.client.list_callers(request.clone()).await?);
            let answer = with_retries(list).await?;
            answer
                .callers
                .into_iter()
                .for_each(|result| callers.add(result));
            gaps.extend(answer.gaps);
        }
        Ok(gaps)
    }

    async fn list(
        &self,
        questions: &mut [Lookup],
        cache: &RefCell<&mut HolderCache>,
    ) -> Result<(), Error> {
        let asked = Moment::now();
        let mut page_token = String::new();
        loop {
            let page = self.page(questions, &page_token).await?;
            cache.borrow_mut().add_page(questions, &page);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                cache.borrow_mut().store(questions, asked.0);
                return Ok(());
            }
        }
    }

    async fn page(
        &self,
        questions: &[Lookup],
        page_token: &str,
    ) -> Result<v1::ListHoldingsResponse, Error> {
        let list = async || {
            let addresses = questions.iter().map(|question| v1::AddressPeriod {
                address: question.address.to_string(),
                from_wall_ms: question.period.from_ms,
                until_wall_ms: question.period.until_ms,
            });
            let request = v1::ListHoldingsRequest {
                addresses: addresses.collect(),
                with_nodes: true,
                page_size: HOLDINGS_PER_PAGE,
                page_token: page_token.to_owned(),
                stale: self.stale,
                ..Default::default()
            };
            Ok(self.client.list_holdings(request).await?)
        };
        with_retries(list).await
    }
}

/// Runs `call`, and retries it for up to `OUTAGE_MAX` while the servers are unavailable.
async fn with_retries<T>(call: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match call().await {
            Err(error) if began.elapsed() < OUTAGE_MAX => error.ignore_if_transient()?,
            answer => return answer,
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
