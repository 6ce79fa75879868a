//! Reads and writes the Kubernetes Lease for leader election. The `election` module decides what to
//! write.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};

use crate::election::{Election, Now, Record};
use crate::failure::{CONFLICT, Failure, with_timeout};
use crate::{Error, chain};

/// Identifies the leader election Lease, and configures how this operator holds it.
#[derive(Clone, Debug)]
pub struct Options {
    pub namespace: String,
    pub name: String,
    /// The holder name that this process writes into the Lease. It must be unique.
    pub identity: String,
    /// How long other operators wait after a renewal before they take over. The Lease stores it in
    /// whole seconds.
    pub duration: Duration,
}

/// Acquires, renews and releases the leader election Lease for this operator.
pub struct Candidate {
    leases: Api<Lease>,
    options: Options,
    election: Election,
    started: Instant,
    restores: watch::Sender<()>,
}

// === impl Candidate ===

impl Candidate {
    /// Creates a candidate. It makes no requests until [`Self::win`] is called.
    pub fn new(kubernetes: &kube::Client, options: Options) -> Self {
        let duration_ms = options.duration.as_millis() as u64;
        Self {
            leases: Api::namespaced(kubernetes.clone(), &options.namespace),
            election: Election::new(options.identity.clone(), duration_ms),
            options,
            started: Instant::now(),
            restores: watch::Sender::default(),
        }
    }

    /// Returns a receiver that is notified if etcd is restored from a backup while this operator
    /// holds the Lease. The restore is detected because the Lease goes back to an older state.
    pub fn restores(&self) -> watch::Receiver<()> {
        self.restores.subscribe()
    }

    /// Waits until this operator holds the Lease, and returns its fencing token.
    pub async fn win(&mut self) -> u32 {
        loop {
            if let Err(error) = self.try_acquire_or_renew().await {
                warn!(
                    error = chain(&error),
                    lease = self.lease(),
                    "cannot read or acquire the leader election Lease; trying again"
                );
            }
            if let Some((token, _)) = self.election.lead(self.now().ms) {
                return token;
            }
            sleep(self.poll_interval()).await;
        }
    }

    /// Keeps renewing the Lease. Returns only when the Lease is lost, with an error that explains
    /// why.
    pub async fn hold(&mut self, token: u32) -> Error {
        let mut reason = "another operator holds it".to_owned();
        while let Some((_, until_ms)) = self
            .election
            .lead(self.now().ms)
            .filter(|lead| lead.0 == token)
        {
            sleep(self.poll_interval()).await;
            let until = self.started + Duration::from_millis(until_ms);
            match timeout_at(until, self.try_acquire_or_renew()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    warn!(
                        error = chain(&error),
                        lease = self.lease(),
                        "cannot renew the leader election Lease; trying again"
                    );
                    reason = format!("it could not be renewed: {}", chain(&error));
                }
                Err(_) => {
                    reason =
                        "it could not be renewed: the Kubernetes API server did not answer in time"
                            .to_owned()
                }
            }
        }
        let lease = self.lease();
        Error::LeaseLost { lease, reason }
    }

    /// Releases the Lease, so that another operator can take over at once. If that fails, the other
    /// operators wait until it expires.
    pub async fn release(&mut self) {
        if let Err(error) = self.try_release().await {
            debug!(
                error = chain(&error),
                lease = self.lease(),
                "the lease was not given back; it runs out"
            );
        }
    }

    /// Releases the Lease, then waits two polling intervals before the process exits. The wait lets
    /// a standby operator acquire the Lease before this pod restarts and competes for it.
    pub async fn give_way(&mut self) {
        self.release().await;
        sleep(self.poll_interval() * 2).await;
    }

    async fn try_release(&mut self) -> Result<(), Failure> {
        let found = with_timeout(self.leases.get_opt(&self.options.name)).await?;
        let Some(lease) = found else {
            return Ok(());
        };
        match self.election.release(record(&lease)) {
            Some(record) => self.write(Some(lease), &record).await,
            None => Ok(()),
        }
    }

    /// Reads the Lease, and acquires or renews it if the election allows that.
    async fn try_acquire_or_renew(&mut self) -> Result<(), Failure> {
        let found = with_timeout(self.leases.get_opt(&self.options.name)).await?;
        let now = self.now();
        if found
            .as_ref()
            .is_some_and(|lease| self.election.is_rolled_back(&record(lease)))
        {
            warn!(
                "the Lease has gone back in time, as after a restore of etcd; listing all objects again"
            );
            self.restores.send_replace(());
        }
        let Some(record) = self.election.read(found.as_ref().map(record), now) else {
            return Ok(());
        };
        match self.write(found, &record).await {
            Ok(()) => self.election.record_write(record, now.ms),
            // Another operator wrote the Lease first. The next read shows which one holds it.
            Err(failure) if failure.has_status(CONFLICT) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Creates or replaces the Lease. The write fails with a conflict if the Lease has changed
    /// since `found` was read.
    async fn write(&self, found: Option<Lease>, record: &Record) -> Result<(), Failure> {
        let parameters = PostParams::default();
        let name = &self.options.name;
        let is_new = found.is_none();
        let mut lease = found.unwrap_or_default();
        lease.metadata.name = Some(name.clone());
        // Drop the managed fields. They are not needed here, and every writer adds to them.
        lease.metadata.managed_fields = None;
        fill(lease.spec.get_or_insert_default(), record);
        if is_new {
            crate::owned::mark(&mut lease);
            with_timeout(self.leases.create(&parameters, &lease)).await?;
        } else {
            with_timeout(self.leases.replace(name, &parameters, &lease)).await?;
        }
        Ok(())
    }

    /// Returns the interval between reads of the Lease. The holder must renew the Lease within two
    /// thirds of its duration, and this interval allows five attempts in that time.
    fn poll_interval(&self) -> Duration {
        self.options.duration * 2 / 15
    }

    fn now(&self) -> Now {
        Now {
            ms: self.started.elapsed().as_millis() as u64,
            wall_us: Timestamp::now().as_microsecond(),
        }
    }

    fn lease(&self) -> String {
        format!("{}/{}", self.options.namespace, self.options.name)
    }
}

fn record(lease: &Lease) -> Record {
    let spec = lease.spec.clone().unwrap_or_default();
    let seconds = spec.lease_duration_seconds.unwrap_or_default();
    Record {
        holder: spec.holder_identity.unwrap_or_default(),
        token: spec
            .lease_transitions
            .and_then(|count| u32::try_from(count).ok()),
        duration_ms: u64::try_from(seconds).unwrap_or_default() * 1_000,
        renewed_us: spec.renew_time.map_or(0, |time| time.0.as_microsecond()),
    }
}

fn fill(spec: &mut LeaseSpec, record: &Record) {
    let renewed = Timestamp::from_microsecond(record.renewed_us)
        .ok()
        .map(MicroTime);
    let is_new_holder = spec.holder_identity.as_ref() != Some(&record.holder);
    if is_new_holder && !record.holder.is_empty() {
        spec.acquire_time.clone_from(&renewed);
    }
    spec.renew_time = renewed;
    spec.holder_identity = Some(record.holder.clone());
    spec.lease_duration_seconds = i32::try_from(record.duration_ms / 1_000).ok();
    // The field is a signed 32-bit integer, which is large enough for fencing tokens until 2093.
    spec.lease_transitions = record.token.and_then(|token| i32::try_from(token).ok());
}
