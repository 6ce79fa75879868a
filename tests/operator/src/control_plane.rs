//! A real API server, started as controller-runtime's envtest does.

use std::path::{Path, PathBuf};

use berth_testkit::certificates::Authority;
use berth_testkit::polling::{PATIENCE, eventually_within};
use berth_testkit::process::reserve_port;
use tempfile::TempDir;

use crate::api_server::{TOKEN, kubeconfig_text};
use crate::program::Program;

/// An etcd and a kube-apiserver; they end when the value goes. A test that fails shows the end of their logs.
pub struct ControlPlane {
    kubeconfig: PathBuf,
    _programs: [Program; 2],
    _folder: TempDir,
}

impl ControlPlane {
    /// Starts these two programs, and waits until they serve.
    pub async fn start(etcd: &Path, api_server: &Path) -> Self {
        let folder = TempDir::with_prefix("berth-control-plane-").expect("a temporary folder");
        let file = |name: &str| folder.path().join(name);
        let files = Authority::new().issue("api-server", folder.path());
        let tokens = file("tokens.csv");
        std::fs::write(&tokens, format!("{TOKEN},test,test,system:masters\n")).expect("written");
        let [store_port, port] = [(); 2].map(|()| reserve_port().expect("a port"));
        let store = format!("http://127.0.0.1:{store_port}");
        let etcd = Program::start(
            etcd,
            &file("etcd.log"),
            &[
                ("data-dir", file("etcd").into()),
                ("unsafe-no-fsync", "true".into()),
                ("listen-client-urls", store.as_str().into()),
                ("advertise-client-urls", store.as_str().into()),
                ("listen-peer-urls", "http://127.0.0.1:0".into()),
            ],
        );
        let server = format!("https://127.0.0.1:{port}");
        let api = Program::start(
            api_server,
            &file("api-server.log"),
            &[
                ("etcd-servers", store.as_str().into()),
                ("bind-address", "127.0.0.1".into()),
                ("advertise-address", "127.0.0.1".into()),
                // A test's few callers need no queues, which cost processor time.
                ("enable-priority-and-fairness", "false".into()),
                ("allow-privileged", "true".into()),
                ("secure-port", port.to_string().into()),
                ("cert-dir", file("certificates").into()),
                ("tls-cert-file", files.cert.clone().into()),
                ("tls-private-key-file", files.key.clone().into()),
                ("token-auth-file", tokens.into()),
                ("authorization-mode", "RBAC".into()),
                ("service-cluster-ip-range", "10.0.0.0/24".into()),
                ("service-account-issuer", server.as_str().into()),
                ("service-account-key-file", files.cert.clone().into()),
                ("service-account-signing-key-file", files.key.clone().into()),
                // Nobody makes service accounts here, and pods are to be made all the same.
                ("disable-admission-plugins", "ServiceAccount".into()),
            ],
        );
        let kubeconfig = file("kubeconfig");
        std::fs::write(&kubeconfig, kubeconfig_text(&server, &files.ca)).expect("written");
        let mut programs = [api, etcd];
        wait_until_ready(&kubeconfig, &mut programs).await;
        Self {
            kubeconfig,
            _programs: programs,
            _folder: folder,
        }
    }

    /// The file that says how to reach it.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }
}

async fn wait_until_ready(kubeconfig: &Path, programs: &mut [Program]) {
    let client = berth_operator::cluster::client(Some(kubeconfig)).await;
    let client = client.expect("a good kubeconfig");
    // The API server makes this Service once it is ready.
    let serves = async || {
        programs.iter_mut().for_each(Program::assert_running);
        let request = http::Request::get("/api/v1/namespaces/default/services/kubernetes");
        let request = request.body(Vec::new()).expect("a good path");
        client.request_text(request).await
    };
    // On a busy machine it needs over a minute.
    eventually_within(2 * PATIENCE, serves)
        .await
        .expect("the API server serves");
}
