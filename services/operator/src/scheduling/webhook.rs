//! Sets up the admission webhook: its certificate, its listener, and its entry in the chart's
//! MutatingWebhookConfiguration.
//!
//! The chart creates that configuration without any entries. `helm template` could not fill it in,
//! because it knows neither the CA nor whether the cluster is new.

use std::net::SocketAddr;

use berth_client::{Certificates, Client, Options, TlsFiles};
use berth_listener::{Acceptor, Listener, Port, serve_http};
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::info;

use super::{Settings, admission, elsewhere};
use crate::arguments::Arguments;
use crate::certificates::{Secrets, Subject, renew_files};
use crate::failure::with_timeout;
use crate::own_files::OwnFiles;

/// The name of the webhook's Service and of its MutatingWebhookConfiguration.
const NAME: &str = "berth-admission";

pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Webhook<'a> {
    arguments: &'a Arguments,
    address: SocketAddr,
    secrets: Secrets,
    configurations: Api<MutatingWebhookConfiguration>,
    is_serving: bool,
    /// True once this process has written the webhook's entry. Each process writes the entry at
    /// least once, even if it exists, because an older release may have written different settings.
    is_registered: bool,
}

impl<'a> Webhook<'a> {
    pub fn new(arguments: &'a Arguments, kubernetes: &kube::Client, address: SocketAddr) -> Self {
        let namespace = &arguments.lease.lease_namespace;
        Self {
            arguments,
            address,
            secrets: Secrets::new(kubernetes, namespace, arguments.authority_secrets.clone()),
            configurations: Api::all(kubernetes.clone()),
            is_serving: false,
            is_registered: false,
        }
    }

    /// Renews the webhook's certificate, starts its listener and registers it with Kubernetes,
    /// skipping the steps that are already done.
    pub async fn ensure_running(
        &mut self,
        settings: watch::Receiver<Option<Settings>>,
    ) -> Result<(), Error> {
        let own = self.arguments.berth.own_files("--admission-listen")?;
        let [authority, certificate, key] = ["ca", "cert", "key"]
            .map(|part| own.key.with_file_name(format!("admission-{part}.pem")));
        let files = OwnFiles {
            authority,
            certificate,
            key,
        };
        // The webhook uses this certificate both to serve requests and to call Berth's servers.
        // Give it the observer role, which can query the servers but not change anything.
        let subject = Subject {
            name: format!("observer/{NAME}"),
            hosts: vec![format!(
                "{NAME}.{}.svc",
                self.arguments.lease.lease_namespace
            )],
        };
        let authority = self.secrets.authorities().await?.client;
        renew_files(&files, &subject, &authority)?;
        if !self.is_serving {
            self.serve(files, settings).await?;
            self.is_serving = true;
        }
        self.register(ByteString(authority.pem.into_bytes())).await
    }

    async fn serve(
        &self,
        files: OwnFiles,
        settings: watch::Receiver<Option<Settings>>,
    ) -> Result<(), Error> {
        let address = self.address;
        let listener = Listener::bind(address, Port::Http)
            .await
            .map_err(|error| format!("cannot listen on {address} ({error}); free that port"))?;
        let files = TlsFiles {
            authority: files.authority,
            identity: Some((files.certificate, files.key)),
            server_name: None,
        };
        let certificates = Certificates::read(files.clone(), ["--admission-listen"; 3])?;
        let acceptor = Acceptor::new(certificates)?.without_client_certificates();
        let berth = Client::new(Options {
            tls: Some(files),
            ..self.arguments.berth.options()?
        })?;
        tokio::spawn(berth_client::renew(
            berth.certificates().into_iter().collect(),
            futures::stream::pending(),
        ));
        let router = admission::router(berth, settings);
        tokio::spawn(serve_http(
            listener,
            Some(acceptor),
            router,
            std::future::pending(),
        ));
        info!(%address, "serving the admission webhook");
        Ok(())
    }

    async fn register(&mut self, authority: ByteString) -> Result<(), Error> {
        let webhooks = with_timeout(self.configurations.get(NAME)).await?.webhooks;
        let mut present = webhooks.iter().flatten();
        if !(self.is_registered
            && present.any(|entry| entry.client_config.ca_bundle.as_ref() == Some(&authority)))
        {
            let patch = Patch::Merge(json!({"webhooks": [self.entry(&authority)]}));
            with_timeout(
                self.configurations
                    .patch(NAME, &PatchParams::default(), &patch),
            )
            .await?;
            self.is_registered = true;
        }
        Ok(())
    }

    fn entry(&self, authority: &ByteString) -> Value {
        let namespace = &self.arguments.lease.lease_namespace;
        let service = json!({"namespace": namespace, "name": NAME, "port": self.address.port(), "path": admission::PATH});
        json!({
            "name": "pods.berth.io",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": service, "caBundle": authority},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
            "objectSelector": {"matchExpressions": [{"key": "app.kubernetes.io/name", "operator": "NotIn", "values": ["berth"]}]},
            "namespaceSelector": elsewhere::other_namespaces(),
            "failurePolicy": "Ignore",
            "sideEffects": "None",
            "timeoutSeconds": admission::time_limit().as_secs() + 1,
        })
    }
}
