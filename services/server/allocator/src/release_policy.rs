//! Parses and formats a claim's release policy as users write it: "keep" or "never", "delete",
//! "scale-down", or "ttl=10m".

use berth_conventions::input::parse_duration;
use berth_domain::row::Policy;
use berthd_facts::annotations::canonical_spelling;
use std::sync::atomic::{AtomicU64, Ordering};

/// The default release policy for a specific address that a pod requests by annotation. The address
/// is kept for ten minutes after the last pod or pod template has ceased to name it. The pod or its
/// PodNetworking rule can set another policy.
pub(crate) const OF_NAMED_ADDRESS: Policy = Policy::Ttl { ttl_ms: 600_000 };
/// The minimum TTL of a claim. With a shorter TTL, the claim could expire while its pod is being
/// rescheduled. A new node may have to start and pull images first.
const TTL_LEAST_MS: u64 = 300_000;
/// The maximum TTL of a claim, which is ten years. For longer than that, use the policy `keep`.
const TTL_MOST_MS: u64 = 315_360_000_000;
/// The minimum TTL that this process accepts. See [`accept_ttls_from`].
static LEAST_MS: AtomicU64 = AtomicU64::new(TTL_LEAST_MS);
const UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];
const FORM: &str =
    "use \"keep\" (or \"never\"), \"delete\", \"scale-down\" or \"ttl=10m\" (units ms, s, m, h, d)";

/// Lowers the minimum TTL that this process accepts, for use in simulations. The ledger itself has
/// no minimum.
pub fn accept_ttls_from(least_ms: u64) {
    LEAST_MS.store(least_ms, Ordering::Relaxed);
}

/// Parses a release policy, ignoring letter case and spaces. The error message lists the allowed
/// values.
pub fn parse(text: &str) -> Result<Policy, String> {
    match canonical_spelling(text).as_str() {
        "keep" | "never" => Ok(Policy::Never),
        "delete" => Ok(Policy::Delete),
        "scaledown" => Ok(Policy::OnScaleDown),
        _ => {
            let refused = |why: &str| format!("{text:?} is not a release policy{why}: {FORM}");
            let parts = text
                .split_once('=')
                .filter(|(key, _)| canonical_spelling(key) == "ttl");
            let (key, length) = parts.ok_or_else(|| refused(""))?;
            // Lowercase the unit only if the key "ttl" is not in lower case either. In "ttl=10M",
            // the user may have meant months, so the M must not be read as minutes. "TTL=10M" is
            // simply written in upper case.
            let length = match key.trim() {
                "ttl" => length.to_owned(),
                _ => length.to_lowercase(),
            };
            let ttl =
                parse_duration(&length).map_err(|why| refused(&format!(", because {why}")))?;
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let least_ms = LEAST_MS.load(Ordering::Relaxed);
            if (least_ms..=TTL_MOST_MS).contains(&ttl_ms) {
                Ok(Policy::Ttl { ttl_ms })
            } else {
                Err(format!(
                    "{text:?} is out of range: the TTL must be from 5m (so that a rescheduled pod keeps its address) to 3650d, for example \
                     \"ttl=10m\""
                ))
            }
        }
    }
}

/// Formats a release policy. A TTL is written in the largest unit that represents it exactly. The
/// policy "keep" is written as "never", because already released Berth programs expect that text.
pub fn text(policy: Policy) -> String {
    match policy {
        Policy::Never => "never".into(),
        Policy::Delete => "delete".into(),
        Policy::OnScaleDown => "scale-down".into(),
        Policy::Ttl { ttl_ms } => {
            let exact = UNITS.iter().rev().find(|(_, ms)| ttl_ms % ms == 0);
            let (unit, ms) = exact.unwrap_or(&UNITS[0]);
            format!("ttl={}{unit}", ttl_ms / ms)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: what is written is read back as the same policy.
    #[test]
    fn written_and_read() {
        for said in [
            "never",
            "delete",
            "ttl=10m",
            "ttl=36h",
            "ttl=300001ms",
            "scale-down",
            "ttl=7d",
        ] {
            assert_eq!(parse(said).map(text).as_deref(), Ok(said));
        }
        for said in ["keep", "Keep", " KEEP\r\n", "keep\u{a0}"] {
            assert_eq!(parse(said), Ok(Policy::Never), "{said}");
        }
        for said in [
            "ttl=600s",
            "ttl=10min",
            "ttl=10 minutes",
            " ttl = 10m\n",
            "TTL=10M",
        ] {
            assert_eq!(parse(said).map(text).as_deref(), Ok("ttl=10m"), "{said}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig { failure_persistence: None, ..Default::default() })]

        /// Promise: any text is refused or read, and what is read is written as the same policy.
        #[test]
        fn fuzz_policies(said in "(ttl=)?[0-9]{0,21}(ms|s|m|h|d)?|\\PC{0,12}") {
            if let Ok(policy) = parse(&said) {
                proptest::prop_assert_eq!(parse(&text(policy)), Ok(policy));
            }
        }
    }

    /// Promise: what is no policy is refused with what is allowed.
    #[test]
    fn nonsense_is_refused() {
        for said in [
            "",
            "Nevermore",
            "ttl",
            "ttl=",
            "ttl=m",
            "ttl=10",
            "ttl=10M",
            "ttl=-5m",
            "-5m",
            "ttl=5 parsecs",
            "5 minutes",
            "ttl=99999999999999999999d",
        ] {
            assert!(parse(said).expect_err(said).contains("ttl=10m"), "{said}");
        }
        for said in ["ttl=0s", "ttl=299s", "ttl=4000d"] {
            assert!(parse(said).expect_err(said).contains("3650d"), "{said}");
        }
    }
}
