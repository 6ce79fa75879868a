//! Reads and writes the Kubernetes objects that hold certificates: the CAs' Secret, one Secret for
//! each server, and the public ConfigMap with the client CA.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::api::PostParams;
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use super::authority::{Authority, Identity, status_by_dates};
use super::rotation::{self, ANNOTATION, PARTS};
use super::trouble::Trouble;
use crate::failure::{CONFLICT, with_timeout};

const AUTHORITY: &str = "berth-authority";
/// The name of the publicly readable ConfigMap that holds the client CA certificates.
pub const PUBLIC: &str = "berth-ca";

/// The two CAs of a cluster. `client` signs certificates for connections to the servers, and `peer`
/// for connections between the servers.
pub struct Authorities {
    pub client: Authority,
    pub peer: Authority,
    /// The length of each step of the current CA rotation, or `None` if no rotation is in progress.
    pub step: Option<Duration>,
}

/// The CAs that the user provides in two TLS Secrets.
struct Provided {
    /// The CAs' certificates and keys, in the layout of the `berth-authority` Secret.
    data: Data,
    /// The value of the rotation annotation, if one of the Secrets has it. With the annotation, the
    /// operator switches to changed CAs in gradual steps instead of all at once.
    rotate: Option<String>,
}

/// Stores the CAs and the servers' certificates in the Secrets and ConfigMaps of one namespace.
pub struct Secrets {
    secrets: Api<Secret>,
    public: Api<ConfigMap>,
    services: Api<Service>,
    /// The common name prefix of the two TLS Secrets that hold the user's own CAs, if the user
    /// provides them.
    provided: Option<String>,
}

/// The `data` field of a Kubernetes Secret.
pub type Data = BTreeMap<String, ByteString>;
/// The result of editing an object in memory: true if it changed and must be written back.
pub type Changed = Result<bool, Trouble>;

// === impl Secrets ===

impl Secrets {
    pub fn new(kubernetes: &kube::Client, namespace: &str, provided: Option<String>) -> Self {
        Self {
            provided,
            secrets: Api::namespaced(kubernetes.clone(), namespace),
            public: Api::namespaced(kubernetes.clone(), namespace),
            services: Api::namespaced(kubernetes.clone(), namespace),
        }
    }

    /// Returns the cluster's CAs, and creates them if they do not exist. Kubernetes lets only one
    /// creation of the Secret succeed, so two operators never use different CAs.
    pub async fn authorities(&self) -> Result<Authorities, Trouble> {
        let Some(provided) = self.provided().await? else {
            let secret = match with_timeout(self.secrets.get_opt(AUTHORITY)).await? {
                Some(found) => found,
                None => self.make_authorities().await?,
            };
            let rotate = secret.annotations().get(ANNOTATION).cloned();
            return read(&secret.data.unwrap_or_default(), rotate);
        };
        let copy = match provided.rotate {
            Some(_) => self.data(AUTHORITY).await?,
            None => None,
        };
        read(&copy.unwrap_or(provided.data), provided.rotate)
    }

    async fn data(&self, name: &str) -> Result<Option<Data>, Trouble> {
        let found = with_timeout(self.secrets.get_opt(name)).await?;
        Ok(found.and_then(|found| found.data))
    }

    async fn provided(&self) -> Result<Option<Provided>, Trouble> {
        let Some(stem) = &self.provided else {
            return Ok(None);
        };
        let mut all = Data::new();
        let mut rotate = None;
        for part in PARTS {
            let name = format!("{stem}-{}", part.trim_end_matches("-ca"));
            let secret = with_timeout(self.secrets.get(&name)).await?;
            rotate = rotate.or(secret.annotations().get(ANNOTATION).cloned());
            let data = secret.data.unwrap_or_default();
            let chain = text(&data, "tls.crt");
            let key = text(&data, "tls.key");
            // Keep only the first certificate. cert-manager appends the issuers, and trusting them
            // would admit every certificate that they sign.
            let own = chain.split_inclusive("-----END CERTIFICATE-----").next();
            let certificate = format!("{}\n", own.unwrap_or_default());
            let own = Identity { certificate, key };
            Authority::read(&own).map_err(|reason| Trouble::Provided { name, reason })?;
            set_identity(&mut all, part, &own);
        }
        Ok(Some(Provided { data: all, rotate }))
    }

