//! What people see of a peer, across its sessions.

use std::time::{Duration, Instant, SystemTime};

use tracing::{info, warn};

use crate::error::Error;

/// After an error, BIRD turns a neighbor away for up to five minutes.
const CAUSE_LASTS: Duration = Duration::from_secs(330);
/// So that a router with ever new errors fills neither the log nor the memory.
const LOGGED_MAX: usize = 16;

/// As in RFC 4271; `Debug` prints its names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    Idle,
    #[default]
    Connect,
    OpenSent,
    OpenConfirm,
    Established,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub state: State,
    /// When the session was established or lost, or else first tried.
    pub since: SystemTime,
    /// The number of prefixes that the router was sent.
    pub routes: usize,
    /// Both sides have offered it.
    pub graceful_restart: bool,
    /// Why the session is down or lacks routes, and what to do.
    pub error: Option<String>,
}

/// One session at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub state: State,
    pub routes: usize,
    pub graceful_restart: bool,
    pub error: Option<Error>,
}

/// Keeps the status steady while attempts fail, and logs each error once.
pub struct Reporter<F> {
    name: String,
    publish: F,
    shown: Option<Progress>,
    since: SystemTime,
    failure: Option<(Error, Instant)>,
    /// None stands for an established session.
    logged: Vec<Option<Error>>,
}

impl<F: Fn(Status)> Reporter<F> {
    pub fn new(name: &str, publish: F) -> Self {
        let mut reporter = Self {
            name: name.to_owned(),
            publish,
            shown: None,
            since: SystemTime::now(),
            failure: None,
            logged: Vec::new(),
        };
        reporter.show(Progress::default());
        reporter
    }

    /// After a failure, only success is shown: each change costs the servers a report.
    pub fn progress(&mut self, progress: Progress) {
        if progress.state == State::Established {
            self.failure = None;
        }
        if self.failure.is_none() {
            self.show(progress);
        }
    }

    pub fn fail(&mut self, error: Error, now: Instant) {
        if self
            .failure
            .as_ref()
            .is_some_and(|(cause, at)| cause.explains(&error) && now < *at + CAUSE_LASTS)
        {
            return;
        }
        self.failure = Some((error.clone(), now));
        self.show(Progress {
            state: State::Idle,
            error: Some(error),
            ..Progress::default()
        });
    }

    /// After a stable session, an old error is news again.
    pub fn forget_logged(&mut self) {
        self.logged.clear();
    }

    fn show(&mut self, progress: Progress) {
        if self.shown.as_ref() == Some(&progress) {
            return;
        }
        let is_up = |progress: &Progress| progress.state == State::Established;
        if self.shown.as_ref().is_some_and(is_up) != is_up(&progress) {
            self.since = SystemTime::now();
        }
        if is_up(&progress) || progress.error.is_some() {
            self.log(&progress.error);
        }
        (self.publish)(Status {
            state: progress.state,
            since: self.since,
            routes: progress.routes,
            graceful_restart: progress.graceful_restart,
            error: progress.error.as_ref().map(Error::to_string),
        });
        self.shown = Some(progress);
    }

    fn log(&mut self, error: &Option<Error>) {
        if self.logged.len() < LOGGED_MAX && !self.logged.contains(error) {
            match error {
                Some(error) => warn!(peer = self.name, "BGP: {error}"),
                None => info!(peer = self.name, "the BGP session is established"),
            }
            self.logged.push(error.clone());
        }
    }
}
