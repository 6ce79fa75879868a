//! The connection to the cluster that the command line specifies. Commands use it to call the
//! leader, or to query individual servers about their own state.

use std::time::Duration;

use berth_client::{Client, Options, PagedRequest};
use berth_proto::v1;
use tokio::task::JoinHandle;

use crate::connection::{Connection, TIMEOUT};
use crate::error::Error;
use crate::output::Format;
use crate::output::listing::Listing;
use crate::output::progress::Progress;
use crate::output::view::List;

/// The largest page size that the servers accept. A longer list takes several requests.
pub const PAGE_SIZE: u32 = 500;

/// The default timeout for requests that have to wait for the nodes' agents.
///
/// The servers lend addresses to the agents, so that pods can start while there is no leader. Some
/// requests can only finish after the agents have returned those addresses. An agent learns of such
/// a request within 15 s.
const LENT_RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The context in which every command runs: the client for the cluster, the connection options and
/// the output options.
#[derive(Debug)]
pub struct Session {
    client: Client,
    connection: Connection,
    format: Format,
    listing: Listing,
}

// === impl Session ===

impl Session {
    /// Validates the connection options and creates the client. No connection is opened yet.
    pub fn open(connection: &Connection, format: Format) -> Result<Self, Error> {
        let tls = connection.to_context().tls()?;
        let options = Options {
            tls,
            tunnels: connection.tunnels.clone(),
            hosts_file: connection.hosts_file.clone(),
            deadline: connection.timeout,
            // Fail at once if no server is reachable, so that a user who mistyped an endpoint does
            // not have to wait.
            wait_for_server: false,
            traceparent: std::env::var("TRACEPARENT").ok(),
            ..Options::endpoints(&connection.endpoints)
        };
        Ok(Self {
            client: Client::new(options)?,
            connection: connection.clone(),
            format,
            listing: Listing::default(),
        })
    }

    /// Returns the session with the given options for filtering, sorting and limiting lists.
    pub fn with_listing(self, listing: Listing) -> Self {
        Self { listing, ..self }
    }

    /// Returns the user's options for filtering, sorting and limiting lists.
    pub fn listing(&self) -> &Listing {
        &self.listing
    }

    /// Returns how many items to request per page. If the user passed `--limit` and neither filters
    /// nor sorts, only as many items are requested as the output needs.
    pub fn page_size(&self) -> u32 {
        let needed = self
            .listing
            .first_needed()
            .filter(|_| self.listing.filters().is_empty());
        needed.map_or(PAGE_SIZE, |count| count.min(PAGE_SIZE as usize) as u32)
    }

    /// Fetches the pages of a list that the command prints, and shows its progress. Stops early
    /// once there are enough items for `--limit`.
    pub async fn fetch_list<R: PagedRequest>(&self, request: R) -> Result<List<R::Item>, Error> {
        let mut list = List::new(Vec::new(), 0);
        let mut pages = self.client().pages(request);
        let mut progress = Progress::start();
        while let Some(page) = pages.next().await? {
            let rows = R::rows(page);
            list.extend(rows.items, rows.revision);
            if self.listing.is_enough(list.items.len()) {
                break;
            }
            progress.show(format_args!("read {} items", list.items.len()));
        }
        Ok(list)
    }

    /// Returns the options for connecting to the cluster.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the client, which finds the leader automatically.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a client with a longer default timeout. Use it for requests that may have to wait
    /// until the nodes' agents return the addresses that were lent to them. If the user changed
    /// `--timeout`, that value is used instead.
    pub fn client_with_long_timeout(&self) -> Client {
        let is_default = self.connection.timeout == TIMEOUT;
        self.client.within(if is_default {
            LENT_RETURN_TIMEOUT
        } else {
            self.connection.timeout
        })
    }

    /// Returns the output format that the user chose.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the server endpoints as they were configured, without any that were discovered.
    pub fn endpoints(&self) -> &[String] {
        &self.connection.endpoints
    }

    /// Requests the cluster status from each configured endpoint, and returns each server's own
    /// answer.
    pub async fn each_cluster_status(
        &self,
    ) -> Vec<(String, Result<v1::ClusterStatusResponse, Error>)> {
        // Query all endpoints concurrently. The timeout applies to the whole command, so one
        // unreachable server would otherwise leave no time for the others.
        let asked = self.client.each().into_iter().map(|(endpoint, client)| {
            let asking = async move { client.cluster_status(Default::default()).await };
            (endpoint, tokio::spawn(asking))
        });
        collect_answers(asked.collect()).await
    }

    /// Sends the request `ask` to each of `endpoints` concurrently, and returns each server's own
    /// answer.
    pub async fn each<R, F, A>(&self, endpoints: &[String], ask: F) -> Result<Answers<R>, Error>
    where
        R: Send + 'static,
        F: Fn(Client) -> A,
        A: Future<Output = Result<R, berth_client::Error>> + Send + 'static,
    {
        let mut asked = Vec::new();
        for endpoint in endpoints {
            let client = self.client.only(endpoint)?;
            asked.push((endpoint.clone(), tokio::spawn(ask(client))));
        }
        Ok(collect_answers(asked).await)
    }

    /// Requests the cluster status from the server at `endpoint` only.
    pub async fn cluster_status_of(
        &self,
        endpoint: &str,
    ) -> Result<v1::ClusterStatusResponse, Error> {
        let client = self.client.only(endpoint)?;
        Ok(client.cluster_status(v1::ClusterStatusRequest {}).await?)
    }
}

/// The result from each queried endpoint, in the order in which the endpoints were given.
pub type Answers<R> = Vec<(String, Result<R, Error>)>;

async fn collect_answers<R>(
    asked: Vec<(String, JoinHandle<Result<R, berth_client::Error>>)>,
) -> Answers<R> {
    let mut answers = Vec::new();
    for (endpoint, asking) in asked {
        let answer = match asking.await {
            Ok(answer) => answer.map_err(Error::from),
            Err(stopped) => Err(Error::Stopped(stopped)),
        };
        answers.push((endpoint, answer));
    }
    answers
}
