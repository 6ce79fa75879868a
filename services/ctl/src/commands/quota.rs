//! Implements `berthctl quota`, which limits how many addresses a namespace may use.

use berth_proto::v1;
use clap::{Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl quota set shop --addresses 500 --static-addresses 20
  berthctl quota set shop --static-addresses none

A limit that you omit is unchanged. A limit below the current usage does not take addresses away from pods. The IPv4 and IPv6
address of one interface count as one.";

/// The subcommands of `berthctl quota`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set or change how many addresses a namespace may use
    #[command(visible_alias = "create", after_help = EXAMPLES)]
    Set(Set),
    /// List the quotas and how much of each is used
    #[command(after_help = "Example:\n  berthctl quota list")]
    List(Freshness),
    /// Delete a namespace's quota, which removes both of its limits
    #[command(after_help = "Example:\n  berthctl quota delete shop")]
    Delete {
        /// NAMESPACE, or CLUSTER/NAMESPACE
        namespace: String,
        /// The `--reason` and `--request-id` options.
        #[command(flatten)]
        change: Change,
    },
}

/// The arguments of `berthctl quota set`.
#[derive(Debug, Args)]
pub struct Set {
    /// NAMESPACE, or CLUSTER/NAMESPACE
    namespace: String,
    /// The maximum number of addresses, dynamic and static together, or "none" for no limit
    #[arg(long, value_name = "COUNT", value_parser = limit, required_unless_present = "static_addresses")]
    addresses: Option<Limit>,
    /// The maximum number of static addresses (claims, whether or not a pod uses them), or "none"
    /// for no limit
    #[arg(long, value_name = "COUNT", value_parser = limit)]
    static_addresses: Option<Limit>,
    #[command(flatten)]
    change: Change,
}

#[derive(Clone, Copy, Debug)]
struct Limit(Option<u32>);

fn limit(text: &str) -> Result<Limit, &'static str> {
    match text.trim() {
        text if text.eq_ignore_ascii_case("none") => Ok(Limit(None)),
        text => text
            .parse()
            .map(Some)
            .map(Limit)
            .map_err(|_| "expected a whole number, or `none` for no limit"),
    }
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let client = session.client();
        match self {
            Self::Set(command) => command.run(session).await,
            Self::List(Freshness { stale }) => {
                let all = client.list_quotas(v1::ListQuotasRequest { stale }).await?;
                Ok(Box::new(List::new(all.quotas, all.revision)))
            }
            Self::Delete { namespace, change } => {
                let change = Some(change.to_wire());
                let name = namespace.clone();
                let done = client
                    .delete_quota(v1::DeleteQuotaRequest { change, name })
                    .await?;
                Ok(Box::new(Done::deleted("quota", namespace, done.revision)))
            }
        }
    }
}

impl Set {
    async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let name = self.namespace.clone();
        let stale = false;
        let is_missing = |refusal: &v1::Refusal| refusal.code() == v1::RefusalCode::NotFound;
        let before = match session
            .client()
            .get_quota(v1::GetQuotaRequest { name, stale })
            .await
        {
            Err(error) if error.refusal().is_some_and(is_missing) => v1::Quota::default(),
            found => found?,
        };
        let request = v1::SetQuotaRequest {
            change: Some(self.change.to_wire()),
            name: self.namespace,
            addresses: self.addresses.map_or(before.addresses, |limit| limit.0),
            static_addresses: self
                .static_addresses
                .map_or(before.static_addresses, |limit| limit.0),
        };
        Ok(Box::new(session.client().set_quota(request).await?))
    }
}
