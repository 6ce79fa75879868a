//! Applies `IPQuota` objects, which limit how many addresses their namespace may use.

use berth_client::Error;
use berth_proto::v1::{DeleteQuotaRequest, GetQuotaRequest, SetQuotaRequest};
use serde::Deserialize;
use serde_json::json;

use super::Kind;
use super::problem::Problem;
use super::spec::{Row, Spec, Target};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IpQuota {
    addresses: Option<u32>,
    static_addresses: Option<u32>,
}

impl Spec for IpQuota {
    const KIND: Kind = Kind::QUOTA;
    const NOUN: &str = "quota";

    fn name(&self, at: &Target) -> String {
        format!("{}/{}", at.cluster, at.namespace)
    }

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let row = at.berth.get_quota(GetQuotaRequest { name, stale }).await?;
        Ok(Row {
            settings: json!({"addresses": row.addresses, "staticAddresses": row.static_addresses}),
            status: json!({"addresses": row.used_addresses, "staticAddresses": row.used_static_addresses}),
            // A quota can always be deleted, because that does not take any pod's address away.
            is_used: false,
            warnings: row.warnings,
            unservable: None,
        })
    }

    async fn put(&self, at: &Target<'_>, _before: Option<&Row>) -> Result<(), Problem> {
        let request = SetQuotaRequest {
            change: at.change(),
            name: self.name(at),
            addresses: self.addresses,
            static_addresses: self.static_addresses,
        };
        at.berth.set_quota(request).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        at.berth
            .delete_quota(DeleteQuotaRequest { change, name })
            .await
            .map(drop)
    }
}
