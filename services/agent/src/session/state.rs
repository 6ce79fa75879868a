//! The node's session as the agent counts it: when to open it, when to renew it, whether it still speaks for the node. Pure: told what
//! happened and what time it is.
//!
//! All times are the boot-time clock's, ms. A session counts from when its last confirmed renewal was *sent*: the servers count from
//! later, so they never end it while the agent believes in it.

/// Three tries fit before addresses fall silent: one lost renewal, or an election, cuts nobody off.
const RENEWALS_PER_FENCE: u64 = 3;
/// After a try that found no server, and between a refused renewal and a new session. An election takes about a second.
const RETRY_MS: u64 = 1_000;
/// After a refusal that only people can mend, such as a node that nobody has registered.
const REFUSED_RETRY_MS: u64 = 5_000;
/// Servers of an older release know no sessions until they are upgraded.
const UNKNOWN_RETRY_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub epoch: u64,
    /// It may speak for the node so long after the last confirmed renewal was sent.
    pub ttl_ms: u64,
    /// Fenced addresses fall silent so long after that moment.
    pub fence_after_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    standing: Standing,
    /// When there is something to do by itself.
    due_ms: u64,
    /// Not before this, whoever is in a hurry.
    earliest_ms: u64,
    /// When all fences are renewed next. A renewal in between does not move it, or a fence could get twice as old.
    scheduled_ms: u64,
    /// The revision of the servers' list, while they have not heard that all in it is fenced.
    unsaid: Option<u64>,
    /// The session is opened once more although it lives: to say that of this revision, or with 0 to hear a newer list.
    again: Option<u64>,
    /// Why the last try failed; none = it did not.
    trouble: Option<String>,
    /// Nobody answered it.
    is_alone: bool,
    has_opened: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Standing {
    #[default]
    None,
    Open {
        grant: Grant,
        /// When the last confirmed renewal was sent.
        confirmed_ms: u64,
    },
    /// The servers are of a release that has no sessions.
    Unknown,
}

/// What a renewal brought beside more time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// Networks have changed their fencing.
    pub open_again: bool,
    /// Everything that the node has to fence is fenced now.
    pub all_fenced: bool,
    /// There is something to say at once: lent addresses that go back, others that are silent now, or whether sandboxes are gone.
    pub has_reply: bool,
    /// The renewal came ahead of the schedule, and was only for new fences.
    pub is_extra: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing for so long, ms.
    Wait(u64),
    /// Open a session, or go on with the one that the servers have, and say that everything they listed at this revision is fenced; 0 =
    /// say nothing of that.
    Open(u64),
    Renew(Grant),
}

/// As whom the agent may call for its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// As the node, by the session of this epoch.
    Session(u64),
    /// As a shim does that has no agent: the servers know no sessions.
    Shim,
    None,
}

impl Grant {
    pub fn renew_every_ms(self) -> u64 {
        self.fence_after_ms / RENEWALS_PER_FENCE
    }
}

impl State {
    /// What to do now. `wanted`: somebody waits for a renewal to be confirmed.
    pub fn step(&self, wanted: bool, now_ms: u64) -> Step {
        let due_ms = if wanted {
            self.earliest_ms
        } else {
            self.due_ms
        };
        if now_ms < due_ms {
            return Step::Wait(due_ms - now_ms);
        }
        match self.standing {
            Standing::Open { grant, .. }
                if self.again.is_none() && self.right(now_ms) != Right::None =>
            {
                Step::Renew(grant)
            }
            _ => Step::Open(self.again.unwrap_or(0)),
        }
    }

    /// Whether a renewal now would come ahead of the schedule.
    pub fn is_early(&self, now_ms: u64) -> bool {
        now_ms < self.scheduled_ms
    }

