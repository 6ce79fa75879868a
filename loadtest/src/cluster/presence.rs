//! Marks a run as active, so that `berth-loadtest clean` leaves its objects alone. The run keeps an
//! empty `ReportFacts` stream open, and `clean` asks the servers which streams are open. This needs
//! no clock and adds nothing to the ledger's history.

use std::thread::JoinHandle;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{FactsAck, FactsBegin, FactsReport};
use futures::{StreamExt, stream};
use tokio::sync::oneshot;
use tonic::Streaming;

use crate::error::{Error, failed};

/// The pause before a closed stream is opened again, for example after a leader change.
const REOPEN_AFTER: Duration = Duration::from_millis(100);

/// Marks a run as active by keeping a stream to the servers open, until this value is dropped. The
/// stream has its own thread, because a busy run would not answer the server's pings in time.
#[derive(Debug)]
pub(super) struct Presence(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Presence {
    /// Opens the stream under the given cluster name, and returns once the leader has accepted it.
    pub(super) async fn start(client: Client, cluster: String) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (alive, dropped) = oneshot::channel();
        let (opened, first) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = dropped => {}
                    () = keep_open(&client, &cluster, opened) => {}
                }
            });
        });
        let presence = Self(Some((alive, thread)));
        match first.await.map_err(std::io::Error::other)? {
            Some(source) => Err(failed(
                "start a load test, which needs an administrator's rights",
                source,
            )),
            None => Ok(presence),
        }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.0.take() {
            drop(alive);
            drop(thread.join());
        }
    }
}

async fn keep_open(
    client: &Client,
    cluster: &str,
    opened: oneshot::Sender<Option<berth_client::Error>>,
) {
    let mut stream = open(client, cluster).await;
    drop(opened.send(stream.as_ref().err().cloned()));
    loop {
        if let Ok(mut acks) = stream {
            while let Ok(Some(_)) = acks.message().await {}
        }
        tokio::time::sleep(REOPEN_AFTER).await;
        stream = open(client, cluster).await;
    }
}

async fn open(client: &Client, cluster: &str) -> Result<Streaming<FactsAck>, berth_client::Error> {
    let begin = FactsReport {
        version: 1,
        report: Some(Report::Begin(FactsBegin {
            cluster: cluster.to_owned(),
            source: "loadtest".into(),
            epoch: 1,
            ..Default::default()
        })),
    };
    let reports = || stream::iter([begin.clone()]).chain(stream::pending());
    client.report_facts(reports).await
}
