//! The status of a BGP peer, as shown to administrators. It is kept from flickering while the
//! speaker reconnects.

use std::time::{Duration, Instant, SystemTime};

use tracing::{info, warn};

use crate::error::Error;

/// How long we keep showing a session's original error while the router just refuses our new
/// connections. This is long enough for BIRD, which refuses a neighbour for up to five minutes
/// after an error.
const CAUSE_LASTS: Duration = Duration::from_secs(330);
/// The number of short-lived sessions after which a peer counts as flapping.
const FLAPPING_FROM: usize = 2;
/// The maximum number of different errors that are logged for a peer until its session is stable.
/// Without a limit, a router that keeps causing new errors could fill the log or the memory.
const LOGGED_MAX: usize = 16;

/// The state of a BGP session. The variants have their names from RFC 4271.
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
    /// The time at which the session was last established or lost, or else at which it was first
    /// attempted.
    pub since: SystemTime,
    /// The number of prefixes that have been announced to the router.
    pub routes: usize,
    /// True if both sides offered graceful restart.
    pub graceful_restart: bool,
    /// The reason why the session is down or lacks routes, with advice on how to fix it.
    pub error: Option<String>,
}

/// A snapshot of one BGP session's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub state: State,
    pub routes: usize,
    pub graceful_restart: bool,
    pub error: Option<Error>,
}

/// Publishes a peer's status. It keeps the status steady while connection attempts keep failing,
/// and logs each error once.
pub struct Reporter<F> {
    name: String,
    publish: F,
    shown: Option<Progress>,
    since: SystemTime,
    failure: Option<(Error, Instant)>,
    is_stable: bool,
    /// The number of sessions that were established and lost since the last stable one.
    flaps: usize,
    /// The errors that have already been logged. A `None` entry means that "session established"
    /// was logged.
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
            is_stable: false,
            flaps: 0,
            logged: Vec::new(),
        };
        reporter.show(Progress::default());
        reporter
    }

    /// Publishes a session's new state.
    ///
    /// After a failure, nothing is published until a session is established again, because each
    /// change causes a report to the Berth servers. If the session is flapping, its last error is
    /// still shown while it is up. Otherwise that error would be visible only briefly.
    pub fn progress(&mut self, mut progress: Progress, is_stable: bool) {
        self.is_stable = is_stable;
        if is_stable {
            self.flaps = 0;
        }
        let is_up = progress.state == State::Established;
        match &self.failure {
            Some(_) if !is_up => return,
            Some((error, _)) if self.flaps >= FLAPPING_FROM => progress.error = Some(error.clone()),
            _ => self.failure = None,
        }
        self.show(progress);
    }

    pub fn fail(&mut self, error: Error, now: Instant) {
        let was_up = self
            .shown
            .iter()
            .any(|shown| shown.state == State::Established);
        if error.is_planned() {
            if was_up {
                info!(peer = self.name, "BGP: {error}");
            }
            self.failure = None;
            return self.show(Progress::default());
        }
        if error.is_rival() {
            // A session that we gave up for another program does not count as flapping. Otherwise
            // the next session would keep showing this error.
            self.flaps = 0;
        }
        if std::mem::take(&mut self.is_stable) {
            // The session was stable until now, so log errors again even if they were logged
            // before.
            self.logged.clear();
        } else if was_up {
            self.flaps += 1;
        }
        if was_up {
            self.failure = None;
        }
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

    pub fn is_stable(&self) -> bool {
        self.is_stable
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
