//! One process of the operator. It reports Kubernetes' objects, applies Berth's custom resources,
//! and keeps the copy of the claims and settings up to date.

use super::copy::exchange_copy;
use super::kubernetes::Kubernetes;
use super::link::{Call, Connection, Link};
use super::resource::CustomObject;
use crate::make;
use berth_operator::{CronJob, DaemonSet, Job, Object, Rollout};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, CopyLedgerResponse, DeclaredState};
use berthd_facts::{OPERATOR_EPOCH_MIN, Session};
use std::sync::Arc;
use tonic::Status;

/// The interval of heartbeats, of requests for the copy, and of retries.
const PERIOD_MS: u64 = 2_000;
/// How often applied objects are compared with the ledger, if the ledger has changed.
const RESYNC_MS: u64 = 30_000;

pub struct Operator {
    epoch: u64,
    watch_lag_ms: u64,
    stream: Option<Stream>,
    /// The running round of reconciliation. Its result has each object before and after the round,
    /// with `None` for an object whose deletion is complete.
    round: Call<Vec<(CustomObject, Option<CustomObject>)>>,
    copying: Call<Result<Vec<CopyLedgerResponse>, Status>>,
}

/// The operator's stream of reports, and the state that is reset whenever it reconnects.
struct Stream {
    connection: u64,
    session: Session,
    version: u64,
    /// The number of Kubernetes' changes that have been reported.
    reported: usize,
    heartbeat_at_ms: u64,
    round_at_ms: u64,
    resync_at_ms: u64,
    /// The ledger revision at the last resync.
    resynced_revision: u64,
    copy_at_ms: u64,
    /// The last ledger revision at which the copy was known to be current.
    copied_revision: u64,
}

impl Operator {
    /// Starts an operator. `fencing_token` must be higher than that of every earlier one.
    pub fn new(fencing_token: u64, watch_lag_ms: u64) -> Self {
        Self {
            epoch: OPERATOR_EPOCH_MIN + (fencing_token << 32),
            watch_lag_ms,
            stream: None,
            round: Call::default(),
            copying: Call::default(),
        }
    }

    /// Closes the stream cleanly, as after SIGTERM. Dropping the operator cuts the stream instead.
    pub fn stop(self) {
        if let Some(stream) = self.stream {
            stream.session.end();
        }
    }

    /// Returns true if the leader has been told of every change in Kubernetes.
    pub fn has_reported(&self, kubernetes: &Kubernetes) -> bool {
        let stream = self.stream.as_ref();
        stream.is_some_and(|stream| stream.reported == kubernetes.changes.len())
    }

    /// Returns true if Kubernetes' copy has all claims and settings of this ledger revision.
    pub fn has_copied(&self, revision: u64) -> bool {
        let stream = self.stream.as_ref();
        stream.is_some_and(|stream| stream.copied_revision >= revision)
    }

    pub fn step(&mut self, link: &Link<'_>, kubernetes: &mut Kubernetes) {
        let current = link.connection.map(|connection| connection.number);
        self.stream
            .take_if(|stream| Some(stream.connection) != current);
        if let Some(connection) = link.connection {
            if self.stream.is_none() {
                self.epoch += 1;
                self.stream = Stream::begin(connection, self.epoch, kubernetes);
            }
            let lag_ms = self.watch_lag_ms;
            self.stream
                .take_if(|stream| stream.follow(connection, kubernetes, lag_ms).is_none());
        }
        self.apply_objects(link, kubernetes);
        self.update_copy(link, kubernetes);
    }

