//! Recognizes certificate problems in connection errors, and describes them with advice on how to
//! fix them.

use std::error::Error;
use std::fmt::Write;
use std::io;
use std::path::Path;

use rustls::CertificateError;
use x509_parser::time::ASN1Time;

/// The text with which rustls reports a TLS alert from the other side. It is matched as text,
/// because the HTTP/2 library passes on only the message.
const ALERT: &str = "received fatal alert: ";

/// The HTTP/2 error that we get if we send an unencrypted request to a TLS server. The server
/// replies with a TLS alert, whose first bytes look like an HTTP/2 frame of 1.3 MB. A response in
/// an older HTTP version causes the same error.
const ALERT_AS_FRAME: &str = "frame with invalid size";

/// The TLS alert with which a server rejects a revoked certificate.
const REVOKED_ALERT: &str = "CertificateRevoked";

/// Marks a revoked certificate in an error's text. An agent passes that text on in its answer to
/// STATUS, which has no field for the cause, so the marker cannot be reworded.
const REVOKED_MARKER: &str = " as revoked: ";

/// Returns true if an agent's answer to STATUS reports that the node's certificate is revoked. For
/// a direct call to the servers, use [`crate::Error::is_revoked`].
pub fn agent_reports_revocation(reason: &str) -> bool {
    reason.contains(REVOKED_MARKER)
}

/// A TLS failure that retrying cannot mend until a certificate is replaced.
#[derive(Debug)]
pub(crate) struct Distrust {
    pub(crate) reason: String,
    /// True if the server rejected our certificate as revoked.
    pub(crate) is_revoked: bool,
}

impl Distrust {
    /// Returns `None` unless [`explain_tls_failure`] explains the error.
    pub(crate) fn of(error: &(dyn Error + 'static), own: Option<&Path>) -> Option<Self> {
        Some(Self {
            reason: explain_tls_failure(error, own)?,
            is_revoked: received_alert(&chain(error)) == Some(REVOKED_ALERT),
        })
    }
}

/// Returns an explanation if the error means that one side rejected the other's certificate, or
/// `None` for any other error. Retrying cannot help until a certificate is replaced. `own` is the
/// path of our certificate.
pub fn explain_tls_failure(error: &(dyn Error + 'static), own: Option<&Path>) -> Option<String> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let inner = error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref);
        let beneath = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match beneath {
            Some(rustls::Error::InvalidCertificate(why)) => {
                return Some(explain_server_certificate(why));
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                return Some(
                    "does not use TLS; use an http:// endpoint, or configure TLS on the server"
                        .to_owned(),
                );
            }
            _ => {}
        }
        cause = error.source();
    }
    let text = chain(error);
    if text.contains(ALERT_AS_FRAME) {
        return Some("does not accept unencrypted gRPC; if it uses TLS, use an https:// endpoint and a client certificate".to_owned());
    }
    explain_alert(received_alert(&text)?, own)
}

/// Returns the name of the TLS alert that an error's text reports.
fn received_alert(text: &str) -> Option<&str> {
    let (_, alert) = text.split_once(ALERT)?;
    alert.split(|c: char| !c.is_ascii_alphanumeric()).next()
}

fn explain_server_certificate(why: &CertificateError) -> String {
    let seconds = |time: &rustls::pki_types::UnixTime| {
        date(i64::try_from(time.as_secs()).unwrap_or(i64::MAX))
    };
    match why {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!(
                "presented a certificate that expired on {}; renew that certificate, or check both machines' clocks",
                seconds(not_after)
            )
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "presented a certificate that is not valid until {}; check both machines' clocks",
            seconds(not_before)
        ),
        CertificateError::Revoked => "presented a revoked certificate; replace that certificate".to_owned(),
        CertificateError::UnknownIssuer => {
            "presented a certificate signed by an untrusted CA; check that both sides use the same CA".to_owned()
        }
        why => format!("presented an invalid certificate: {why}"),
    }
}

/// Explains a TLS alert with which the server rejected our certificate (RFC 8446 §6.2). Returns
/// `None` for other alerts.
fn explain_alert(alert: &str, own: Option<&Path>) -> Option<String> {
    let own = match own {
        Some(path) => format!("our certificate {}", path.display()),
        None => "our certificate".to_owned(),
    };
    Some(match alert {
        "CertificateRequired" | "NoCertificate" => {
            "requires a client certificate, but none was sent; configure a certificate and its key"
                .to_owned()
        }
        "CertificateExpired" => {
            format!("rejected {own} as expired; renew it, or check both machines' clocks")
        }
        REVOKED_ALERT => format!(
            "rejected {own}{REVOKED_MARKER}get a new one, or ask an administrator to check `berthctl identity list` and the CA's CRL"
        ),
        "UnknownCA" | "DecryptError" => {
            format!("rejected {own}; check that it trusts the CA that signed this certificate")
        }
        "BadCertificate" | "UnsupportedCertificate" | "CertificateUnknown" | "AccessDenied" => {
            format!("rejected {own} (TLS alert {alert})")
        }
        _ => return None,
    })
}

/// Formats a Unix timestamp like "2026-12-22 21:04:51 UTC".
pub(crate) fn date(seconds: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(seconds) else {
        return "an out-of-range date".to_owned();
    };
    let time = time.to_datetime();
    let (hour, minute, second) = time.to_hms();
    let year = time.year();
    let month = u8::from(time.month());
    let day = time.day();
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

/// Joins an error and all of its causes into one line, because tonic's own message is only
/// "transport error".
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            // Writing to a String cannot fail.
            write!(text, ": {next}").unwrap_or_default();
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use super::{date, explain_tls_failure};

    /// Promise: what the other side says of our certificate names the file, and any other trouble is none of certificates.
    #[test]
    fn an_alert_names_the_file() {
        let said = |alert: &str| {
            let error = io::Error::other(format!("received fatal alert: {alert}"));
            explain_tls_failure(&error, Some(Path::new("/etc/berth/node.pem")))
        };
        for alert in ["CertificateExpired", "UnknownCA", "BadCertificate"] {
            let said = said(alert).expect("it is about the certificate");
            assert!(said.contains("/etc/berth/node.pem"), "{said}");
        }
        assert_eq!(said("HandshakeFailure"), None);
        assert_eq!(explain_tls_failure(&io::Error::other("reset"), None), None);
    }

    /// Promise: times are written as people read them.
    #[test]
    fn a_date_is_readable() {
        assert_eq!(date(951_786_245), "2000-02-29 01:04:05 UTC");
    }
}
