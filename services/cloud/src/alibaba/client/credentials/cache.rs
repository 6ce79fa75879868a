//! Caches the current access key, and renews it in the background.
//!
//! A call waits for a renewal only if there is no valid key. So a token service that is slow or
//! silent delays no call before the key has expired.

use super::super::Client;
use super::{Base, Key, Source};
use crate::error::Error;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

/// The renewal of a temporary key starts with the first call in this period before the key expires.
/// The leader calls the cloud every minute, so there is time for several attempts.
const RENEW_BEFORE: Duration = Duration::from_secs(5 * 60);
/// The shortest time between the starts of two renewals while the key is valid. It keeps a burst of
/// calls from flooding a token service that fails.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

pub(in super::super) struct Credentials {
    source: Source,
    /// The source's base or its fallback, whichever gave the first key. Renewals use only that one,
    /// so that a brief failure cannot change Berth's identity.
    chosen_base: OnceLock<Base>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    key: Option<Key>,
    last_renewal: Option<Renewal>,
}

struct Renewal {
    started_at: SystemTime,
    result: Shared<BoxFuture<'static, Result<Key, Error>>>,
}

impl Credentials {
    pub fn new(source: Source) -> Self {
        Self {
            source,
            chosen_base: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    /// Returns the key to sign a call with. If there is no valid key, all callers wait for the same
    /// renewal.
    pub async fn key(&self, client: &Client) -> Result<Key, Error> {
        let now = client.now();
        let renewed = {
            let mut state = self.state();
            let valid_key = state.key.clone().filter(|key| key.is_valid_at(now));
            let last = state.last_renewal.as_ref();
            let running = last.filter(|last| last.result.peek().is_none());
            let running = running.map(|last| last.result.clone());
            if let Some(key) = valid_key {
                let is_paused = last.is_some_and(|last| {
                    (last.started_at..last.started_at + RENEWAL_PAUSE).contains(&now)
                });
                if !key.is_valid_at(now + RENEW_BEFORE) && running.is_none() && !is_paused {
                    state.last_renewal = Some(Renewal::start(client, now));
                }
                return Ok(key);
            }
            running.unwrap_or_else(|| {
                let renewal = state.last_renewal.insert(Renewal::start(client, now));
                renewal.result.clone()
            })
        };
        renewed.await
    }

    /// Discards the cached key with this ID, because the cloud has rejected it. The next call
    /// fetches a new key, unless the key is a fixed one.
    pub fn discard_rejected_key(&self, id: &str) {
        self.state().key.take_if(|key| key.id == id);
    }

    async fn renew(&self, client: &Client) -> Result<Key, Error> {
        let fetched = self.fetch(client).await;
        let mut state = self.state();
        match (&fetched, &state.key) {
            (Ok(key), _) => state.key = Some(key.clone()),
            (Err(error), Some(key)) if key.is_valid_at(client.now()) => {
                tracing::warn!(%error, "cannot renew the cloud credentials; Berth keeps trying, and uses the current key until it expires");
            }
            // The calls that waited for this renewal report the error.
            (Err(_), _) => {}
        }
        fetched
    }

    async fn fetch(&self, client: &Client) -> Result<Key, Error> {
        let mut key = self.fetch_base(client).await?;
        for role in &self.source.roles {
            key = super::role::assume_role(client, &key, role).await?;
        }
        Ok(key)
    }

    async fn fetch_base(&self, client: &Client) -> Result<Key, Error> {
        let Source { base, fallback, .. } = &self.source;
        let Some(fallback) = fallback else {
            return base.key(client).await;
        };
        if let Some(chosen) = self.chosen_base.get() {
            return chosen.key(client).await;
        }
        let (chosen, key) = match base.key(client).await {
            Ok(key) => (base, key),
            Err(_) => (fallback, fallback.key(client).await?),
        };
        self.chosen_base.get_or_init(|| chosen.clone());
        Ok(key)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Renewal {
    /// Starts a renewal in a task of its own, which continues if no call waits for it.
    fn start(client: &Client, now: SystemTime) -> Self {
        let client = client.clone();
        let renewing = async move { client.inner.credentials.renew(&client).await };
        let result = renewing.boxed().shared();
        tokio::spawn(result.clone());
        Self {
            started_at: now,
            result,
        }
    }
}
