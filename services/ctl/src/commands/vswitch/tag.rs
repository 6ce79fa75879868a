//! Implements `berthctl vswitch tag`, which sets or removes a subnet's tags.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl vswitch tag zone-a team=shop warn-at=90
  berthctl vswitch tag zone-a 'site=Frankfurt am Main'
  berthctl vswitch tag zone-a team-
  berthctl vswitch list --filter tags.team=shop

The tag warn-at sets the usage, in percent, at which the console, `berthctl check` and the alerts report the vSwitch as
nearly full. The default is 80.";

/// Set or remove tags of a vSwitch
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Tag {
    /// The vSwitch's name
    name: String,
    /// KEY=VALUE sets a tag, KEY- removes it
    #[arg(required = true, value_name = "TAG", value_delimiter = ',')]
    tags: Vec<String>,
    #[command(flatten)]
    change: Change,
}

impl Tag {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let mut request = v1::SetTagsRequest {
            change: Some(self.change.to_wire()),
            vswitch: self.name,
            ..Default::default()
        };
        for tag in self.tags.iter().filter(|tag| !tag.trim().is_empty()) {
            match (tag.split_once('='), tag.strip_suffix('-')) {
                (Some((key, value)), _) => request.set.extend([(key.into(), value.into())]),
                (None, Some(key)) => request.remove.push(key.into()),
                _ => {
                    return Err(Error::with_remedy(
                        format!("invalid tag {tag:?}"),
                        "use KEY=VALUE to set a tag, or KEY- to remove one",
                    ));
                }
            }
        }
        Ok(Box::new(session.client().set_tags(request).await?))
    }
}
