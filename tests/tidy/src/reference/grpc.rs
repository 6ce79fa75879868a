//! The calls of a CNI shim and every message that they use, from the .proto files and their comments.

use super::{Generated, source, table};
use crate::tree::Tree;

const FOLDER: &str = "proto/berth/v1/";
/// All calls of `Allocator`, and the one that a node needs first.
const CALLS: [(&str, &str); 2] = [("Allocator", "rpc "), ("Admin", "rpc RegisterNode(")];
/// A field's comment begins in one of these ways if no shim can use the field.
const INTERNAL: [&str; 4] = [
    "Only for berth-agent",
    "Only from berth-agent",
    "Set by the installer",
    "The servers' answer to `displacement`",
];

const HEAD: &str = "\
# gRPC API for shims

The calls that a CNI shim needs, in the package `berth.v1`. [Write your own shim](../use/shim.md) says how to use them.
A field that is left out is the same as an empty one, 0 or false. [The .proto files](../../../proto/berth/v1) also have
the calls and fields that only Berth's own programs use.

## Calls
";

/// Declarations, each with the comment above it.
type Members<'a> = Vec<(&'a str, String)>;

pub fn page(tree: &Tree) -> Generated {
    let files = tree.files().filter(|(path, _)| path.starts_with(FOLDER));
    let text: String = files.map(|(_, text)| text).collect();
    let (mut used, mut calls) = (Vec::new(), Vec::new());
    for (service, prefix) in CALLS {
        let (_, members) = block(&text, &format!("service {service}"))?;
        for (line, comment) in members.iter().filter(|(line, _)| line.starts_with(prefix)) {
            let parts: Vec<&str> = line["rpc ".len()..].split(['(', ')']).collect();
            let ([name, request, _, response, _], false) = (&parts[..], comment.is_empty()) else {
                return Err(undocumented(service, line));
            };
            let (request, response) = (link(request, &mut used), link(response, &mut used));
            calls.push([
                format!("`{service}/{name}`"),
                request,
                response,
                comment.clone(),
            ]);
        }
    }
    used.push("Refusal");
    let calls = table(["call", "request", "response", "meaning"], calls);
    let (mut page, mut next) = (format!("{HEAD}{calls}\n## Messages\n"), 0);
    while let Some(&name) = used.get(next) {
        page += &message(&text, name, &mut used)?;
        next += 1;
    }
    Ok(page)
}

fn message<'a>(text: &'a str, name: &str, used: &mut Vec<&'a str>) -> Generated {
    let (comment, members) = block(text, &format!("message {name}"))?;
    let mut rows = Vec::new();
    for (line, comment) in members {
        if INTERNAL.iter().any(|start| comment.starts_with(start)) {
            continue;
        }
        let declared = line.split_once(" = ").filter(|_| !comment.is_empty());
        let declared = declared.and_then(|(left, _)| left.rsplit_once(' '));
        let (kind, field) = declared.ok_or_else(|| undocumented(name, line))?;
        let kind = match kind.strip_prefix("repeated ") {
            Some(kind) => format!("list of {}", link(kind, used)),
            None => link(kind.trim_start_matches("optional "), used),
        };
        rows.push([format!("`{field}`"), kind, comment]);
    }
    let head = format!("\n### {name}\n\n{comment}");
    let fields = table(["field", "type", "meaning"], rows);
    Ok(format!("{}\n{fields}", head.trim_end()))
}

/// A type as Markdown. A message is added to `used`, so that it gets a section.
fn link<'a>(kind: &'a str, used: &mut Vec<&'a str>) -> String {
    match kind {
        "RefusalCode" => "[RefusalCode](errors.md#api-codes)".to_owned(),
        // An administrator's view of a node, which a shim does not read.
        "Node" => format!("[Node](../../../{FOLDER}admin.proto)"),
        _ if kind.starts_with(char::is_lowercase) => format!("`{kind}`"),
        _ => {
            if !used.contains(&kind) {
                used.push(kind);
            }
            format!("[{kind}](#{})", kind.to_lowercase())
        }
    }
}

/// The comment and the members of a service or message.
fn block<'a>(text: &'a str, name: &str) -> Result<(String, Members<'a>), String> {
    let found = text.split_once(&format!("{name} {{\n"));
    let found = found.and_then(|(before, rest)| Some((before, rest.split_once("\n}")?.0)));
    let (before, body) = found.ok_or_else(|| {
        format!(
            "{FOLDER} has no `{name}` with one member on each line; write it so, or extend {}",
            file!()
        )
    })?;
    let (mut members, mut start) = (Vec::new(), 0);
    for line in body.split_inclusive('\n') {
        let code = line.trim();
        if !(code.is_empty() || code.starts_with("//") || code.starts_with("reserved ")) {
            members.push((code, source::comment_before(&body[..start], "//")));
        }
        start += line.len();
    }
    Ok((source::comment_before(before, "//"), members))
}

fn undocumented(parent: &str, line: &str) -> String {
    format!(
        "`{line}` of {parent} is in the shims' reference; declare it on one line, below a comment that says what it means"
    )
}