    /// Starts a CA rotation if the annotation requests one and none is in progress.
    pub async fn begin_rotation(&self) -> Result<(), Trouble> {
        if let Some(provided) = self.provided().await? {
            return self.rotate_to_provided(provided).await;
        }
        let change = |secret: &mut Secret| {
            let rotate = secret.annotations().get(ANNOTATION).cloned();
            let data = secret
                .data
                .as_mut()
                .filter(|data| !rotation::is_running(data));
            let Some((data, rotate)) = data.zip(rotate) else {
                return Ok(false);
            };
            begin(data, &generate_authorities()?, &rotate);
            Ok(true)
        };
        put(&self.secrets, AUTHORITY, change).await
    }

    /// Starts a rotation when the user-provided CAs change.
    ///
    /// A rotation needs the old CAs too, but the user has already overwritten them. So the operator
    /// keeps a copy of the CAs in its own Secret, and rotates that copy.
    async fn rotate_to_provided(&self, provided: Provided) -> Result<(), Trouble> {
        let Some(rotate) = &provided.rotate else {
            return Ok(());
        };
        let replica = self.data("berth-member-0").await?.unwrap_or_default();
        let change = |copy: &mut Data| {
            if *copy == provided.data {
                return Ok(false);
            } else if !rotation::is_trusted_by(copy, &replica) {
                copy.clone_from(&provided.data);
            } else if rotation::is_running(copy) {
                return Ok(false);
            } else {
                let successors = PARTS.map(|part| identity(&provided.data, part));
                begin(copy, &successors, rotate);
            }
            Ok(true)
        };
        self.put(AUTHORITY, change).await
    }

    /// Moves the current CA rotation to its next step, or finishes it.
    pub async fn advance_rotation(&self) -> Result<(), Trouble> {
        let change = |secret: &mut Secret| {
            let data = secret.data.as_mut();
            let Some(data) = data.filter(|data| rotation::is_running(data)) else {
                return Ok(false);
            };
            rotation::advance(data);
            if rotation::is_running(data) {
                info!("CA rotation: signing with the new CAs, and reissuing all certificates");
            } else {
                info!("CA rotation: done; the old CAs are no longer trusted");
                secret.annotations_mut().remove(ANNOTATION);
            }
            Ok(true)
        };
        put(&self.secrets, AUTHORITY, change).await
    }

    /// Gives new validity dates to the CAs that Berth generated, if they are due for renewal or
    /// were created with a wrong clock. Berth ignores a CA's dates, but the API server and other
    /// clients check them.
    pub async fn renew_authorities(&self, is_clock_slow: bool) -> Result<(), Trouble> {
        if self.provided.is_some() {
            return Ok(());
        }
        let change = |data: &mut Data| {
            let mut is_changed = false;
            for part in PARTS {
                let old = identity(data, part);
                if status_by_dates(&old.certificate).needs_renewal(is_clock_slow)
                    && let Some(renewed) = Authority::renew(&common_name(part), &old)?
                {
                    info!(part, "renewing a CA's certificate, with the same key");
                    set_identity(data, part, &renewed);
                    is_changed = true;
                }
            }
            Ok(is_changed)
        };
        self.put(AUTHORITY, change).await
    }

