//! Handles the CNI command STATUS, which reports whether an ADD could be served now.

use berth_client::Client;
use berth_conventions::output::note;
use berth_proto::v1::StatusRequest;

use crate::config::SpecVersion;
use crate::error::{Code, Error};
use crate::request::Request;

/// Succeeds without output if Berth can serve an ADD. Otherwise fails with CNI code 50 and the
/// reason.
///
/// CNI code 51 would mean that existing pods are affected too. It is never used, because running
/// pods do not depend on Berth being available.
pub async fn run(request: &Request, client: &Client) -> Result<(), Error> {
    let Request { config, .. } = request;
    config.version.require("STATUS", SpecVersion::V1_1_0)?;
    let status = StatusRequest {
        node: config.ipam.node.clone(),
        vswitch: config.ipam.vswitch.clone(),
        ..StatusRequest::default()
    };
    match client.status(status).await {
        Ok(response) if response.ready => Ok(()),
        Ok(response) if response.exhausted && !config.ipam.status_fails_when_full => {
            note(&format!(
                "berth-cni: {}; still reporting ready, because ipam.status_fails_when_full is off",
                response.reason
            ));
            Ok(())
        }
        Ok(response) => Err(Error::new(Code::NotAvailable, response.reason)),
        Err(error) => Err(Error {
            code: Code::NotAvailable,
            ..error.into()
        }),
    }
}
