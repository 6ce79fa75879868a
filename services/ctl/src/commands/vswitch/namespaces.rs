//! Implements the `--namespace` option of `berthctl vswitch create` and `set`, which restricts a
//! vSwitch to certain namespaces.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::session::Session;

/// The `--namespace` option, which lists the namespaces that may use a vSwitch.
#[derive(Clone, Debug, Args)]
pub struct Namespaces {
    /// Allow only these namespaces to use the vSwitch; repeat the option or separate names with
    /// commas. Replaces the current list, and '' allows all namespaces
    #[arg(
        long = "namespace",
        alias = "namespaces",
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = name
    )]
    namespaces: Vec<String>,
}

/// Validates a namespace name.
///
/// `vswitch set` first makes its main change, and then sets the namespaces in a second call. If we
/// left the check to the server, the command would fail halfway.
fn name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-');
    match text.trim() {
        name if name.len() <= 63 && name.chars().all(is_allowed) => Ok(name.to_owned()),
        _ => Err("not a valid namespace name; use up to 63 lower-case letters, digits and '-'"),
    }
}

impl Namespaces {
    pub(super) fn listed(self) -> Vec<String> {
        field_mask::without_empty(self.namespaces)
    }

    /// Sets the vSwitch's allowed namespaces if the option was given, and returns the updated
    /// vSwitch.
    pub(super) async fn apply(
        self,
        session: &Session,
        row: v1::VSwitch,
        change: &Change,
    ) -> Result<v1::VSwitch, Error> {
        if self.namespaces.is_empty() {
            return Ok(row);
        }
        let request = v1::SetNamespacesRequest {
            // Use a new request ID, because the user's ID was already used for the command's first
            // call. Setting the namespaces is idempotent, so a retry does not need the user's ID.
            change: Some(v1::Change {
                request_id: String::new(),
                ..change.to_wire()
            }),
            vswitch: row.name.clone(),
            namespaces: self.listed(),
        };
        session
            .client()
            .set_namespaces(request)
            .await
            .map_err(|error| {
                let name = row.name;
                let why = Error::from(error).to_full_message();
                Error::with_remedy(
                    format!("vSwitch {name} was saved, but setting its namespaces failed: {why}"),
                    format!("run `berthctl vswitch set {name} --namespace NAME`"),
                )
            })
    }
}