    async fn make_authorities(&self) -> Result<Secret, Trouble> {
        let mut data = Data::new();
        for (part, made) in PARTS.iter().zip(generate_authorities()?) {
            set_identity(&mut data, part, &made);
        }
        let mut secret = Secret {
            data: Some(data),
            ..Secret::default()
        };
        secret.metadata.name = Some(AUTHORITY.to_owned());
        crate::owned::mark(&mut secret);
        match with_timeout(self.secrets.create(&PostParams::default(), &secret)).await {
            Ok(made) => {
                info!("created a certificate authority in the Secret {AUTHORITY}");
                Ok(made)
            }
            Err(failure) if failure.has_status(CONFLICT) => {
                Ok(with_timeout(self.secrets.get(AUTHORITY)).await?)
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Writes the client CA bundle to the public ConfigMap, from which all clients read it.
    pub async fn publish(&self, authority: &str) -> Result<(), Trouble> {
        let change = |map: &mut ConfigMap| {
            let data = map.data.get_or_insert_default();
            let old = data.insert("client-ca.pem".to_owned(), authority.to_owned());
            Ok(old.as_deref() != Some(authority))
        };
        put(&self.public, PUBLIC, change).await
    }

    /// Applies `change` to the named Secret's data, and writes the Secret back if `change` returns
    /// true.
    pub async fn put(
        &self,
        name: &str,
        change: impl Fn(&mut Data) -> Changed,
    ) -> Result<(), Trouble> {
        let change = |secret: &mut Secret| change(secret.data.get_or_insert_default());
        put(&self.secrets, name, change).await
    }

    /// Returns the cluster IPs of the named Service.
    pub async fn addresses(&self, service: &str) -> Result<Vec<String>, Trouble> {
        let found = with_timeout(self.services.get_opt(service)).await?;
        let spec = found
            .and_then(|found| found.spec)
            .ok_or_else(|| Trouble::NoService(service.to_owned()))?;
        let all = spec
            .cluster_ips
            .into_iter()
            .flatten()
            .chain(spec.cluster_ip);
        // Skip values that are not IP addresses. A headless Service has the cluster IP "None".
        let addresses: BTreeSet<IpAddr> = all.filter_map(|text| text.parse().ok()).collect();
        Ok(addresses.iter().map(IpAddr::to_string).collect())
    }
}

fn common_name(part: &str) -> String {
    format!("Berth {part}")
}

/// Generates a new CA for each entry of [`PARTS`].
fn generate_authorities() -> Result<[Identity; 2], Trouble> {
    let [client, peer] = PARTS.map(|part| Authority::make(&common_name(part)));
    Ok([client?, peer?])
}

fn begin(data: &mut Data, successors: &[Identity; 2], rotate: &str) {
    if let Err(reason) = rotation::parse_step_duration(rotate) {
        warn!(
            reason,
            "the annotation {ANNOTATION} on the Secret {AUTHORITY} is invalid; each step of the CA rotation takes 10m until you correct it"
        );
    }
    rotation::begin(data, successors);
    info!("CA rotation: started; distributing the new CAs alongside the old ones");
}

fn read(data: &Data, rotate: Option<String>) -> Result<Authorities, Trouble> {
    let [client, peer] = PARTS.map(|part| {
        let read = Authority::read(&identity(data, part));
        let mut authority = read.map_err(|reason| Trouble::Authority { part, reason })?;
        authority.pem = rotation::trusted_bundle(data, part);
        Ok::<_, Trouble>(authority)
    });
    let step = rotation::parse_step_duration(&rotate.unwrap_or_default()).unwrap_or(rotation::STEP);
    Ok(Authorities {
        client: client?,
        peer: peer?,
        step: rotation::is_running(data).then_some(step),
    })
}

/// Reads an object, applies `change`, and creates or replaces the object if it changed. The write
/// fails if another client modified the object in between, and the caller's next round tries again.
async fn put<K>(api: &Api<K>, name: &str, change: impl Fn(&mut K) -> Changed) -> Result<(), Trouble>
where
    K: Resource + Clone + Debug + Default + DeserializeOwned + Serialize,
{
    let found = with_timeout(api.get_opt(name)).await?;
    let is_new = found.is_none();
    let mut object = found.unwrap_or_default();
    if !change(&mut object)? {
        return Ok(());
    }
    object.meta_mut().name = Some(name.to_owned());
    object.meta_mut().managed_fields = None;
    if is_new {
        crate::owned::mark(&mut object);
        with_timeout(api.create(&PostParams::default(), &object)).await?;
    } else {
        with_timeout(api.replace(name, &PostParams::default(), &object)).await?;
    }
    Ok(())
}

/// Reads the certificate `{part}.pem` and the key `{part}.key` from a Secret's data.
pub fn identity(data: &Data, part: &str) -> Identity {
    Identity {
        certificate: text(data, &format!("{part}.pem")),
        key: text(data, &format!("{part}.key")),
    }
}

fn text(data: &Data, name: &str) -> String {
    let bytes = data.get(name).map_or(&[][..], |bytes| &bytes.0);
    String::from_utf8_lossy(bytes).into_owned()
}

/// Stores a certificate as `{part}.pem` and its key as `{part}.key` in a Secret's data.
pub fn set_identity(data: &mut Data, part: &str, identity: &Identity) {
    set(data, &format!("{part}.pem"), &identity.certificate);
    set(data, &format!("{part}.key"), &identity.key);
}

/// Sets one entry of a Secret's data, and returns true if its value changed.
pub fn set(data: &mut Data, name: &str, text: &str) -> bool {
    let text = ByteString(text.as_bytes().to_owned());
    data.insert(name.to_owned(), text.clone()) != Some(text)
}
