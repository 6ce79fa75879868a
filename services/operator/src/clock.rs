//! The API server's clock, as a second opinion on this machine's.

use std::error::Error;

use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use kube::api::GetParams;
use kube::core::Request;

use crate::failure::within;

/// Well below the hour by which certificates are backdated.
pub const TOLERATED_MINUTES: i64 = 5;

pub async fn of_api_server(kubernetes: &kube::Client) -> Result<Timestamp, Box<dyn Error>> {
    let request = Request::new("").get("version", &GetParams::default())?;
    let answer = within(kubernetes.send(request.map(Into::into))).await?;
    let date = answer.headers().get("date");
    Ok(DateTimeParser::new().parse_timestamp(date.ok_or("the answer has no date")?)?)
}

/// Whether this machine's clock is known to be slow. Good certificates then seem not to be valid yet.
pub async fn is_slow(kubernetes: &kube::Client) -> bool {
    let theirs = of_api_server(kubernetes).await;
    theirs
        .is_ok_and(|theirs| theirs.duration_since(Timestamp::now()).as_mins() >= TOLERATED_MINUTES)
}
