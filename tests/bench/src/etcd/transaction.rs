//! A load target that sends create-if-absent transactions over a single connection directly to
//! etcd's leader.

use std::sync::Arc;
use std::time::Duration;

use berth_client::{Certificates, Channel, Options, Pem};
use berth_loadtest::Error;
use berth_loadtest::random::mix;
use berth_loadtest::report::elections::Server;
use berth_loadtest::target::Target;
use prost::Message;
use tokio::time::{Instant, sleep};

use crate::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{
    Compare, PutRequest, RequestOp, StatusRequest, StatusResponse, TxnRequest, TxnResponse,
};

/// The size of each key. It is chosen together with `VALUE_BYTES`, so that a transaction is about
/// as large as an ADD. Note that the transaction contains the key twice.
const KEY_BYTES: usize = 40;
/// The size of each value, chosen so that a transaction is about as large as an ADD.
const VALUE_BYTES: usize = 200;
/// The longest wait for etcd to have a leader. A cluster that was just started normally elects one
/// in about a second.
const ELECTED_WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct EtcdCreate {
    channel: Channel,
    about: Arc<EtcdInfo>,
}

struct EtcdInfo {
    run: u64,
    version: String,
    term: u64,
    members: usize,
}

// === impl EtcdCreate ===

impl EtcdCreate {
    pub(crate) async fn connect(servers: Options, run: u64) -> Result<Self, Error> {
        let endpoints = &servers.endpoints;
        let pem = certificates(&servers)?;
        let until = Instant::now() + ELECTED_WITHIN;
        loop {
            match leader(endpoints, pem.as_deref()).await {
                Ok((channel, status)) => {
                    let members = endpoints.len();
                    let about = Arc::new(EtcdInfo {
                        run,
                        version: status.version,
                        term: status.raft_term,
                        members,
                    });
                    return Ok(Self { channel, about });
                }
                Err(reason) if Instant::now() > until => {
                    return Err(Error::Unreachable {
                        endpoints: endpoints.join(","),
                        reason,
                    });
                }
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    pub(crate) fn version(&self) -> &str {
        &self.about.version
    }

    /// Returns etcd's raft term at the time when the load began.
    pub(crate) fn term(&self) -> u64 {
        self.about.term
    }

    pub(crate) fn members(&self) -> usize {
        self.about.members
    }

    pub(crate) fn payload_bytes(&self) -> usize {
        self.request(1).encoded_len()
    }

    fn request(&self, number: u64) -> TxnRequest {
        let key =
            format!("/ipam/addresses/{:08x}{number:016x}", self.about.run as u32).into_bytes();
        debug_assert_eq!(key.len(), KEY_BYTES);
        let value: Vec<u8> = (0..VALUE_BYTES / 8)
            .flat_map(|part| mix(number.wrapping_add(part as u64)).to_le_bytes())
            .collect();
        TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Create as i32,
                key: key.clone(),
                target_union: Some(TargetUnion::CreateRevision(0)),
            }],
            success: vec![RequestOp {
                request: Some(Request::RequestPut(PutRequest { key, value })),
            }],
            failure: Vec::new(),
        }
    }
}

impl Target for EtcdCreate {
    async fn perform(&self, number: u64) -> Result<(), String> {
        let request = tonic::Request::new(self.request(number));
        let answer = self
            .channel
            .clone()
            .unary::<TxnResponse>("/etcdserverpb.KV/Txn", request)
            .await;
        match answer {
            Ok(answer) if answer.get_ref().succeeded => Ok(()),
            Ok(_) => Err("the key was there".to_owned()),
            Err(status) => Err(format!("{:?}", status.code())),
        }
    }
}

impl Server for EtcdCreate {
    async fn leader(&self) -> Option<(u64, String)> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        let status = client.status(StatusRequest {}).await.ok()?.into_inner();
        (status.leader != 0).then(|| (status.raft_term, format!("{:x}", status.leader)))
    }
}

fn certificates(servers: &Options) -> Result<Option<Arc<Pem>>, Error> {
    let read = |files| Certificates::read(files, ["tls-ca", "tls-cert", "tls-key"]);
    let read = servers.tls.clone().map(read).transpose();
    Ok(read
        .map_err(|source| berth_loadtest::setup::failed("read certificates", source))?
        .map(|files| files.current()))
}

/// Finds etcd's leader among `endpoints`, and returns a connection to it together with its status.
async fn leader(
    endpoints: &[String],
    pem: Option<&Pem>,
) -> Result<(Channel, StatusResponse), String> {
    let mut last = "none of these etcd members is the leader".to_owned();
    for endpoint in endpoints {
        match status(endpoint, pem).await {
            Ok((channel, status)) => {
                let member = status.header.map_or(0, |header| header.member_id);
                if status.leader != 0 && status.leader == member {
                    return Ok((channel, status));
                }
            }
            Err(reason) => last = reason,
        }
    }
    Err(last)
}

async fn status(endpoint: &str, pem: Option<&Pem>) -> Result<(Channel, StatusResponse), String> {
    let channel = Channel::connect(endpoint, pem)
        .await
        .map_err(|error| error.to_string())?;
    let answer = MaintenanceClient::new(channel.clone())
        .status(StatusRequest {})
        .await
        .map_err(|status| status.to_string())?;
    Ok((channel, answer.into_inner()))
}
