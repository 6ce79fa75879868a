//! Takes facts as Berth's servers do, and can be looked into: one list per cluster, the newest epoch's, and an older
//! source is refused.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use berth_proto::v1::checks_server::ChecksServer;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::facts_server::{Facts, FactsServer};
use berth_proto::v1::{FactsAck, FactsBegin, FactsReport, PodFact};
use futures::Stream;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::picture::{Picture, of_fact};
use crate::troubles::Troubles;

/// A server that only takes facts, until it is dropped.
pub struct Sink {
    endpoint: String,
    memory: Memory,
    troubles: Troubles,
    task: JoinHandle<()>,
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<SinkState>>);

#[derive(Default)]
struct SinkState {
    /// The one stream that may speak.
    stream: usize,
    epoch: u64,
    /// The list under way; None once it is complete.
    coming: Option<Picture>,
    /// None until a list was complete.
    current: Option<Picture>,
    begun: Vec<FactsBegin>,
    refused: Vec<FactsBegin>,
    /// Sources that ended their stream in good order.
    ended: usize,
    pods: HashMap<String, PodFact>,
}

impl Sink {
    /// Listens, and knows nothing.
    pub async fn start() -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", socket.local_addr().expect("an address"));
        let (memory, troubles) = (Memory::default(), Troubles::default());
        let served = Server::builder()
            .add_service(FactsServer::new(memory.clone()))
            .add_service(ChecksServer::new(troubles.clone()))
            .serve_with_incoming(TcpListenerStream::new(socket));
        let task = tokio::spawn(async { served.await.expect("served") });
        Self {
            endpoint,
            memory,
            troubles,
            task,
        }
    }

    /// What it says is wrong; nothing at first.
    pub fn troubles(&self) -> &Troubles {
        &self.troubles
    }

    /// "http://127.0.0.1:40123"
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// What is true as far as it was told; None before a first list is complete.
    pub fn picture(&self) -> Option<Picture> {
        self.memory.state().current.clone()
    }

    /// Every stream that was accepted, in order.
    pub fn begun(&self) -> Vec<FactsBegin> {
        self.memory.state().begun.clone()
    }

    /// Every stream that was refused because a newer epoch had begun.
    pub fn refused(&self) -> Vec<FactsBegin> {
        self.memory.state().refused.clone()
    }

    /// The last report of a pod with this name.
    pub fn pod(&self, name: &str) -> Option<PodFact> {
        self.memory.state().pods.get(name).cloned()
    }

    /// How many streams were ended by their source in good order.
    pub fn ended(&self) -> usize {
        self.memory.state().ended
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Memory {
    fn state(&self) -> MutexGuard<'_, SinkState> {
        self.0.lock()
    }

    /// The stream's number, if it may speak.
    fn begin(&self, begin: FactsBegin) -> Result<usize, Status> {
        let mut state = self.state();
        if begin.epoch < state.epoch {
            state.refused.push(begin);
            return Err(Status::invalid_argument("another source has begun"));
        }
        state.epoch = begin.epoch;
        state.stream += 1;
        state.coming = Some(Picture::new());
        state.begun.push(begin);
        Ok(state.stream)
    }

    fn take(&self, stream: usize, report: &FactsReport) -> Result<FactsAck, Status> {
        let mut state = self.state();
        if state.stream != stream {
            return Err(Status::invalid_argument("another source has begun"));
        }
        match report.report.as_ref().expect("a report") {
            Report::Synced(_) => state.current = state.coming.take(),
            fact => state.apply(fact),
        }
        let version = report.version;
        Ok(FactsAck {
            version,
            clock_ms: 0,
        })
    }

    async fn listen(self, stream: usize, mut reports: Streaming<FactsReport>, acks: Acks) {
        loop {
            let answer = match reports.message().await {
                Ok(Some(report)) => self.take(stream, &report),
                Ok(None) => {
                    self.state().ended += 1;
                    return;
                }
                Err(_) => return,
            };
            let is_over = answer.is_err();
            if acks.send(answer).is_err() || is_over {
                return;
            }
        }
    }
}

type Acks = mpsc::UnboundedSender<Result<FactsAck, Status>>;

#[tonic::async_trait]
impl Facts for Memory {
    type ReportStream = Pin<Box<dyn Stream<Item = Result<FactsAck, Status>> + Send>>;

    async fn report(
        &self,
        request: Request<Streaming<FactsReport>>,
    ) -> Result<Response<Self::ReportStream>, Status> {
        let mut reports = request.into_inner();
        let first = reports.message().await?.unwrap_or_default();
        let Some(Report::Begin(begin)) = first.report else {
            return Err(Status::invalid_argument("a stream starts with begin"));
        };
        let stream = self.begin(begin)?;
        let (acks, answer) = mpsc::unbounded_channel();
        let version = first.version;
        drop(acks.send(Ok(FactsAck {
            version,
            clock_ms: 0,
        })));
        tokio::spawn(self.clone().listen(stream, reports, acks));
        Ok(Response::new(Box::pin(UnboundedReceiverStream::new(
            answer,
        ))))
    }
}

impl SinkState {
    /// To the list under way; a list that is complete takes changes itself.
    fn apply(&mut self, fact: &Report) {
        if let Report::Pod(pod) = fact {
            self.pods.insert(pod.name.clone(), pod.clone());
        }
        let Some((name, text)) = of_fact(fact) else {
            return;
        };
        let Some(list) = self.coming.as_mut().or(self.current.as_mut()) else {
            return;
        };
        match text {
            Some(text) => list.insert(name, text),
            None => list.remove(&name),
        };
    }
}