    fn apply_objects(&mut self, link: &Link<'_>, kubernetes: &mut Kubernetes) {
        if let (Some(connection), Some(stream)) = (link.connection, &mut self.stream)
            && self.round.is_idle()
            && link.now_ms >= stream.round_at_ms
        {
            let revision = link.history.revision();
            let is_resync =
                link.now_ms >= stream.resync_at_ms && revision != stream.resynced_revision;
            if is_resync {
                stream.resync_at_ms = link.now_ms + RESYNC_MS;
                stream.resynced_revision = revision;
            }
            let objects = kubernetes.custom_objects.values();
            let due = objects.filter(|object| is_resync || object.state != DeclaredState::Applied);
            let due = Vec::from_iter(due.cloned());
            if !due.is_empty() {
                stream.round_at_ms = link.now_ms + PERIOD_MS;
                let admin = connection.admin.clone();
                self.round.start(connection, async move {
                    let mut results = Vec::new();
                    for object in due {
                        results.push((object.clone(), object.reconcile(&admin).await));
                    }
                    results
                });
            }
        }
        for (before, after) in self.round.poll(link).unwrap_or_default() {
            let key = before.resource.object_name();
            // The API server refuses the write if the object has changed since it was read.
            if kubernetes.custom_objects.get(&key) != Some(&before) {
                continue;
            }
            match after {
                None => kubernetes.remove_custom_object(&key),
                Some(after) if after != before => kubernetes.put_custom_object(after),
                Some(_) => {}
            }
        }
    }

    fn update_copy(&mut self, link: &Link<'_>, kubernetes: &mut Kubernetes) {
        // Unlike the real operator, ask only after the ledger has changed. This keeps runs short.
        if let (Some(connection), Some(stream)) = (link.connection, &mut self.stream)
            && self.copying.is_idle()
            && link.now_ms >= stream.copy_at_ms
            && stream.copied_revision != link.history.revision()
        {
            stream.copy_at_ms = link.now_ms + PERIOD_MS;
            let exchange = exchange_copy(
                connection.clone(),
                Arc::clone(link.committed),
                kubernetes.copy.clone(),
                stream.copied_revision,
            );
            self.copying.start(connection, exchange);
        }
        if let Some(Ok(messages)) = self.copying.poll(link)
            && let (Some(first), Some(stream)) = (messages.first(), &mut self.stream)
        {
            let is_current = !first.is_behind && !first.is_wanted;
            stream.copied_revision = if is_current { first.revision } else { 0 };
            if first.copy.is_some() {
                kubernetes.copy = messages;
            }
        }
    }
}

impl Stream {
    /// Opens a stream, and sends the complete state. Returns `None` if the server refuses that.
    fn begin(connection: &Connection, epoch: u64, kubernetes: &Kubernetes) -> Option<Self> {
        let begin = v1::FactsBegin {
            cluster: make::cluster().to_string(),
            source: "berth-operator".to_owned(),
            epoch,
            age_ms: Some(0),
            ..v1::FactsBegin::default()
        };
        let mut stream = Self {
            connection: connection.number,
            session: connection.backend.reads.facts().begin(&begin).ok()?,
            version: 0,
            reported: kubernetes.changes.len(),
            heartbeat_at_ms: 0,
            round_at_ms: 0,
            resync_at_ms: 0,
            resynced_revision: 0,
            copy_at_ms: 0,
            copied_revision: 0,
        };
        let complete_kinds = [
            CronJob::completeness_report(true),
            DaemonSet::completeness_report(true),
            Job::completeness_report(true),
            Rollout::completeness_report(true),
        ];
        let objects = kubernetes.reports.values().cloned();
        for report in objects.chain(complete_kinds.into_iter().flatten()) {
            stream.send(report)?;
        }
        stream.send(Report::Synced(v1::FactsSynced::default()))?;
        Some(stream)
    }

    /// Sends the changes that the watches have delivered. Returns `None` if the stream has ended.
    fn follow(
        &mut self,
        connection: &Connection,
        kubernetes: &Kubernetes,
        lag_ms: u64,
    ) -> Option<()> {
        while let Some((at_ms, report)) = kubernetes.changes.get(self.reported)
            && at_ms + lag_ms <= kubernetes.now_ms
        {
            self.reported += 1;
            self.send(report.clone())?;
        }
        if kubernetes.now_ms >= self.heartbeat_at_ms {
            self.heartbeat_at_ms = kubernetes.now_ms + PERIOD_MS;
            let server_ms = connection.backend.reads.facts().now_ms();
            self.send(Report::Heartbeat(v1::FactsHeartbeat {
                confirmed_at_ms: Some(server_ms as i64 - lag_ms as i64),
                ..v1::FactsHeartbeat::default()
            }))?;
        }
        Some(())
    }

    fn send(&mut self, report: Report) -> Option<()> {
        self.version += 1;
        let message = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.session.report(message).ok().map(drop)
    }
}
