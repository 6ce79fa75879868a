//! Waits for a certificate and its key to match. They are separate files, so a renewal cannot
//! replace both at once, and a program may start in between.

use std::path::Path;
use std::time::Duration;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::Error;

/// The pause between attempts to read a matching certificate and key.
const PAUSE: Duration = Duration::from_millis(20);
/// How many times to pause while waiting for the certificate and the key to match. The pauses add
/// up to three seconds, which is enough for a renewal on a slow disk. A key that is really wrong is
/// therefore reported only after three seconds.
const PAUSES_MAX: usize = 150;

/// The reason why a set of TLS files cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    /// The key does not belong to the certificate. A renewal may be in progress, so a retry can
    /// help.
    #[error(transparent)]
    Mismatch(Error),
    /// A file is missing or invalid, so a retry would not help.
    #[error(transparent)]
    Invalid(#[from] Error),
}

/// Returns true if the certificate and the key can both be parsed, but do not belong together.
pub(super) fn is_mismatch(certificate: &[u8], key: &[u8]) -> bool {
    let chain = CertificateDer::pem_slice_iter(certificate).flatten();
    PrivateKeyDer::from_pem_slice(key).is_ok_and(|key| {
        let pair = CertifiedKey::from_der(chain.collect(), key, &default_provider());
        matches!(pair, Err(rustls::Error::InconsistentKeys(_)))
    })
}

pub(super) fn mismatch(option: &'static str, certificate: &Path, key: &Path) -> Unusable {
    let reason = format!(
        "{} does not match the key {}; use the key that the certificate was issued for",
        certificate.display(),
        key.display()
    );
    Unusable::Mismatch(Error::Option { option, reason })
}

/// Calls `read` until the certificate and key match, pausing between attempts. Gives up after
/// `PAUSES_MAX` pauses.
pub(super) fn read_matching<T>(
    read: impl Fn() -> Result<T, Unusable>,
    mut pause: impl FnMut(Duration),
) -> Result<T, Error> {
    for _ in 0..PAUSES_MAX {
        match read() {
            Ok(read) => return Ok(read),
            Err(Unusable::Invalid(error)) => return Err(error),
            Err(Unusable::Mismatch(_)) => pause(PAUSE),
        }
    }
    read().map_err(|(Unusable::Mismatch(error) | Unusable::Invalid(error))| error)
}

#[cfg(test)]
mod tests {
    use super::PAUSES_MAX;
    use crate::certificates::OPTIONS;
    use crate::{Certificates, TlsFiles};
    use std::fs;
    use std::path::Path;

    /// Certificate and key.
    fn issue() -> [String; 2] {
        let made = rcgen::generate_simple_self_signed(["node".to_owned()]).expect("signed");
        [made.cert.pem(), made.signing_key.serialize_pem()]
    }

    fn write(folder: &Path, [certificate, key]: [&str; 2]) -> TlsFiles {
        let file = |name: &str, text: &str| {
            fs::write(folder.join(name), text).expect("written");
            folder.join(name)
        };
        TlsFiles {
            authority: file("ca.pem", certificate),
            identity: Some((file("node.pem", certificate), file("node.key", key))),
            server_name: None,
        }
    }

    /// Promise: a program that starts between the two steps of a renewal gets the new pair, whichever file came first.
    #[test]
    fn a_start_during_a_renewal_gets_the_new_pair() {
        let folder = tempfile::tempdir().expect("a folder");
        let ([old_certificate, old_key], [certificate, key]) = (issue(), issue());
        for half in [[&*old_certificate, &key], [&*certificate, &old_key]] {
            let mut pauses = 0;
            let finish = |_| {
                pauses += 1;
                if pauses == 3 {
                    write(folder.path(), [&certificate, &key]);
                }
            };
            let read = Certificates::read_pausing(write(folder.path(), half), OPTIONS, finish);
            let pair = (certificate.clone().into_bytes(), key.clone().into_bytes());
            assert_eq!(read.expect("it waits").current().identity, Some(pair));
            assert_eq!(pauses, 3);
        }
    }

    /// Promise: a key that stays wrong is reported with both files' names, and no other mistake is waited for.
    #[test]
    fn only_a_mismatch_is_waited_for_and_not_for_ever() {
        let folder = tempfile::tempdir().expect("a folder");
        let ([certificate, _], [_, other_key]) = (issue(), issue());
        for (key, expected_pauses, expected) in [
            (&*other_key, PAUSES_MAX, "node.pem does not match the key"),
            ("no key", 0, "a PEM file is required"),
        ] {
            let (files, mut pauses) = (write(folder.path(), [&certificate, key]), 0);
            let read = Certificates::read_pausing(files, OPTIONS, |_| pauses += 1);
            let said = read.err().expect("refused").to_string();
            assert!(said.contains(expected), "{said}");
            assert!(said.contains("node.key"), "{said}");
            assert_eq!(pauses, expected_pauses);
        }
    }
}
