//! Compares the clients' records of which sandbox held an address at what time with the answers
//! from the ledger's history.

/// A time at which a sandbox definitely held an address, because its ADD had been answered and it
/// had not been released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownHolding {
    pub address: String,
    /// The wall-clock time, in milliseconds since the Unix epoch.
    pub at_wall_ms: u64,
    /// The container id of the sandbox that held the address.
    pub holder: String,
}

/// Describes each case in which the history contradicts `known`. For each entry of `known`,
/// `answers` has the sandbox that held the address according to the history, or `None` if no
/// sandbox did.
pub fn describe_mismatches(known: &[KnownHolding], answers: &[Option<String>]) -> Vec<String> {
    let pairs = known.iter().zip(answers);
    let differ = pairs.filter(|(known, answers)| answers.as_ref() != Some(&known.holder));
    let faults = differ.map(|(known, answers)| {
        let KnownHolding {
            address,
            at_wall_ms,
            holder,
        } = known;
        let answers = answers.as_deref().unwrap_or("nobody");
        format!(
            "at Unix time {at_wall_ms} ms, {holder} had {address}, but the history shows {answers}"
        )
    });
    let missing = known.len().abs_diff(answers.len());
    let unasked = (missing > 0).then(|| format!("{missing} history queries have no result"));
    faults.chain(unasked).collect()
}

#[cfg(test)]
mod tests {
    use super::{KnownHolding, describe_mismatches};

    fn known(holder: &str) -> KnownHolding {
        KnownHolding {
            address: "10.0.0.1".to_owned(),
            at_wall_ms: 1_000,
            holder: holder.to_owned(),
        }
    }

    /// Promise: a history that names the same holders differs in nothing.
    #[test]
    fn the_same_holders_do_not_differ() {
        let told = ["a", "b"].map(|holder| Some(holder.to_owned()));
        assert_eq!(
            describe_mismatches(&[known("a"), known("b")], &told),
            Vec::<String>::new()
        );
    }

    /// Promise (negative control): another holder, none, and a moment that was not asked about are each found.
    #[test]
    fn each_difference_is_found() {
        let other = describe_mismatches(&[known("a")], &[Some("b".to_owned())]);
        assert!(other[0].contains("a had 10.0.0.1, but the history shows b"));
        assert!(describe_mismatches(&[known("a")], &[None])[0].contains("nobody"));
        assert_eq!(describe_mismatches(&[known("a")], &[]).len(), 1);
    }
}
