//! Rewords the API's values for people. Scripts compare these values, so the servers, JSON and CSV
//! keep the original words.

use berth_conventions::output::escape;
use berth_proto::v1;

/// Pairs of a phrase in the servers' sentences, and its replacement.
const PHRASES: [(&str, &str); 2] = [
    ("claim default/", "claim "),
    ("release policy never", "release policy keep"),
];

/// Returns the name of a claim or a claim template as users type it. The cluster `default` is left
/// out, because it looks like a namespace.
pub fn claim_name(name: &str) -> String {
    let short = name.strip_prefix("default/");
    short
        .filter(|rest| rest.contains('/'))
        .unwrap_or(name)
        .to_owned()
}

/// Returns a release policy as users write it. The API calls the policy `keep` "never".
pub fn policy(policy: &str) -> String {
    if policy == "never" { "keep" } else { policy }.to_owned()
}

/// Rewords the cell of the column `name` with `reword`.
pub fn reword_column(
    header: &[&str],
    cells: &mut [String],
    name: &str,
    reword: fn(&str) -> String,
) {
    let position = header.iter().position(|column| *column == name);
    if let Some(cell) = position.and_then(|position| cells.get_mut(position)) {
        *cell = reword(cell);
    }
}

/// Returns the key of a changed row in the history, and its descriptions before and after.
pub fn change(change: &v1::RowChange) -> [String; 3] {
    change_parts(
        &change.kind,
        [&change.key, &change.before, &change.after].map(String::as_str),
    )
}

/// Like [`change`], for a row of the given `kind` that is already split into cells.
pub fn change_parts(kind: &str, parts: [&str; 3]) -> [String; 3] {
    let [key, before, after] = parts;
    let key = match kind {
        "claim" | "claim template" => claim_name(key),
        _ => key.to_owned(),
    };
    [key, description(kind, before), description(kind, after)]
}

fn description(kind: &str, text: &str) -> String {
    if kind == "claim" {
        // The policy follows the addresses. The rest may quote a user's text, which stays.
        return match text.split_once(", never,") {
            Some((addresses, rest)) if !addresses.contains(',') => {
                format!("{addresses}, keep,{rest}")
            }
            _ => text.to_owned(),
        };
    }
    sentence(text)
}

/// Rewords one of the servers' sentences. It is escaped here, because the `quoting` module would
/// not recognize the changed text.
pub fn sentence(text: &str) -> String {
    let replace = |text: String, (old, new): &(&str, &str)| text.replace(old, new);
    PHRASES
        .iter()
        .fold(escape::line(text).into_owned(), replace)
}

#[cfg(test)]
mod tests {
    use super::{change_parts, claim_name};

    /// Promise: claims and policies are shown in the manual's words. Controls:
    /// another cluster's name and a user's description stay as they are.
    #[test]
    fn the_history_uses_the_manuals_words() {
        assert_eq!(claim_name("default/default/db-0"), "default/db-0");
        assert_eq!(claim_name("east/shop/db-0"), "east/shop/db-0");
        let kept = "10.0.0.2, never, held";
        let described = "10.0.0.2, delete, \"now, never, later\", held";
        assert_eq!(
            change_parts("claim", ["default/shop/db-0", kept, described]),
            ["shop/db-0", "10.0.0.2, keep, held", described]
        );
        let held = "held for claim default/shop/db-0";
        assert_eq!(
            change_parts("address", ["10.0.0.2", "free", held])[2],
            "held for claim shop/db-0"
        );
    }
}
