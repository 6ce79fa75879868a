//! Rotates the certificate authorities without making any call fail. The state is stored in the
//! CAs' Secret, so another operator can continue a rotation.
//!
//! | step | extra entry beside `client-ca` | signing CA | trusted CAs |
//! |---|---|---|---|
//! | 1 | `next-client-ca` | old | both |
//! | 2 | `previous-client-ca` | new; all certificates are renewed | both |
//! | done | | new | new |
//!
//! `peer-ca` is rotated in the same way. This module does not access the network.

use std::time::Duration;

use berth_conventions::input::parse_duration;

use super::authority::Identity;
use super::secrets::{Data, identity, set, set_identity};

/// The annotation that starts a rotation of Berth's certificate authorities (CAs). Set it on the
/// Secret that holds the CAs. The value is the time to wait after each step of the rotation, such
/// as "10m".
pub const ANNOTATION: &str = "berth.io/rotate";
/// The names of the two CAs in the Secret: one for client connections, and one for connections
/// between servers.
pub const PARTS: [&str; 2] = ["client-ca", "peer-ca"];
/// The default length of each step of a CA rotation. A kubelet needs up to two minutes to update a
/// mounted Secret or ConfigMap, and after that all nodes must request new certificates.
pub const STEP: Duration = Duration::from_secs(600);

/// Parses the value of the rotation annotation into the length of each step. An empty value or
/// "true" selects the default.
pub fn parse_step_duration(annotation: &str) -> Result<Duration, String> {
    match annotation.trim() {
        text if text.is_empty() || text.eq_ignore_ascii_case("true") => Ok(STEP),
        text => parse_duration(text),
    }
}

/// Returns true if the Secret's data shows that a CA rotation is in progress.
pub fn is_running(data: &Data) -> bool {
    data.contains_key("next-client-ca.pem") || data.contains_key("previous-client-ca.pem")
}

/// Starts a CA rotation by storing a successor for each CA in [`PARTS`].
pub fn begin(data: &mut Data, successors: &[Identity; 2]) {
    for (part, successor) in PARTS.iter().zip(successors) {
        set_identity(data, &format!("next-{part}"), successor);
    }
}

/// Moves a CA rotation to its next step: either the new CAs take over signing, or the old CAs are
/// removed.
pub fn advance(data: &mut Data) {
    for part in PARTS {
        let current = identity(data, part);
        let next = identity(data, &format!("next-{part}"));
        data.retain(|name, _| !name.contains(&format!("-{part}.")));
        if !next.certificate.is_empty() {
            set(data, &format!("previous-{part}.pem"), &current.certificate);
            set_identity(data, part, &next);
        }
    }
}

/// Returns the PEM bundle of CAs to trust for `part`. The signing CA comes first, followed by the
/// next or previous CA during a rotation.
pub fn trusted_bundle(data: &Data, part: &str) -> String {
    let mut all = identity(data, part).certificate;
    for other in ["next", "previous"] {
        let other = identity(data, &format!("{other}-{part}")).certificate;
        if !all.contains(&other) {
            all = format!("{}\n{other}", all.trim_end());
        }
    }
    all
}

/// Returns true if a server trusts the current and previous CAs in `data`. `replica` is the content
/// of that server's Secret.
///
/// If the server does not trust them, `data` is an outdated copy and must not be used. It could
/// even hold a CA that was replaced because its key was stolen.
pub fn is_trusted_by(data: &Data, replica: &Data) -> bool {
    PARTS.iter().all(|part| {
        let trusted = identity(replica, part).certificate;
        let [own, previous] = [(*part).to_owned(), format!("previous-{part}")]
            .map(|name| identity(data, &name).certificate);
        !own.is_empty() && trusted.contains(own.trim()) && trusted.contains(previous.trim())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Identity {
        Identity {
            certificate: format!("{name}\n"),
            key: format!("key of {name}"),
        }
    }

    /// Promise: the new authority is trusted a step before it signs, and the old one a step after; then nothing of it is left.
    #[test]
    fn both_are_trusted_for_two_steps() {
        let mut data = Data::new();
        set_identity(&mut data, "client-ca", &named("old"));
        set_identity(&mut data, "peer-ca", &named("same"));
        let state = |data: &Data| {
            (
                PARTS.map(|part| trusted_bundle(data, part)),
                is_running(data),
            )
        };
        let expected = |client: &str, runs| ([client, "same\n"].map(str::to_owned), runs);
        begin(&mut data, &[named("new"), named("same")]);
        assert_eq!(state(&data), expected("old\nnew\n", true));
        advance(&mut data);
        assert_eq!(state(&data), expected("new\nold\n", true));
        assert_eq!(identity(&data, "client-ca").key, "key of new");
        let second_step = data.clone();
        advance(&mut data);
        assert_eq!((state(&data), data.len()), (expected("new\n", false), 4));
        assert!(is_trusted_by(&data, &data) && !is_trusted_by(&second_step, &data));
    }
}
