//! The list of tests that only the long run has, because another test shows the same promise for every change.

use std::collections::{BTreeMap, BTreeSet};

use super::built::Program;
use crate::error::{Error, Result};
use crate::workspace;

pub const FILE: &str = "tests/xtask/long-only.txt";

/// Maps each listed test to its substitute. Names have the form "PROGRAM: TEST".
#[derive(Debug)]
pub struct LongOnly(BTreeMap<String, String>);

impl LongOnly {
    pub fn read() -> Result<Self> {
        let text = std::fs::read_to_string(workspace::root()?.join(FILE))
            .map_err(|error| Error::system(format!("cannot read {FILE}"), &error))?;
        Self::parse(&text)
    }

    fn parse(text: &str) -> Result<Self> {
        let mut program = "";
        let mut tests = BTreeMap::new();
        for line in text.lines().map(str::trim) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.starts_with('[') {
                program = line.trim_matches(['[', ']']);
                continue;
            }
            let Some((test, substitute)) = line.split_once('=') else {
                return Err(Error::new(format!(
                    "{FILE}: {line} has no substitute; write TEST = SUBSTITUTE"
                )));
            };
            tests.insert(full_name(program, test), full_name(program, substitute));
        }
        Ok(Self(tests))
    }

    /// Refuses a list by which a promise would lose its last test.
    pub fn check(&self, programs: &[Program]) -> Result<()> {
        let mut known = BTreeSet::new();
        for program in programs {
            known.extend(
                program
                    .tests
                    .iter()
                    .map(|test| full_name(&program.name, test)),
            );
        }
        for (test, substitute) in &self.0 {
            if !known.contains(test) {
                return Err(Error::new(format!(
                    "{FILE}: there is no test {test}; correct or remove its line"
                )));
            }
            if !known.contains(substitute) || self.0.contains_key(substitute) {
                return Err(Error::new(format!(
                    "{FILE}: {substitute} does not run; name another substitute for {test}"
                )));
            }
        }
        Ok(())
    }

    /// Returns the number of removed tests.
    pub fn remove_from(&self, programs: &mut [Program]) -> usize {
        let mut removed = 0;
        for Program { name, tests, .. } in programs {
            let before = tests.len();
            tests.retain(|test| !self.0.contains_key(&full_name(name, test)));
            removed += before - tests.len();
        }
        removed
    }
}

fn full_name(program: &str, test: &str) -> String {
    let test = test.trim();
    if test.contains(": ") {
        test.to_owned()
    } else {
        format!("{program}: {test}")
    }
}

#[cfg(test)]
mod tests {
    use super::{LongOnly, Program};

    /// Promise: only listed tests are left out. A test whose substitute does not run is refused (negative control).
    #[test]
    fn a_listed_test_needs_a_substitute() {
        let mut programs = ["high", "low"].map(|name| Program {
            name: name.into(),
            path: Default::default(),
            folder: Default::default(),
            is_portable: true,
            tests: ["a".to_owned(), "b".to_owned()].into(),
        });
        for lines in ["a", "a = c", "c = a", "a = b\nb = low: a"] {
            let list = LongOnly::parse(&format!("[high]\n{lines}"));
            assert!(list.and_then(|list| list.check(&programs)).is_err());
        }
        let list = LongOnly::parse("[high]\na = low: a").unwrap();
        list.check(&programs).unwrap();
        assert_eq!(list.remove_from(&mut programs), 1);
        assert!(!programs[0].tests.contains("a"));
    }
}
