//! Rejects an exported history that is too large to replay, before it fills the memory.

/// The most rows to read from an export. Each pod takes two rows, and each row about 250 bytes of
/// memory.
const ROWS_MAX: usize = 1_000_000;

pub(super) fn check_rows(count: usize) -> Result<(), String> {
    if count > ROWS_MAX {
        return Err(format!(
            "it has more than {ROWS_MAX} changes of pods' addresses, which is the limit of a replay; choose a shorter period with --since and --until"
        ));
    }
    Ok(())
}
