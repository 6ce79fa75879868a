//! Issues the certificates of the servers and of the operator, and renews them long before they
//! expire. berthd waits for its first certificate, and reloads renewed ones by itself.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use super::authority::{Authority, CertificateStatus, Subject, status_by_dates};
use super::clients::Clients;
use super::secrets::{Authorities, Data, Secrets, identity, set, set_identity};
use super::signer::Signer;
use super::trouble::Trouble;
use crate::clock;
use crate::own_files::OwnFiles;
use crate::runner::Runner;

/// The lifetime of the servers' and the operator's certificates. They are renewed after two thirds
/// of it.
const LIFETIME: Duration = Duration::from_secs(90 * 24 * 3_600);
/// How often the certificates are checked, and reissued if they are old or missing. A deleted
/// Secret need not be restored sooner, because running programs are not affected by the deletion.
const RENEW_EVERY: Duration = Duration::from_secs(60);
/// The loopback names that every server certificate includes, for clients on the same machine.
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The name in the operator's own certificate. The servers record it as the author of the
/// operator's changes.
const OPERATOR_NAME: &str = "operator/berth-operator";

/// Issues and renews all certificates of one Berth cluster.
pub struct Certificates {
    kubernetes: kube::Client,
    secrets: Secrets,
    signer: Signer,
    namespace: String,
    replicas: u32,
    own: OwnFiles,
}

/// The CA bundles that this operator has distributed, and when it did so.
///
/// Each step of a CA rotation must last a minimum time. That time is measured only in memory, so a
/// wrong wall clock cannot shorten it. A new operator starts the current step's wait again.
struct Published {
    trusted: [String; 2],
    since: Instant,
    renewed_at: Instant,
}

// === impl Certificates ===

impl Certificates {
    /// Creates the certificate manager for `replicas` servers, which are named berth-0, berth-1 and
    /// so on.
    pub fn new(
        kubernetes: &kube::Client,
        namespace: &str,
        replicas: u32,
        provided: Option<String>,
        clients: Clients,
        own: OwnFiles,
    ) -> Self {
        Self {
            kubernetes: kubernetes.clone(),
            secrets: Secrets::new(kubernetes, namespace, provided),
            signer: Signer::new(kubernetes, namespace, clients),
            namespace: namespace.to_owned(),
            replicas,
            own,
        }
    }

    /// Issues the operator's own certificate, and retries until that succeeds.
    pub async fn issue_own_certificate(&self, runner: &Runner) {
        let task = runner.task("issue its own certificate");
        task.until(async || self.try_issue_own_certificate().await.map(|()| true))
            .await;
    }

    async fn try_issue_own_certificate(&self) -> Result<(), Trouble> {
        self.secrets.begin_rotation().await?;
        let authorities = self.secrets.authorities().await?;
        self.renew_own(&authorities.client)
    }

    /// Runs forever, renewing certificates when they are due and answering
    /// CertificateSigningRequests.
    pub async fn run(&self, runner: &Runner) -> Infallible {
        let mut published = None;
        let task = runner.task("check and renew certificates");
        tokio::select! {
            never = task.run(async || self.reconcile(&mut published).await) => never,
            never = self.signer.run(&self.secrets, runner) => never,
        }
    }

    /// Runs one round: distributes changed CAs, renews certificates, and advances a CA rotation
    /// whose current step has lasted long enough.
    async fn reconcile(&self, published: &mut Option<Published>) -> Result<(), Trouble> {
        self.secrets.begin_rotation().await?;
        let authorities = self.renewed_authorities().await?;
        let trusted =
            [&authorities.client, &authorities.peer].map(|authority| authority.pem.clone());
        let Some(same) = published.as_mut().filter(|last| last.trusted == trusted) else {
            self.renew(&authorities).await?;
            *published = Some(Published {
                trusted,
                since: Instant::now(),
                renewed_at: Instant::now(),
            });
            return Ok(());
        };
        if same.renewed_at.elapsed() >= RENEW_EVERY {
            self.renew(&authorities).await?;
            same.renewed_at = Instant::now();
        }
        if authorities
            .step
            .is_some_and(|step| same.since.elapsed() >= step)
        {
            self.secrets.advance_rotation().await?;
        }
        Ok(())
    }

