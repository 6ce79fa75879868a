//! The option `--namespace` of `berthctl vswitch create` and `set`.

use berth_proto::v1;
use clap::Args;

use crate::commands::options::change::Change;
use crate::commands::options::field_mask;
use crate::error::Error;
use crate::session::Session;

/// To whom a vSwitch is limited.
#[derive(Clone, Debug, Args)]
pub struct Namespaces {
    /// Allow only these namespaces to use the vSwitch; repeat the option or separate names with commas. Replaces the current list, and ''
    /// allows all namespaces
    #[arg(
        long = "namespace",
        alias = "namespaces",
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = name
    )]
    namespaces: Vec<String>,
}

/// Checked here, because the call that would refuse it comes after the command's own.
fn name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-');
    match text.trim() {
        name if name.len() <= 63 && name.chars().all(is_allowed) => Ok(name.to_owned()),
        _ => Err("not a valid namespace name; use up to 63 lower-case letters, digits and '-'"),
    }
}

impl Namespaces {
    pub(super) fn listed(self) -> Vec<String> {
        field_mask::listed(self.namespaces)
    }

    /// Sets the limit if the option is given; the vSwitch as it is then.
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
            // The request id belongs to the command's first call; this one may be repeated without.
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
                let (name, why) = (row.name, Error::from(error).sentence());
                Error::with_remedy(
                    format!("vSwitch {name} was saved, but setting its namespaces failed: {why}"),
                    format!("run `berthctl vswitch set {name} --namespace NAME`"),
                )
            })
    }
}
