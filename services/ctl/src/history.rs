//! `berthctl history`

mod follow;

use berth_address::parse;
use berth_client::output::note;
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;
use clap::Args;

use crate::allocation::pod::PodName;
use crate::error::Error;
use crate::freshness::Freshness;
use crate::moment::{self, Moment};
use crate::output::Document;
use crate::session::{PAGE_SIZE, Session};
use crate::view::event::Events;

const EXAMPLES: &str = "\
Examples:
  berthctl history --ip 10.0.3.7
  berthctl history --pod shop/db-0 --since '1h ago'
  berthctl history --node worker-1 --at 14:02:11
  berthctl history --limit 20 --follow
  berthctl history --words 'firewall rule'
  berthctl history --all -o json > history.json";

/// From here on `--all` says that it keeps everything in memory.
const MANY_EVENTS: usize = 100_000;

/// What happened, oldest first: all of it, or to one address, pod, node, claim or vSwitch
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct History {
    /// Whose history; all of it without one.
    #[command(flatten)]
    pub subject: SubjectOption,
    /// Only what had happened until this moment; the last line is what was true then
    #[arg(long, value_name = "TIME", value_parser = moment::parse_past, conflicts_with = "until")]
    pub at: Option<Moment>,
    /// Nothing before this moment
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    pub since: Option<Moment>,
    /// Nothing after this moment
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    pub until: Option<Moment>,
    /// The newest so many, shown oldest first
    #[arg(long, value_name = "COUNT", default_value_t = 200, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=i64::from(PAGE_SIZE)))]
    pub limit: u32,
    /// Everything that matches, however much
    #[arg(long, conflicts_with = "limit")]
    pub all: bool,
    /// Only events with all these words in their reason, command, caller or names
    #[arg(long, value_name = "TEXT")]
    pub words: Option<String>,
    /// Go on with new events as they happen
    #[arg(short, long, short_alias = 'w', alias = "watch", conflicts_with_all = ["at", "until"])]
    pub follow: bool,
    /// How fresh.
    #[command(flatten)]
    pub freshness: Freshness,
}

/// At most one of them.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct SubjectOption {
    /// Of one address
    #[arg(long, value_name = "ADDRESS")]
    pub ip: Option<String>,
    /// Of one pod, as NAMESPACE/NAME
    #[arg(long, value_name = "POD")]
    pub pod: Option<PodName>,
    /// Of one node
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Of one claim, as [CLUSTER/]NAMESPACE/POD
    #[arg(long, value_name = "NAME", value_parser = crate::claim::name::parse)]
    pub claim: Option<String>,
    /// Of one ENI
    #[arg(long, value_name = "ID")]
    pub eni: Option<String>,
    /// Of one vSwitch
    #[arg(long, value_name = "NAME")]
    pub vswitch: Option<String>,
}

// === impl SubjectOption ===

impl SubjectOption {
    fn to_wire(&self) -> Option<Subject> {
        None.or_else(|| self.ip.clone().map(Subject::Address))
            .or_else(|| self.pod.as_ref().map(|pod| Subject::Pod(pod.to_string())))
            .or_else(|| self.node.clone().map(Subject::Node))
            .or_else(|| self.claim.clone().map(Subject::Claim))
            .or_else(|| self.eni.clone().map(Subject::Eni))
            .or_else(|| self.vswitch.clone().map(Subject::Vswitch))
    }
}

impl SubjectOption {
    /// The row that a table shows of each event, for subjects that are a row.
    fn row(&self) -> Option<(&'static str, String)> {
        // Rows have the usual spelling; what is no address the server refuses.
        let usual = |text: &String| parse::address(text).map_or(text.clone(), |at| at.to_string());
        let address = self.ip.as_ref().map(|text| ("address", usual(text)));
        let claim = self.claim.clone().map(|claim| ("claim", claim));
        address.or(claim)
    }
}

// === impl History ===

impl History {
    /// The newest that match, or page after page from the oldest on.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.words.is_some() || self.subject.eni.is_some() {
            session.check_release("ignore --words and --eni").await?;
        }
        if !self.follow && self.since.is_some_and(|since| since > Moment::now()) {
            note(
                "berthctl: --since is in the future; choose an earlier time, or wait with --follow",
            );
        }
        let answer = match self.all {
            true => everything(session, self.request()).await?,
            false => self.newest(session).await?,
        };
        let events = Events {
            answer,
            only: self.subject.row(),
        };
        match self.follow {
            true => follow::follow(session, self.request(), events).await,
            false => Ok(Box::new(events)),
        }
    }

    /// A search for words may take many pages.
    async fn newest(&self, session: &Session) -> Result<v1::ListHistoryResponse, Error> {
        let mut request = v1::ListHistoryRequest {
            page_size: self.limit,
            newest_first: true,
            ..self.request()
        };
        let mut all = session.client().list_history(request.clone()).await?;
        while !all.next_page_token.is_empty() && all.groups.len() < self.limit as usize {
            request.page_size = self.limit - all.groups.len() as u32;
            request.page_token = all.next_page_token;
            let page = session.client().list_history(request.clone()).await?;
            all.groups.extend(page.groups);
            (all.more, all.next_page_token) = (page.more, page.next_page_token);
        }
        all.groups.reverse();
        Ok(all)
    }

    fn request(&self) -> v1::ListHistoryRequest {
        v1::ListHistoryRequest {
            subject: self.subject.to_wire(),
            from_wall_ms: self.since.map_or(0, |moment| moment.0),
            until_wall_ms: self.at.or(self.until).map_or(0, |moment| moment.0),
            after_revision: 0,
            page_size: PAGE_SIZE,
            newest_first: false,
            stale: self.freshness.stale,
            words: self.words.clone().unwrap_or_default(),
            page_token: String::new(),
        }
    }
}

async fn everything(
    session: &Session,
    mut request: v1::ListHistoryRequest,
) -> Result<v1::ListHistoryResponse, Error> {
    let mut groups: Vec<v1::EventGroup> = Vec::new();
    loop {
        let mut page = session.client().list_history(request.clone()).await?;
        let goes_on = advance(&mut request, &page);
        let was_few = groups.len() < MANY_EVENTS;
        groups.append(&mut page.groups);
        if goes_on && was_few && groups.len() >= MANY_EVENTS {
            note(&format!(
                "berthctl: more than {MANY_EVENTS} events match, and --all reads them into memory first; narrow them with --since, --until or a subject"
            ));
        }
        if !goes_on {
            return Ok(v1::ListHistoryResponse {
                groups,
                more: false,
                ..page
            });
        }
    }
}

/// Makes the request ask for what follows this page; whether there is more already. Release 0.1.0 gives no page tokens.
fn advance(request: &mut v1::ListHistoryRequest, page: &v1::ListHistoryResponse) -> bool {
    let before = request.after_revision;
    let last = page.groups.last().map_or(before, |group| group.revision);
    request.after_revision = before.max(if page.more { last } else { page.revision });
    request.page_token.clone_from(&page.next_page_token);
    page.more && (last > before || !page.next_page_token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::SubjectOption;

    /// Promise: a table shows the address that was asked for, however it was written.
    #[test]
    fn rows_of_any_spelling() {
        for ip in ["fd00::7", " [FD00:0::0007]/64"] {
            let subject = SubjectOption {
                eni: None,
                ip: Some(ip.into()),
                pod: None,
                node: None,
                claim: None,
                vswitch: None,
            };
            assert_eq!(subject.row(), Some(("address", "fd00::7".into())));
        }
    }
}