    /// Whether it speaks for the node now: not for a moment longer than was granted, also if this process slept meanwhile.
    pub fn right(&self, now_ms: u64) -> Right {
        match self.standing {
            Standing::Open {
                grant,
                confirmed_ms,
            } if now_ms < confirmed_ms + grant.ttl_ms => Right::Session(grant.epoch),
            Standing::Unknown => Right::Shim,
            _ => Right::None,
        }
    }

    /// Why the last try failed; none if it did not.
    pub fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// Whether no leader answers this node. A refusal is an answer.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Whether this run of the agent has had a session.
    pub fn has_opened(&self) -> bool {
        self.has_opened
    }

    /// The servers answered an opening that was sent then, with a list of this revision; `has_fenced`: something in it is to be fenced.
    /// A renewal comes next, at once: it alone lets fenced addresses speak.
    pub fn opened(&mut self, grant: Grant, sent_ms: u64, revision: u64, has_fenced: bool) {
        let has_news = match self.again {
            Some(said) => said == 0,
            None => has_fenced,
        };
        self.unsaid = has_news.then_some(revision);
        self.again = None;
        self.has_opened = true;
        self.scheduled_ms = 0;
        self.standing = Standing::Open {
            grant,
            confirmed_ms: sent_ms,
        };
        self.next(0, 0);
        self.trouble = None;
        self.is_alone = false;
    }

    /// The servers confirmed a renewal that was sent then.
    pub fn renewed(&mut self, sent_ms: u64, news: News) {
        let Standing::Open {
            grant,
            confirmed_ms,
        } = &mut self.standing
        else {
            return;
        };
        *confirmed_ms = sent_ms.max(*confirmed_ms);
        if !news.is_extra {
            self.scheduled_ms = sent_ms + grant.renew_every_ms();
        }
        let all_said = self.unsaid.is_none();
        self.again = match news.all_fenced {
            true => self.unsaid.take(),
            false => None,
        };
        let has_word = self.again.is_some();
        if news.open_again && !has_word {
            self.again = Some(0);
        }
        // A list that is not dealt with yet is asked for anew only in its time.
        let at_once = has_word || news.open_again && all_said || news.has_reply;
        self.next(if at_once { 0 } else { self.scheduled_ms }, 0);
        self.trouble = None;
        self.is_alone = false;
    }

    /// Nobody answered: what is granted goes on until its end.
    pub fn unanswered(&mut self, why: String, now_ms: u64) {
        self.next(now_ms + RETRY_MS, now_ms + RETRY_MS);
        self.trouble = Some(why);
        self.is_alone = true;
    }

    /// The servers have no session of this epoch any more. What has been opened since is another one.
    pub fn ended(&mut self, epoch: u64, why: String, now_ms: u64) {
        match self.standing {
            Standing::Open { grant, .. } if grant.epoch == epoch => self.standing = Standing::None,
            _ => return,
        }
        self.next(now_ms + RETRY_MS, now_ms + RETRY_MS);
        self.trouble = Some(why);
        self.is_alone = false;
    }

    /// The servers refused a session. The next try starts afresh, because they may not know the revision that this one named.
    pub fn refused(&mut self, why: String, now_ms: u64) {
        (self.again, self.unsaid) = (None, None);
        self.standing = Standing::None;
        self.next(now_ms + REFUSED_RETRY_MS, now_ms + REFUSED_RETRY_MS);
        self.trouble = Some(why);
        self.is_alone = false;
    }

    /// What a refusal waited for is over.
    pub fn hurry(&mut self) {
        self.next(0, 0);
    }

    /// The servers know no sessions, or not yet: the cluster's version rises only when all of them do.
    pub fn unknown(&mut self, now_ms: u64) {
        self.standing = Standing::Unknown;
        self.next(now_ms + UNKNOWN_RETRY_MS, now_ms + RETRY_MS);
        self.trouble = None;
        self.is_alone = false;
    }

    fn next(&mut self, due_ms: u64, earliest_ms: u64) {
        self.due_ms = due_ms;
        self.earliest_ms = earliest_ms;
    }
}

#[cfg(test)]
mod tests;
