//! The format versions of all stored data, and the steps that upgrade each version to the next.
//!
//! A step is kept for as long as data in its format may exist, which is at least two minor
//! releases. Data in any other format is refused, with an error that gives the version numbers.
//!
//! When you add a step:
//! - Release support for reading the new format before any release writes it. That way, an upgrade
//!   can be rolled back until the cluster version is raised.
//! - Make the step safe to repeat, because a crash may interrupt it.

use crate::Error;
use std::path::Path;

/// An upgrade step from one format version to the next.
#[derive(Debug)]
pub(crate) struct Step<F> {
    /// The format version that this step reads. It produces the next version.
    pub(crate) from: u32,
    /// A one-sentence description of the change, for the log.
    pub(crate) what: &'static str,
    /// The function that performs the upgrade, if the format has one.
    pub(crate) run: F,
}

/// The supported format versions of one kind of stored data, and the upgrade steps between them.
#[derive(Debug)]
pub(crate) struct FormatVersions<F: 'static> {
    /// The name of this kind of data in messages, for example "data directory".
    pub(crate) schema: &'static str,
    /// The format version that this program writes.
    pub(crate) newest: u32,
    /// The upgrade steps in order, one for each supported version before `newest`.
    pub(crate) steps: &'static [Step<F>],
}

/// A function that upgrades a record by one format version. It takes and returns the bytes after
/// the version byte, and returns `None` if they are damaged.
pub(crate) type UpgradeRecord = fn(&[u8]) -> Option<Vec<u8>>;

/// The format versions of a data directory's layout. The version is stored in the identity file.
///
/// A directory of format 1 is upgraded when its history is opened. A future step must wait until
/// the cluster version has been raised, because until then the server can be rolled back.
pub(crate) const DIRECTORY: FormatVersions<()> = FormatVersions {
    schema: "data directory",
    newest: 2,
    steps: &[Step {
        from: 1,
        what: "the history is now stored only in its own files, not in the sled database",
        run: (),
    }],
};

/// The format versions of the raft log's head record. The version is the record's first byte.
pub(crate) const LOG_HEAD: FormatVersions<UpgradeRecord> = FormatVersions {
    schema: "log",
    newest: 1,
    steps: &[],
};
/// The format versions of the metadata record in the event history of release 0.1.0, which is a
/// sled database. The version is the record's first byte.
pub(crate) const HISTORY_HEAD: FormatVersions<UpgradeRecord> = FormatVersions {
    schema: "history",
    newest: 2,
    steps: &[Step {
        from: 1,
        what: "the history's header now ends with the list of skipped revisions",
        run: |head| Some([head, &[0]].concat()),
    }],
};

// === impl Forms ===

impl<F> FormatVersions<F> {
    fn oldest(&self) -> u32 {
        self.steps.first().map_or(self.newest, |step| step.from)
    }

    /// Returns the steps that upgrade format version `found` to the newest one. `path` is only used
    /// in the error.
    ///
    /// # Errors
    /// Returns `Format` if the version is too old or too new.
    pub(crate) fn steps_from(&self, found: u32, path: &Path) -> Result<&'static [Step<F>], Error> {
        let oldest = self.oldest();
        let newest = self.newest;
        if !(oldest..=newest).contains(&found) {
            return Err(Error::Format {
                path: path.to_owned(),
                schema: self.schema,
                found,
                oldest,
                newest,
            });
        }
        Ok(&self.steps[(found - oldest) as usize..])
    }
}

impl FormatVersions<UpgradeRecord> {
    /// Upgrades a record to the newest format version. The input and the result both start with the
    /// version byte.
    ///
    /// # Errors
    /// Returns `Format` if the version is not supported, or `Damaged` if a step cannot decode the
    /// record.
    pub(crate) fn upgrade(&self, bytes: Vec<u8>, path: &Path) -> Result<Vec<u8>, Error> {
        let damaged = |what: &str| Error::damaged(path, format!("its header record {what}"));
        let (form, body) = bytes.split_first().ok_or_else(|| damaged("is empty"))?;
        let steps = self.steps_from(u32::from(*form), path)?;
        if steps.is_empty() {
            return Ok(bytes);
        }
        let mut body = body.to_vec();
        for step in steps {
            let next = (step.run)(&body);
            body = next.ok_or_else(|| {
                damaged(&format!(
                    "of format version {} cannot be decoded",
                    step.from
                ))
            })?;
            tracing::debug!(schema = self.schema, from = step.from, what = step.what, path = %path.display(), "brought up to date");
        }
        // The version is stored in one byte, which suffices for up to 255 formats.
        body.insert(0, self.newest as u8);
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole<F>(forms: &FormatVersions<F>) -> bool {
        let froms: Vec<u32> = forms.steps.iter().map(|step| step.from).collect();
        froms == (forms.oldest()..forms.newest).collect::<Vec<u32>>()
    }

    /// Promise: the tables are numbered without a gap and end at what this program writes.
    #[test]
    fn the_tables_have_no_gap() {
        assert!(whole(&DIRECTORY) && whole(&LOG_HEAD) && whole(&HISTORY_HEAD));
        assert!(whole(&INVENTED), "and so is the one below");
    }

    /// Two forms that never were: numbers were text, then one byte too long.
    const INVENTED: FormatVersions<UpgradeRecord> = FormatVersions {
        schema: "invention",
        newest: 3,
        steps: &[
            Step {
                from: 1,
                what: "the number is no text any more",
                run: |text| {
                    let number: u16 = std::str::from_utf8(text).ok()?.parse().ok()?;
                    Some(number.to_le_bytes().to_vec())
                },
            },
            Step {
                from: 2,
                what: "the number has one byte",
                run: |bytes| {
                    u8::try_from(u16::from_le_bytes(bytes.try_into().ok()?))
                        .ok()
                        .map(|byte| vec![byte])
                },
            },
        ],
    };

    /// Promise: a record of an older form goes through every step in turn, and ends as one of the newest.
    #[test]
    fn a_record_is_brought_up() {
        let path = Path::new("store/log");
        let up = |bytes: &[u8]| INVENTED.upgrade(bytes.to_vec(), path);
        assert_eq!(up(b"\x01200").expect("two steps"), [3, 200]);
        assert_eq!(up(b"\x02\xc8\x00").expect("one step"), [3, 200]);
        assert_eq!(up(b"\x03\xc8").expect("none"), [3, 200]);
    }

    /// Promise (negative control): a newer form is refused with both numbers, one before the oldest too, and a damaged
    /// record is no other record.
    #[test]
    fn what_is_not_known_is_refused() {
        let path = Path::new("store/log");
        let refused = |bytes: &[u8]| {
            let error = INVENTED.upgrade(bytes.to_vec(), path).expect_err("refused");
            error.to_string()
        };
        let newer = refused(b"\x04");
        assert!(
            newer.contains("has format version 4, but this berthd supports only 1 to 3"),
            "{newer}"
        );
        assert!(newer.contains("invention"), "{newer}");
        assert!(refused(b"\x00").contains("has format version 0"));
        assert!(refused(b"\x01two hundred").contains("of format version 1 cannot be decoded"));
        assert!(refused(b"\x02\xff\xff").contains("of format version 2 cannot be decoded"));
        assert!(refused(b"").contains("is empty"));
    }
}
