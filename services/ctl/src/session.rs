//! The cluster as the command line names it: one client for whoever leads, and one per endpoint for what each says of itself.

use std::time::Duration;

use berth_client::{Client, Options};
use berth_proto::v1;
use tokio::task::JoinHandle;

use crate::connection::{Connection, TIMEOUT};
use crate::error::Error;
use crate::output::Format;
use crate::output::listing::Listing;

/// The most that the servers give at once; a longer list takes more calls.
pub const PAGE_SIZE: u32 = 500;

/// How long whoever says nothing waits for the nodes' agents to give back what they were lent: they hear of it within 15 s.
const LENT_BACK: Duration = Duration::from_secs(30);

/// What every command is given.
#[derive(Debug)]
pub struct Session {
    client: Client,
    connection: Connection,
    format: Format,
    listing: Listing,
}

// === impl Session ===

impl Session {
    /// Checks the options; connects to nobody yet.
    pub fn open(connection: &Connection, format: Format) -> Result<Self, Error> {
        let tls = connection.to_context().tls()?;
        let options = Options {
            tls,
            tunnels: connection.tunnels.clone(),
            hosts_file: connection.hosts_file.clone(),
            deadline: connection.timeout,
            // Who mistyped an endpoint wants to hear of it at once.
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

    /// The same, for a command that shows only a part of its list.
    pub fn with(self, listing: Listing) -> Self {
        Self { listing, ..self }
    }

    /// Which part of a list is shown.
    pub fn listing(&self) -> &Listing {
        &self.listing
    }

    /// How it reaches the cluster.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Asks whoever leads.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The same, for what node agents may have to make room for first.
    pub fn patient_client(&self) -> Client {
        let is_default = self.connection.timeout == TIMEOUT;
        self.client.within(if is_default {
            LENT_BACK
        } else {
            self.connection.timeout
        })
    }

    /// How the answer will be printed.
    pub fn format(&self) -> Format {
        self.format
    }

    /// As given.
    pub fn endpoints(&self) -> &[String] {
        &self.connection.endpoints
    }

    /// Servers before cluster version 5 know no masks: they would reset what is not named.
    pub async fn check_masks(&self) -> Result<(), Error> {
        self.check_release("reset the settings that you did not specify")
            .await
    }

    /// Refuses a leader of release 0.1.0, and says what it would do wrong.
    pub async fn check_release(&self, mistake: &str) -> Result<(), Error> {
        self.check_version(5, mistake).await
    }

    /// Servers before cluster version 7 do not know a vSwitch's `outside`.
    pub async fn check_outside(&self) -> Result<(), Error> {
        self.check_version(7, "ignore the settings for masquerading and announcing")
            .await
    }

    async fn check_version(&self, needed: u32, mistake: &str) -> Result<(), Error> {
        let first = self.client.cluster_status(Default::default()).await?;
        let leads = |member: &&v1::Member| member.id == first.leader_id;
        let leader = first.members.iter().find(leads);
        let endpoint = leader.map(|member| member.client_endpoint.clone());
        let highest = match endpoint.filter(|_| first.leader_id != first.member_id) {
            Some(endpoint) => self.cluster_status_of(&endpoint).await?.highest_version,
            None => first.highest_version,
        };
        match highest < needed {
            false => Ok(()),
            true => Err(Error::NothingFound {
                what: format!("the leader runs an older Berth release, which would {mistake}"),
                next: "upgrade the servers first, or use the berthctl version that matches them"
                    .into(),
            }),
        }
    }

    /// What every endpoint given says of itself.
    pub async fn each_cluster_status(
        &self,
    ) -> Vec<(String, Result<v1::ClusterStatusResponse, Error>)> {
        // All at once: the time limit is of the whole command, and those that are away use all of it.
        let asked = self.client.each().into_iter().map(|(endpoint, client)| {
            let asking = async move { client.cluster_status(Default::default()).await };
            (endpoint, tokio::spawn(asking))
        });
        gathered(asked.collect()).await
    }

    /// What each of these endpoints says of itself, all asked at once.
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
        Ok(gathered(asked).await)
    }

    /// What this endpoint says of itself.
    pub async fn cluster_status_of(
        &self,
        endpoint: &str,
    ) -> Result<v1::ClusterStatusResponse, Error> {
        let client = self.client.only(endpoint)?;
        Ok(client.cluster_status(v1::ClusterStatusRequest {}).await?)
    }
}

/// Every endpoint's answer, in the order asked.
pub type Answers<R> = Vec<(String, Result<R, Error>)>;

async fn gathered<R>(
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
