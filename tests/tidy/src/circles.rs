//! A crate's top-level modules stand in layers: none imports one that imports it, however far around. So do those in its folder `features`.

use std::collections::{BTreeMap, BTreeSet};

use crate::tree::Tree;

/// The crates that are not layered. Every other one is checked, also a new one.
const EXCUSED: &[&str] = &[
    "services/actors",
    "services/client",
    "services/domain",
    "services/operator",
    "services/policy",
    "services/telemetry",
    "storage/raft",
    "storage/sled",
    "tests/integration",
    "tests/sim",
];
/// What stands behind it in a file is a test's, which may import anything.
const TESTS: &str = "#[cfg(test)]\nmod tests {";

/// The modules that each module imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// The modules that import each other in a circle.
pub fn between_modules(tree: &Tree) -> Vec<String> {
    let mut crates: BTreeMap<String, Vec<(&str, String)>> = BTreeMap::new();
    for (path, text) in tree.rust() {
        if let Some((folder, file)) = path.trim_end_matches(".rs").split_once("/src/")
            && !EXCUSED.contains(&folder)
            && !file.split('/').any(|part| part == "tests")
        {
            crates
                .entry(folder.to_owned())
                .or_default()
                .push((file, code(text)));
            if let Some(inner) = file
                .strip_prefix("features/")
                .or((file == "lib").then_some(file))
            {
                let features = crates.entry(format!("{folder}/src/features")).or_default();
                features.push((inner, code(text).replace("features::", "")));
            }
        }
    }
    let findings = crates.iter().filter_map(|(folder, files)| {
        let names = on_circles(imports(files)).join(", ");
        let advice = "move what these modules share to a lower one, because they import each other";
        (!names.is_empty()).then(|| format!("{folder}: {advice}: {names}"))
    });
    findings.collect()
}

/// Without tests and comments.
fn code(text: &str) -> String {
    let lines = text.split(TESTS).take(1).flat_map(str::lines);
    Vec::from_iter(lines.filter(|line| !line.trim().starts_with("//"))).join("\n")
}

fn imports<'a>(files: &'a [(&str, String)]) -> Imports<'a> {
    let module = |file: &'a str| file.split('/').next().unwrap_or(file);
    let roots = files
        .iter()
        .filter(|(file, _)| ["lib", "main"].contains(file));
    let mut homes = BTreeMap::from_iter(roots.flat_map(|(_, code)| reexports(code)));
    homes.extend(files.iter().map(|(file, _)| (module(file), module(file))));
    let mut imports = Imports::new();
    for (file, code) in files {
        let to_root = "super::".repeat(file.trim_end_matches("/mod").split('/').count());
        let paths = code
            .split("crate::")
            .skip(1)
            .chain(code.split(&to_root).skip(1));
        let used = paths
            .flat_map(first_names)
            .filter_map(|name| homes.get(name));
        imports
            .entry(module(file))
            .or_default()
            .extend(used.filter(|home| **home != module(file)));
    }
    imports
}

/// Each name that a crate's root imports, with the module that it comes from.
fn reexports(root: &str) -> impl Iterator<Item = (&str, &str)> {
    let paths = root.split("use ").skip(1).filter_map(|rest| {
        rest.split_once(';')?
            .0
            .trim_start_matches("crate::")
            .split_once("::")
    });
    paths.flat_map(|(module, names)| words(names).map(move |name| (name, module)))
}

/// The first name of a path, or of each path in the braces that the text begins with.
fn first_names(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return words(text).take(1).collect();
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for part in text.split_inclusive(['{', '}', ',']) {
        names.extend(words(part).next().filter(|_| depth == 1));
        depth += i32::from(part.ends_with('{')) - i32::from(part.ends_with('}'));
        if depth == 0 {
            break;
        }
    }
    names
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    parts.filter(|word| !word.is_empty())
}

/// Whoever imports nobody that is left, or is imported by nobody, is on no circle.
fn on_circles(mut imports: Imports<'_>) -> Vec<&str> {
    loop {
        let left: BTreeSet<&str> = imports.keys().copied().collect();
        let used: BTreeSet<&str> = imports.values().flatten().copied().collect();
        imports.retain(|name, imported| used.contains(name) && !imported.is_disjoint(&left));
        if imports.len() == left.len() {
            return imports.into_keys().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::between_modules;
    use crate::tree::Tree;

    fn findings(lowest: &str) -> Vec<String> {
        between_modules(&Tree::made_up([
            ("outer/inner/src/lib.rs", "pub use middle::{A, B};"),
            ("outer/inner/src/top.rs", "use crate::middle::A;"),
            ("outer/inner/src/middle/a.rs", "use crate::lowest;"),
            ("outer/inner/src/lowest.rs", lowest),
            ("outer/inner/src/lowest/tests.rs", "use crate::top::B;"),
            ("outer/src/lowest.rs", "use crate::middle::A;"),
        ]))
    }

    /// Promise (negative control): a circle is found however the import is spelled, and only who is on it is named. Comments,
    /// tests, inner names and other crates make none.
    #[test]
    fn a_circle_is_found() {
        for harmless in [
            "//! See [`crate::top`].\n#[cfg(test)]\nmod tests {\n    use crate::middle::A;\n}\n",
            "use crate::{other::{top, middle}, more::middle};\nfn middle() {}",
        ] {
            assert_eq!(findings(harmless), Vec::<String>::new());
        }
        for import in [
            "use crate::middle::A;",
            "use crate::{\n    other::{C, D},\n    middle::A,\n};",
            "use super::middle::A;",
            "use crate::B;",
        ] {
            let found = findings(import);
            assert_eq!(found.len(), 1, "{import}");
            assert!(found[0].ends_with(": lowest, middle"), "{found:?}");
        }
        let among_features = between_modules(&Tree::made_up([
            (
                "outer/src/features/one.rs",
                "use crate::features::other::A;",
            ),
            (
                "outer/src/features/other/a.rs",
                "use crate::features::{one, more};",
            ),
        ]));
        assert!(
            among_features[0].ends_with(": one, other"),
            "{among_features:?}"
        );
    }
}
