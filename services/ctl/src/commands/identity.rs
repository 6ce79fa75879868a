//! Implements `berthctl identity`, which lists, revokes and restores the identities in clients'
//! certificates.

use berth_proto::v1;
use clap::{Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl identity`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Revoke a single certificate, or all certificates with a given name, including future ones.
    /// Open connections are closed
    #[command(
        after_help = "Examples:\n  berthctl identity revoke admin/bob --reason 'has left'\n  berthctl identity revoke node/worker-1 --serial 5F3A09"
    )]
    Revoke(Target),
    /// Undo the revocation of a name or of one serial number. This also restores the certificates
    /// of a removed node
    #[command(after_help = "Example:\n  berthctl identity restore admin/bob")]
    Restore(Target),
    /// List what is revoked, and which certificate each node uses
    #[command(after_help = "Example:\n  berthctl identity list")]
    List(Freshness),
}

/// The arguments that select an identity, or one of its certificates.
#[derive(Debug, Args)]
pub struct Target {
    /// Role and name, as the history shows them: admin/bob, node/worker-1
    name: String,
    /// Only this certificate, as `openssl x509 -noout -serial` or `berthctl identity list` prints
    /// it
    #[arg(long, value_name = "HEX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    serial: Option<String>,
    #[command(flatten)]
    change: Change,
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let client = session.client();
        let changed = match self {
            Self::List(freshness) => return list(session, freshness.stale).await,
            Self::Revoke(target) => client.revoke_identity(v1::RevokeIdentityRequest {
                change: Some(target.change.to_wire()),
                name: target.name,
                serial: target.serial.unwrap_or_default(),
            }),
            Self::Restore(target) => client.restore_identity(v1::RestoreIdentityRequest {
                change: Some(target.change.to_wire()),
                name: target.name,
                serial: target.serial.unwrap_or_default(),
            }),
        };
        Ok(Box::new(changed.await?))
    }
}

async fn list(session: &Session, stale: bool) -> Result<Box<dyn Document>, Error> {
    let request = v1::ListIdentitiesRequest {
        page_size: session.page_size(),
        page_token: String::new(),
        stale,
    };
    Ok(Box::new(session.fetch_list(request).await?))
}
