//! Implements the `--description` option of the commands for vSwitches and claims.

use berth_proto::v1;
use clap::Args;

use crate::error::Error;
use crate::options::change::Change;
use crate::session::Session;

/// The maximum length of a description that the servers accept.
const BYTES_MAX: usize = 256;

/// The `--description` option, which records what a vSwitch or claim is for.
#[derive(Clone, Debug, Args)]
pub struct Description {
    /// A description, up to 256 bytes, shown by `whohas`; '' removes it
    #[arg(long = "description", value_name = "TEXT", value_parser = text)]
    pub description: Option<String>,
}

/// Validates a description and normalizes its whitespace.
///
/// A command first makes its main change, and then sets the description in a second call. If we
/// left the check to the server, the command would fail halfway.
pub fn text(text: &str) -> Result<String, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    match words.join(" ") {
        text if text.len() > BYTES_MAX => Err(format!(
            "the description is {} bytes long; shorten it to {BYTES_MAX}",
            text.len()
        )),
        text if text.contains(char::is_control) => Err("remove its control characters".into()),
        text => Ok(text),
    }
}

impl Description {
    /// Sets the vSwitch's description if the option was given, and returns the updated vSwitch.
    pub async fn apply_to_vswitch(
        self,
        session: &Session,
        mut row: v1::VSwitch,
        change: &Change,
    ) -> Result<v1::VSwitch, Error> {
        if let Some(description) = self.description {
            let request = v1::SetDescriptionRequest {
                vswitch: row.name.clone(),
                ..request(&description, change)
            };
            row.revision = send(session, request, "vswitch", &row.name).await?;
            row.description = description;
        }
        Ok(row)
    }

    /// Sets the claim's description if the option was given, and returns the updated claim.
    pub async fn apply_to_claim(
        self,
        session: &Session,
        mut row: v1::Claim,
        change: &Change,
    ) -> Result<v1::Claim, Error> {
        if let Some(description) = self.description {
            let request = v1::SetDescriptionRequest {
                claim: row.name.clone(),
                ..request(&description, change)
            };
            row.revision = send(session, request, "claim", &row.name).await?;
            row.description = description;
        }
        Ok(row)
    }
}

fn request(description: &str, change: &Change) -> v1::SetDescriptionRequest {
    v1::SetDescriptionRequest {
        // Use a new request ID, because the user's ID was already used for the command's first
        // call.
        change: Some(v1::Change {
            request_id: String::new(),
            ..change.to_wire()
        }),
        description: description.to_owned(),
        ..Default::default()
    }
}

async fn send(
    session: &Session,
    request: v1::SetDescriptionRequest,
    noun: &str,
    name: &str,
) -> Result<u64, Error> {
    match session.client().set_description(request).await {
        Ok(response) => Ok(response.revision),
        Err(error) => Err(Error::with_remedy(
            format!(
                "{noun} {name} was saved, but setting its description failed: {}",
                Error::from(error).to_full_message()
            ),
            format!("to retry, run `berthctl {noun} set {name} --description TEXT`"),
        )),
    }
}
