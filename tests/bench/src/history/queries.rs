//! Sends the benchmark's history queries, each about a random time and subject.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_loadtest::random::mix;
use berth_loadtest::recorder::Latency;
use berth_loadtest::setup::{Prepared, failed};
use berth_loadtest::target::{Target, request};
use berth_loadtest::{Error, load};
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;

use super::latency_or_error;
use super::week::{self, DAYS, SUBNETS, Week, map};

#[derive(Clone, Copy)]
enum Query {
    WhoHeld,
    Pod,
    Node { days: u64 },
    Map,
    Holdings,
    FirstPage(Scope),
}

/// The filter for a query that fetches the first page of history events. The generated history
/// contains one job that runs only rarely. Every filter except `Node` selects that job's events.
#[derive(Clone, Copy)]
enum Scope {
    Node,
    Namespace,
    Workload,
    VSwitch,
}

const RARE: &str = "rare";
const RARE_VSWITCH: &str = "storm-0";
/// The page size for first-page queries, the same as `berthctl history` uses.
const FIRST_PAGE_SIZE: u32 = 200;

/// The queries to benchmark, each with its name and how many times it is measured. The background
/// clients that query during the ADD rounds use only the first five.
const QUERIES: [(&str, Query, u64); 10] = [
    ("who held an address", Query::WhoHeld, 2_000),
    ("all events of a pod", Query::Pod, 500),
    ("a day of a node", Query::Node { days: 1 }, 200),
    ("a past map of a /16", Query::Map, 200),
    ("a week's holdings of an address", Query::Holdings, 2_000),
    ("all events of a node", Query::Node { days: DAYS }, 20),
    ("first page of a node", Query::FirstPage(Scope::Node), 100),
    (
        "first page of a namespace",
        Query::FirstPage(Scope::Namespace),
        100,
    ),
    (
        "first page of a workload",
        Query::FirstPage(Scope::Workload),
        100,
    ),
    (
        "first page of a vSwitch",
        Query::FirstPage(Scope::VSwitch),
        100,
    ),
];

#[derive(Clone)]
pub(super) struct QueryClient {
    client: Client,
    prepared: Arc<Prepared>,
    week: Week,
}

impl QueryClient {
    pub fn new(prepared: &Arc<Prepared>, week: Week) -> Self {
        Self {
            client: prepared.client.clone(),
            prepared: Arc::clone(prepared),
            week,
        }
    }

    /// Measures the latency of each kind of query, sending one query at a time.
    pub async fn each_kind(&self) -> Result<BTreeMap<&'static str, Latency>, Error> {
        let mut all = BTreeMap::new();
        for (name, question, times) in QUERIES {
            all.insert(
                name,
                latency_or_error(
                    load::counted(Repeated(self.clone(), question), 1, times, Rc::default()).await,
                )?,
            );
        }
        Ok(all)
    }

    /// Runs `clients` clients that send queries until `done` is set. Each client has its own
    /// connection.
    pub async fn until(
        &self,
        clients: u64,
        pause_ms: u64,
        seed: u64,
        done: &AtomicBool,
    ) -> Result<(), Error> {
        let run_client = async |client_index: u64| {
            let asker = Self {
                client: Client::new(Options {
                    endpoints: vec![self.prepared.leader.clone()],
                    ..self.prepared.options.clone()
                })
                .map_err(|source| failed("connect", source))?,
                ..self.clone()
            };
            for number in
                (mix(seed + client_index) >> 1..).take_while(|_| !done.load(Ordering::Relaxed))
            {
                let next =
                    tokio::time::sleep(Duration::from_millis(mix(number) % (2 * pause_ms + 1)));
                asker.ask(QUERIES[number as usize % 5].1, number).await?;
                next.await;
            }
            Ok(())
        };
        let ended = futures::future::try_join_all((0..clients).map(run_client)).await;
        ended.map(drop)
    }

    async fn ask(&self, question: Query, number: u64) -> Result<(), Error> {
        let Week {
            pods,
            first_wall_ms,
            span_ms,
            ..
        } = self.week;
        let random = mix(number);
        let pod = random % pods;
        let before_end = |left_ms: u64| first_wall_ms + mix(random) % (span_ms - left_ms + 1);
        let answer = match question {
            Query::WhoHeld => {
                let address = Ipv4Addr::from_bits(10 << 24 | (random % (SUBNETS << 16)) as u32);
                week::holder(&self.client, address, before_end(0))
                    .await
                    .map(drop)
            }
            Query::Pod => self.events(Subject::Pod(week::name(pod)), 0, 0).await,
            Query::Node { days } => {
                let length_ms = span_ms * days / DAYS;
                let node = Subject::Node(request(&self.prepared, pod).node);
                self.events(
                    node,
                    before_end(length_ms),
                    before_end(length_ms) + length_ms,
                )
                .await
            }
            Query::FirstPage(scope) => return self.first_page(scope, pod).await,
            Query::Map => self
                .client
                .get_address_map(map(random % SUBNETS, before_end(0)))
                .await
                .map(drop),
            Query::Holdings => {
                let address = week::address(pod);
                let held = week::holdings(
                    &self.client,
                    address,
                    first_wall_ms,
                    first_wall_ms + span_ms,
                )
                .await;
                if held
                    .as_ref()
                    .is_ok_and(|held| !held.contains(&week::name(pod)))
                {
                    return Err(Error::Refused(format!(
                        "the holdings of {address} lack {}",
                        week::name(pod)
                    )));
                }
                held.map(drop)
            }
        };
        answer.map_err(|source| failed("query the history", source))
    }

    async fn first_page(&self, scope: Scope, pod: u64) -> Result<(), Error> {
        let mut asked = v1::ListHistoryRequest {
            page_size: FIRST_PAGE_SIZE,
            newest_first: true,
            ..Default::default()
        };
        match scope {
            Scope::Node => asked.subject = Some(Subject::Node(request(&self.prepared, pod).node)),
            Scope::Namespace => asked.namespace = RARE.into(),
            Scope::Workload => asked.holders.get_or_insert_default().workload = RARE.into(),
            Scope::VSwitch => asked.holders.get_or_insert_default().vswitch = RARE_VSWITCH.into(),
        }
        let page = self
            .client
            .list_history(asked)
            .await
            .map_err(|source| failed("query the history", source))?;
        if page.groups.len() < FIRST_PAGE_SIZE as usize {
            return Err(Error::Refused(format!(
                "a first page has only {} events; check that this release's berth-long-history wrote the data",
                page.groups.len()
            )));
        }
        Ok(())
    }

    /// Fetches all of a subject's events in the given period, page by page.
    async fn events(
        &self,
        subject: Subject,
        from_wall_ms: u64,
        until_wall_ms: u64,
    ) -> Result<(), berth_client::Error> {
        let mut request = v1::ListHistoryRequest {
            subject: Some(subject),
            from_wall_ms,
            until_wall_ms,
            page_size: 500,
            ..Default::default()
        };
        loop {
            request.page_token = self
                .client
                .list_history(request.clone())
                .await?
                .next_page_token;
            if request.page_token.is_empty() {
                return Ok(());
            }
        }
    }
}

/// One kind of query, as the target of a load.
#[derive(Clone)]
struct Repeated(QueryClient, Query);

impl Target for Repeated {
    async fn perform(&self, number: u64) -> Result<(), String> {
        self.0
            .ask(self.1, number)
            .await
            .map_err(|error| error.to_string())
    }
}
