//! Shows claims' names and release policies as users write them. Scripts compare the API's values,
//! so JSON and CSV keep those.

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

#[cfg(test)]
mod tests {
    use super::{claim_name, policy};

    /// Promise: claims and policies are shown in the manual's words. Controls: another cluster's
    /// name and another policy stay as they are.
    #[test]
    fn values_are_shown_in_the_manuals_words() {
        assert_eq!(claim_name("default/default/db-0"), "default/db-0");
        assert_eq!(claim_name("east/shop/db-0"), "east/shop/db-0");
        assert_eq!(["never", "delete"].map(policy), ["keep", "delete"]);
    }
}
