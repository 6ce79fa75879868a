//! Checks whether the machines whose Node objects were deleted are still running.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use berth_conventions::rebuild::CURRENT;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::apis::Apis;
use super::observe::Round;
use super::{copy, nodes};
use crate::runner::TaskError;

/// The ports on which a machine is probed: those of the kubelet and of berthd.
const PORTS: [u16; 2] = [10250, 7400];
/// The timeout for connecting to one port and receiving its TLS certificate.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The most probes that run concurrently.
const PROBES_AT_ONCE: usize = 512;

/// The result of the slow checks that the operator makes only before a rebuild.
pub struct Probe {
    /// The machines that are still running although their Nodes were deleted. The probe checks
    /// every node that is listed in the operator's copy of the ledger. It also checks the nodes on
    /// which the servers last ran.
    pub running_machines: Vec<String>,
    /// True if the ConfigMap `berth-copy` describes Secrets that do not exist.
    pub lacks_secrets: bool,
}

pub async fn run(apis: &Apis, round: &Round) -> Result<Probe, TaskError> {
    let copied = match round.objects.copy.copy(CURRENT) {
        Some(copy) => copy::nodes(apis, &copy).await?,
        None => Some(BTreeMap::new()),
    };
    let lacks_secrets = copied.is_none();
    let mut machines = copied.unwrap_or_default();
    let hosts = round.facts.record.hosts.values();
    machines.extend(hosts.map(|host| (host.node.clone(), host.addresses.clone())));
    Ok(Probe {
        running_machines: find_running(machines, &round.objects.nodes).await,
        lacks_secrets,
    })
}

/// Returns the `machines` that are still running although they have no Node. A machine counts as
/// running if one of its addresses answers with that machine's TLS certificate. Addresses that now
/// belong to existing Nodes are skipped.
async fn find_running(
    machines: BTreeMap<String, Vec<String>>,
    existing: &[Arc<Node>],
) -> Vec<String> {
    let taken = BTreeSet::from_iter(existing.iter().flat_map(|node| nodes::addresses(node)));
    let names = BTreeSet::from_iter(
        existing
            .iter()
            .filter_map(|node| node.metadata.name.as_ref()),
    );
    let mut probes = Vec::new();
    for (name, addresses) in machines.iter().filter(|(name, _)| !names.contains(name)) {
        for address in addresses
            .iter()
            .filter(|text| !taken.contains(*text))
            .filter_map(|text| text.parse().ok())
        {
            probes.extend(PORTS.map(|port| answers_as(name, SocketAddr::new(address, port))));
        }
    }
    let answers: Vec<_> = stream::iter(probes)
        .buffered(PROBES_AT_ONCE)
        .collect()
        .await;
    answers.into_iter().flatten().collect()
}

async fn answers_as(node: &str, address: SocketAddr) -> Option<String> {
    let certificate = timeout(ANSWER_WITHIN, certificate_at(address))
        .await
        .ok()??;
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    let name = parsed
        .subject()
        .iter_common_name()
        .next()?
        .as_str()
        .ok()?
        .to_lowercase();
    // Extract the host name from the common name. A kubelet with a self-signed certificate appends
    // "@" and a timestamp, and may use its short host name.
    let host = name.trim_start_matches("system:node:").split('@').next()?;
    let is_itself =
        host == node || Some(host) == node.split('.').next() || name.starts_with("member/berth-");
    is_itself.then(|| node.to_owned())
}

/// Returns the TLS certificate that the server at `address` presents. The handshake is aborted as
/// soon as the certificate arrives.
async fn certificate_at(address: SocketAddr) -> Option<CertificateDer<'static>> {
    let recorder = Arc::new(CertificateRecorder::default());
    let builder = ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .ok()?;
    let config = builder
        .dangerous()
        .with_custom_certificate_verifier(recorder.clone())
        .with_no_client_auth();
    let socket = TcpStream::connect(address).await.ok()?;
    drop(
        TlsConnector::from(Arc::new(config))
            .connect(address.ip().into(), socket)
            .await,
    );
    recorder.0.get().cloned()
}

/// A TLS verifier that records the server's certificate and then aborts the handshake. The
/// certificate is not verified: a forged one can only make a dead machine look alive, which delays
/// the rebuild.
#[derive(Debug, Default)]
struct CertificateRecorder(OnceLock<CertificateDer<'static>>);

impl ServerCertVerifier for CertificateRecorder {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.get_or_init(|| end_entity.clone().into_owned());
        Err(Error::HandshakeNotComplete)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::HandshakeNotComplete)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::HandshakeNotComplete)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
mod tests;
