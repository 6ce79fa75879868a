//! Promise: every `berthctl` line of the README, and of the pages that it leads to, is one that berthctl understands.

mod reference;

/// Lines of code blocks that begin with berthctl, perhaps after a prompt and variables.
fn commands(text: &str) -> Vec<String> {
    let mut inside = false;
    let mut found = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            inside = !inside;
        } else if inside {
            let line = line.trim_start().trim_start_matches("$ ");
            let line = line.split(" #").next().unwrap_or(line).trim_end();
            let line = line.split(" > ").next().unwrap_or(line);
            if line.starts_with("berthctl ") {
                found.push(line.to_owned());
            }
        }
    }
    found
}

/// Splits a line into words as a shell would. Quotes keep blanks, and '' is an empty word.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for letter in line.chars() {
        match (quote, letter) {
            (Some(open), _) if open == letter => quote = None,
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

fn misunderstood(text: &str) -> Vec<String> {
    let refused = |line: &String| {
        let error = crate::commands::command()
            .try_get_matches_from(words(line))
            .err()?;
        Some(format!("{line}: {error}"))
    };
    commands(text).iter().filter_map(refused).collect()
}

/// Promise: every line is understood.
#[test]
fn every_line_of_the_readme_and_its_pages_is_understood() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let list = |folder| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = list(root.join("deploy/docs")).filter(|folder| folder.file_name() != "reference");
    let files = folders.flat_map(|folder| list(folder.path()).map(|file| file.path()));
    let pages = files.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let mut shown = 0;
    for page in std::iter::once(root.join("README.md")).chain(pages) {
        let text = std::fs::read_to_string(&page).expect("the page is there");
        shown += commands(&text).len();
        let wrong = misunderstood(&text);
        assert!(wrong.is_empty(), "{}: {}", page.display(), wrong.join("\n"));
    }
    assert!(shown >= 30, "the pages show berthctl, {shown} times");
}

/// Promise: the examples in berthctl's own help are understood too.
#[test]
fn every_example_of_the_help_is_understood() {
    let mut open = vec![crate::commands::command()];
    let mut examples = 0;
    while let Some(command) = open.pop() {
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let lines = help
            .lines()
            .map(str::trim)
            .filter(|line| line.starts_with("berthctl "));
        for line in lines.map(|line| line.split(['|', '<', '>']).next().unwrap_or(line)) {
            examples += 1;
            let parsed = crate::commands::command().try_get_matches_from(words(line));
            assert!(
                parsed.is_ok(),
                "{line}: {}",
                parsed
                    .err()
                    .map(|error| error.to_string())
                    .unwrap_or_default()
            );
        }
        open.extend(command.get_subcommands().cloned());
    }
    assert!(examples > 20, "{examples} examples were found");
}

/// Promise (negative control): a line with a flag that there is not is found; prose and comments are not read.
#[test]
fn a_wrong_line_is_found() {
    let text = "berthctl nonsense\n```sh\n$ berthctl whohas 10.0.0.1 --at '5m ago'   # who?\nberthctl whohas --colour\n```\n";
    let wrong = misunderstood(text);
    assert_eq!(wrong.len(), 1, "{wrong:?}");
    assert!(wrong[0].contains("--colour"));
}
