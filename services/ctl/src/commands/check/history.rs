//! Implements `berthctl check --history`, which makes each server read and verify its entire
//! history.

use berth_proto::v1;
use indicatif::{ProgressBar, ProgressStyle};

use berthctl_common::error::Error;
use berthctl_common::output::view::check::HistoryCheck;
use berthctl_common::session::Session;

/// Verifies the history on each server. The servers are checked one at a time, because each check
/// keeps a CPU core busy.
pub(super) async fn verify(
    session: &Session,
    endpoints: &[String],
) -> Result<Vec<HistoryCheck>, Error> {
    let mut checks = Vec::new();
    for endpoint in endpoints {
        let result = verify_server(session, endpoint).await;
        checks.push(HistoryCheck {
            endpoint: endpoint.clone(),
            finished: result.is_ok(),
            verdict: result.unwrap_or_else(|error| v1::VerifyHistoryResponse {
                violations: vec![error.to_full_message()],
                ..Default::default()
            }),
        });
    }
    Ok(checks)
}

async fn verify_server(
    session: &Session,
    endpoint: &str,
) -> Result<v1::VerifyHistoryResponse, Error> {
    let client = session.client().only(endpoint)?;
    let request = v1::VerifyHistoryRequest { replay: true };
    let mut stream = client.verify_history(request).await?;
    let style = ProgressStyle::with_template("{msg} {bar:40} revision {pos} of {len}, {eta} left");
    let bar = ProgressBar::new(0).with_message(endpoint.to_owned());
    // The fallback style is never needed, because the template is a valid constant.
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    loop {
        let message = stream
            .message()
            .await
            .map_err(|status| Error::CutShort(status.message().to_owned()))?;
        let Some(message) = message else {
            return Err(Error::CutShort("the server closed the stream".to_owned()));
        };
        bar.set_length(message.until_revision);
        bar.set_position(message.revision);
        if message.done {
            bar.finish_and_clear();
            // Report the history's last revision even if the server stopped early at a violation,
            // because the result applies to the whole history.
            let revision = message.until_revision;
            return Ok(v1::VerifyHistoryResponse {
                revision,
                ..message
            });
        }
    }
}
