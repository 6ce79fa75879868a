//! Replaces the authorities so that no call fails. The state is in the authority's Secret, so another operator can go on.
//!
//! | step | the Secret has, beside `client-ca` | signs | trusted |
//! |---|---|---|---|
//! | 1 | `next-client-ca` | the old one | both |
//! | 2 | `previous-client-ca` | the new one, and everybody renews | both |
//! | done | | the new one | the new one |
//!
//! The same holds for `peer-ca`. No network.

use std::time::Duration;

use berth_conventions::input::length_of_time;

use super::authority::Identity;
use super::secrets::{Data, identity, keep, set};

/// On the authority's Secret: replaces the authorities. The value is the wait after each step, such as "10m".
pub const ANNOTATION: &str = "berth.io/rotate";
/// The two authorities, as the Secret names them.
pub const PARTS: [&str; 2] = ["client-ca", "peer-ca"];
/// A kubelet needs up to two minutes to update a mounted Secret or ConfigMap, and then all nodes ask for certificates.
pub const STEP: Duration = Duration::from_secs(600);

/// The length of each step, or why the annotation says none.
pub fn step(annotation: &str) -> Result<Duration, String> {
    match annotation.trim() {
        text if text.is_empty() || text.eq_ignore_ascii_case("true") => Ok(STEP),
        text => length_of_time(text),
    }
}

/// Whether one of the two steps is under way.
pub fn is_running(data: &Data) -> bool {
    data.contains_key("next-client-ca.pem") || data.contains_key("previous-client-ca.pem")
}

/// Step 1, with a successor for each of [`PARTS`].
pub fn begin(data: &mut Data, successors: &[Identity; 2]) {
    for (part, successor) in PARTS.iter().zip(successors) {
        keep(data, &format!("next-{part}"), successor);
    }
}

/// The next step.
pub fn advance(data: &mut Data) {
    for part in PARTS {
        let (current, next) = (
            identity(data, part),
            identity(data, &format!("next-{part}")),
        );
        data.retain(|name, _| !name.contains(&format!("-{part}.")));
        if !next.certificate.is_empty() {
            set(data, &format!("previous-{part}.pem"), &current.certificate);
            keep(data, part, &next);
        }
    }
}

/// The certificates that everybody is to trust, that of the signer first.
pub fn trusted(data: &Data, part: &str) -> String {
    let mut all = identity(data, part).certificate;
    for other in ["next", "previous"] {
        let other = identity(data, &format!("{other}-{part}")).certificate;
        if !all.contains(&other) {
            all = format!("{}\n{other}", all.trim_end());
        }
    }
    all
}

/// Whether a replica, by its Secret, trusts the signers and predecessors here. If not, these are a forgotten copy, perhaps of a
/// stolen authority.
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
        keep(&mut data, "client-ca", &named("old"));
        keep(&mut data, "peer-ca", &named("same"));
        let state = |data: &Data| (PARTS.map(|part| trusted(data, part)), is_running(data));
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
