//! Displays the result of `berthctl login`, with instructions for using the new certificate.

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use crate::output::Document;

/// The result of a successful login: the user's identity, where its certificate is stored, and how
/// to reach the servers.
#[derive(Debug, Serialize)]
pub struct LoggedIn {
    /// The user's identity as it appears in the history, such as "admin/eve".
    pub name: String,
    /// The certificate's remaining lifetime in seconds.
    pub valid_seconds: u64,
    /// The directory in which the certificate was saved.
    pub folder: PathBuf,
    /// The Kubernetes namespace in which Berth runs.
    pub namespace: String,
    /// The servers' endpoints, which are reachable from within the cluster's network.
    pub endpoints: Vec<String>,
}

// === impl LoggedIn ===

impl Document for LoggedIn {
    fn text(&self) -> String {
        let lives = humantime::format_duration(Duration::from_secs(self.valid_seconds));
        let name = &self.name;
        let folder = self.folder.display();
        let endpoints = self.endpoints.join(",");
        format!(
            "Logged in as {name} for {lives}. berthctl will use the certificate in {folder}.\n\n\
             From anywhere, through Kubernetes:\n  kubectl berth node list\n\
             On a machine that can reach the cluster's Services:\n  \
             export BERTH_ENDPOINTS={endpoints}\n  berthctl node list"
        )
    }
}
