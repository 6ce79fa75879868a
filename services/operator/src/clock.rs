//! Reads the API server's clock, to detect whether this machine's clock is wrong.

use std::error::Error;

use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use kube::api::GetParams;
use kube::core::Request;

use crate::failure::with_timeout;

/// This machine's clock counts as wrong if it differs from the API server's by at least this many
/// minutes. The limit is well below one hour, which is how far certificates are backdated.
pub const TOLERATED_MINUTES: i64 = 5;

/// Returns the API server's current time, from the `Date` header of a response.
pub async fn api_server_time(kubernetes: &kube::Client) -> Result<Timestamp, Box<dyn Error>> {
    let request = Request::new("").get("version", &GetParams::default())?;
    let answer = with_timeout(kubernetes.send(request.map(Into::into))).await?;
    let date = answer.headers().get("date");
    Ok(DateTimeParser::new().parse_timestamp(date.ok_or("the answer has no date")?)?)
}

/// Returns true if this machine's clock is at least `TOLERATED_MINUTES` behind the API server's.
/// Valid certificates can then appear to be not valid yet. Returns false if the API server cannot
/// be reached.
pub async fn is_slow(kubernetes: &kube::Client) -> bool {
    let server_time = api_server_time(kubernetes).await;
    server_time.is_ok_and(|server_time| {
        server_time.duration_since(Timestamp::now()).as_mins() >= TOLERATED_MINUTES
    })
}
