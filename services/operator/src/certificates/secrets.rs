//! The objects that certificates are kept in: the Secret of the authority, one for each replica, and what everybody may read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
use kube::api::PostParams;
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::info;

use super::authority::{Authority, Identity};
use super::trouble::Trouble;
use crate::failure::{CONFLICT, within};

const AUTHORITY: &str = "berth-authority";
/// The ConfigMap with the authorities that everybody may read.
pub const PUBLIC: &str = "berth-ca";

/// Both that sign for a cluster: for who calls the servers, and for the servers among themselves.
pub struct Authorities {
    pub client: Authority,
    pub peer: Authority,
}

/// One namespace's.
pub struct Secrets {
    secrets: Api<Secret>,
    public: Api<ConfigMap>,
    services: Api<Service>,
    /// The stem of the names of two TLS Secrets with the user's own authorities.
    provided: Option<String>,
}

/// As Secrets have it.
pub type Data = BTreeMap<String, ByteString>;
/// Whether there is something to write.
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

    /// Made if there are none. Kubernetes makes an object only once, so there are never two.
    pub async fn authorities(&self) -> Result<Authorities, Trouble> {
        if let Some(stem) = &self.provided {
            return Ok(Authorities {
                client: self.provided(format!("{stem}-client")).await?,
                peer: self.provided(format!("{stem}-peer")).await?,
            });
        }
        let data = match within(self.secrets.get_opt(AUTHORITY)).await? {
            Some(found) => found.data.unwrap_or_default(),
            None => self.make_authorities().await?,
        };
        let read = |part: &'static str| {
            let identity = identity(&data, part);
            Authority::read(&identity).map_err(|reason| Trouble::Authority { part, reason })
        };
        Ok(Authorities {
            client: read("client-ca")?,
            peer: read("peer-ca")?,
        })
    }

    async fn provided(&self, name: String) -> Result<Authority, Trouble> {
        let data = within(self.secrets.get(&name))
            .await?
            .data
            .unwrap_or_default();
        let (certificate, key) = (text(&data, "tls.crt"), text(&data, "tls.key"));
        // cert-manager appends the issuers. Trusting those would let in all that they sign.
        let own = certificate
            .split_inclusive("-----END CERTIFICATE-----")
            .next();
        let certificate = format!("{}\n", own.unwrap_or_default());
        let read = Authority::read(&Identity { certificate, key });
        read.map_err(|reason| Trouble::Provided { name, reason })
    }

    async fn make_authorities(&self) -> Result<Data, Trouble> {
        let mut data = Data::new();
        for part in ["client-ca", "peer-ca"] {
            keep(&mut data, part, &Authority::make(&format!("Berth {part}"))?);
        }
        let mut secret = Secret {
            data: Some(data),
            ..Secret::default()
        };
        secret.metadata.name = Some(AUTHORITY.to_owned());
        match within(self.secrets.create(&PostParams::default(), &secret)).await {
            Ok(made) => {
                info!("made a certificate authority, the Secret {AUTHORITY}");
                Ok(made.data.unwrap_or_default())
            }
            Err(failure) if failure.is(CONFLICT) => {
                let found = within(self.secrets.get(AUTHORITY)).await?;
                Ok(found.data.unwrap_or_default())
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// What everybody trusts.
    pub async fn publish(&self, authority: &str) -> Result<(), Trouble> {
        let change = |map: &mut ConfigMap| {
            let data = map.data.get_or_insert_default();
            let old = data.insert("client-ca.pem".to_owned(), authority.to_owned());
            Ok(old.as_deref() != Some(authority))
        };
        put(&self.public, PUBLIC, change).await
    }

    /// Writes what `change` makes of the Secret's data, if it changes something.
    pub async fn put(
        &self,
        name: &str,
        change: impl Fn(&mut Data) -> Changed,
    ) -> Result<(), Trouble> {
        let change = |secret: &mut Secret| change(secret.data.get_or_insert_default());
        put(&self.secrets, name, change).await
    }

    /// Where the Service is reached inside the cluster.
    pub async fn addresses(&self, service: &str) -> Result<Vec<String>, Trouble> {
        let found = within(self.services.get_opt(service)).await?;
        let spec = found.and_then(|found| found.spec);
        let spec = spec.ok_or_else(|| Trouble::NoService(service.to_owned()))?;
        let all = spec
            .cluster_ips
            .into_iter()
            .flatten()
            .chain(spec.cluster_ip);
        // A headless one has the word "None".
        let addresses: BTreeSet<IpAddr> = all.filter_map(|text| text.parse().ok()).collect();
        Ok(addresses.iter().map(IpAddr::to_string).collect())
    }
}

/// In place of exactly what was found, or not at all: then it is looked at again.
async fn put<K>(api: &Api<K>, name: &str, change: impl Fn(&mut K) -> Changed) -> Result<(), Trouble>
where
    K: Resource + Clone + Debug + Default + DeserializeOwned + Serialize,
{
    let found = within(api.get_opt(name)).await?;
    let is_new = found.is_none();
    let mut object = found.unwrap_or_default();
    if !change(&mut object)? {
        return Ok(());
    }
    object.meta_mut().name = Some(name.to_owned());
    object.meta_mut().managed_fields = None;
    if is_new {
        within(api.create(&PostParams::default(), &object)).await?;
    } else {
        within(api.replace(name, &PostParams::default(), &object)).await?;
    }
    Ok(())
}

/// Of "client": `client.pem` and `client.key`.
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

/// See [`identity`].
pub fn keep(data: &mut Data, part: &str, identity: &Identity) {
    set(data, &format!("{part}.pem"), &identity.certificate);
    set(data, &format!("{part}.key"), &identity.key);
}

/// Whether it was another text before.
pub fn set(data: &mut Data, name: &str, text: &str) -> bool {
    let text = ByteString(text.as_bytes().to_owned());
    data.insert(name.to_owned(), text.clone()) != Some(text)
}
