//! Counts what test binaries say at their end.

/// Sums over all binaries of a run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
    pub ignored: u64,
    /// The names of the failed tests.
    pub failures: Vec<String>,
    /// Where each failed test has panicked, and the first lines of its message. A long log may be cut before its end is read.
    pub panics: Vec<String>,
}

/// So many lines of each panic are kept.
const PANIC_LINES: usize = 4;
const LINE_LETTERS_MAX: usize = 400;

// === impl Tally ===

impl Tally {
    pub fn add(&mut self, other: &Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
        self.failures.extend_from_slice(&other.failures);
        self.panics.extend_from_slice(&other.panics);
    }

    /// Counts one program's output.
    pub fn of(output: &str) -> Self {
        let mut tally = Self::default();
        output.lines().for_each(|line| tally.read(line));
        for name in &tally.failures {
            let heading = format!("---- {name} stdout ----");
            let own = output.lines().skip_while(|line| *line != heading);
            let panic = own.skip_while(|line| !line.contains(" panicked at "));
            let lines = panic.take_while(|line| !line.is_empty()).take(PANIC_LINES);
            tally
                .panics
                .extend(lines.map(|line| line.chars().take(LINE_LETTERS_MAX).collect()));
        }
        tally
    }

    /// Takes in one line of output; only `test result:` lines count.
    fn read(&mut self, line: &str) {
        let failure = line
            .strip_prefix("test ")
            .and_then(|rest| rest.strip_suffix(" ... FAILED"));
        self.failures.extend(failure.map(str::to_owned));
        let Some((_, rest)) = line.split_once("test result: ") else {
            return;
        };
        for part in rest.split(['.', ';']) {
            let mut words = part.split_whitespace();
            let (Some(number), Some(what)) = (
                words.next().and_then(|word| word.parse::<u64>().ok()),
                words.next(),
            ) else {
                continue;
            };
            match what {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.ignored += number,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;

    /// Promise: what is counted is what the binaries say, and no other line counts. A failed test's panic is kept.
    #[test]
    fn only_results_count() {
        let lines = [
            "running 3 tests",
            "test a::passed ... ok",
            "test b ... FAILED",
            "---- b stdout ----",
            "a log",
            "thread 'b' panicked at b.rs:1:1:",
            "why",
            "",
            "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 9 filtered out; finished in 0.00s",
            "test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1.50s",
        ];
        assert_eq!(
            Tally::of(&lines.join("\n")),
            Tally {
                passed: 4,
                failed: 2,
                ignored: 1,
                failures: vec!["b".into()],
                panics: vec!["thread 'b' panicked at b.rs:1:1:".into(), "why".into()]
            }
        );
    }
}