    async fn renewed_authorities(&self) -> Result<Authorities, Trouble> {
        let found = self.secrets.authorities().await?;
        let is_good =
            |authority: &Authority| status_by_dates(&authority.pem) == CertificateStatus::Good;
        if is_good(&found.client) && is_good(&found.peer) {
            return Ok(found);
        }
        let is_clock_slow = clock::is_slow(&self.kubernetes).await;
        self.secrets.renew_authorities(is_clock_slow).await?;
        self.secrets.authorities().await
    }

    async fn renew(&self, authorities: &Authorities) -> Result<(), Trouble> {
        let is_clock_slow = clock::is_slow(&self.kubernetes).await;
        if !status_by_dates(&authorities.client.pem).is_valid() {
            warn!(
                "by this machine's clock, the client CA has expired or is not valid yet; correct the clock or, if you provided the CA, renew it"
            );
        }
        self.secrets.publish(&authorities.client.pem).await?;
        let together = self.hosts("berth").await?;
        for number in 0..self.replicas {
            let name = format!("berth-{number}");
            let alone = [
                &LOOPBACK_HOSTS.map(str::to_owned),
                &self.hosts(&name).await?[..],
            ]
            .concat();
            let member = |hosts| Subject {
                name: format!("member/{name}"),
                hosts,
            };
            let for_clients = member([&alone[..], &together].concat());
            let for_peers = member(alone);
            let change = |data: &mut Data| {
                let client = renew(
                    "client",
                    data,
                    &authorities.client,
                    &for_clients,
                    is_clock_slow,
                )?;
                let peer = renew("peer", data, &authorities.peer, &for_peers, is_clock_slow)?;
                Ok(client || peer)
            };
            let secret = format!("berth-member-{number}");
            self.secrets.put(&secret, change).await?;
        }
        self.renew_own(&authorities.client)
    }

    fn renew_own(&self, authority: &Authority) -> Result<(), Trouble> {
        let subject = Subject {
            name: OPERATOR_NAME.to_owned(),
            hosts: Vec::new(),
        };
        renew_files(&self.own, &subject, authority)
    }

    /// Returns the DNS names and cluster IPs by which clients reach the given Service.
    async fn hosts(&self, service: &str) -> Result<Vec<String>, Trouble> {
        let namespace = &self.namespace;
        let mut hosts = vec![
            service.to_owned(),
            format!("{service}.{namespace}"),
            format!("{service}.{namespace}.svc"),
        ];
        hosts.extend(self.secrets.addresses(service).await?);
        Ok(hosts)
    }
}

/// Writes the CA bundle to `files`, and issues a new certificate into them unless the existing one
/// is still good.
pub fn renew_files(
    files: &OwnFiles,
    subject: &Subject,
    authority: &Authority,
) -> Result<(), Trouble> {
    files.write_trusted(&authority.pem)?;
    match files.identity().status(subject, &authority.pem) {
        CertificateStatus::Good => Ok(()),
        _ => Ok(files.write(&authority.issue(subject, LIFETIME)?)?),
    }
}

/// Updates one of a server's two certificates ("client" or "peer") and its CA bundle in the
/// Secret's `data`. Returns true if anything changed.
fn renew(
    part: &str,
    data: &mut Data,
    authority: &Authority,
    subject: &Subject,
    is_clock_slow: bool,
) -> Result<bool, Trouble> {
    let trusts = set(data, &format!("{part}-ca.pem"), &authority.pem);
    let standing = identity(data, part).status(subject, &authority.pem);
    if !standing.needs_renewal(is_clock_slow) {
        return Ok(trusts);
    }
    set_identity(data, part, &authority.issue(subject, LIFETIME)?);
    info!(name = subject.name, part, "issued a new certificate");
    Ok(true)
}
