//! The reason that berthctl records for a change when the user gives none.

/// The history stores reasons with this prefix and indexes the name after it, so the prefix cannot
/// be reworded.
const USER_PREFIX: &str = "berthctl by ";

/// Returns the default reason for a change by `user`.
pub fn by_user(user: &str) -> String {
    format!("{USER_PREFIX}{user}")
}

/// Returns the user's name if [`by_user`] made this reason.
pub fn user_of(reason: &str) -> Option<&str> {
    reason.strip_prefix(USER_PREFIX)
}
