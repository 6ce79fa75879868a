//! Evaluates the subset of CEL that webhook exemptions typically use: tests of the request's user,
//! namespace and resource. This module does no I/O.
//!
//! The result is `None` if an expression depends on anything else.

use super::writes::Write;

/// The longest CEL expression to evaluate. The limit bounds the depth of the recursion.
const EXPRESSION_BYTES_MAX: usize = 2_000;

/// Evaluates a webhook's `matchCondition` for one of Berth's API writes. Returns `None` if the
/// expression is not supported.
pub fn evaluate(expression: &str, write: &Write) -> Option<bool> {
    let expression = expression.trim();
    // Give up on escapes, comments and triple-quoted strings, which `split` cannot parse correctly.
    let is_plain = ["\\", "//", "'''", "\"\"\""]
        .iter()
        .all(|mark| !expression.contains(mark));
    if !is_plain || expression.len() > EXPRESSION_BYTES_MAX || split(expression, "?").len() > 1 {
        return None;
    }
    let alternatives = split(expression, "||");
    if alternatives.len() > 1 {
        return Some(!all(alternatives
            .iter()
            .map(|part| Some(!evaluate(part, write)?)))?);
    }
    let demands = split(expression, "&&");
    if demands.len() > 1 {
        return all(demands.iter().map(|part| evaluate(part, write)));
    }
    for (operator, is_equal) in [("==", true), ("!=", false)] {
        if let [left, right] = split(expression, operator)[..] {
            return Some((term_value(left, write)? == term_value(right, write)?) == is_equal);
        }
    }
    if let [item, list] = split(expression, " in ")[..] {
        let item = term_value(item, write)?;
        if list == "request.userInfo.groups" {
            return Some(write.groups().iter().any(|group| group == item));
        }
        let entries = split(list.strip_prefix('[')?.strip_suffix(']')?, ",");
        return Some(!all(entries
            .iter()
            .map(|entry| Some(term_value(entry, write)? != item)))?);
    }
    if let Some(negated) = expression.strip_prefix('!') {
        return Some(!evaluate(negated, write)?);
    }
    if let [whole, prefix] = split(expression, ".startsWith")[..] {
        return Some(
            term_value(whole, write)?.starts_with(term_value(in_parentheses(prefix)?, write)?),
        );
    }
    match expression {
        "true" => Some(true),
        "false" => Some(false),
        "has(request.namespace)" => Some(!write.namespace.is_empty()),
        _ => evaluate(in_parentheses(expression)?, write),
    }
}

/// Combines results with a three-valued AND. Any `Some(false)` makes the result false, even if
/// other parts are unknown (`None`).
pub fn all(parts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let parts = Vec::from_iter(parts);
    if parts.contains(&Some(false)) {
        Some(false)
    } else {
        (!parts.contains(&None)).then_some(true)
    }
}

fn in_parentheses(expression: &str) -> Option<&str> {
    expression.strip_prefix('(')?.strip_suffix(')')
}

/// Returns the value of a supported request field or a plain string literal, or `None` for any
/// other term.
fn term_value<'a>(term: &'a str, write: &'a Write) -> Option<&'a str> {
    match term {
        "request.userInfo.username" => Some(&write.user),
        "request.namespace" | "object.metadata.namespace" => Some(&write.namespace),
        "request.operation" => Some(write.operation),
        "request.resource.group" => Some(write.group),
        "request.resource.resource" => Some(write.resource),
        _ => {
            let inner = term.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
            (!inner.contains(['"', '\''])).then_some(inner)
        }
    }
}

/// Splits `expression` at each occurrence of `operator` that is outside strings and brackets.
fn split<'a>(expression: &'a str, operator: &str) -> Vec<&'a str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    let mut quote = None;
    for (at, character) in expression.char_indices() {
        match character {
            _ if quote == Some(character) => quote = None,
            _ if quote.is_some() => {}
            '"' | '\'' => quote = Some(character),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ if depth == 0 && at >= start && expression[at..].starts_with(operator) => {
                parts.push(expression[start..at].trim());
                start = at + operator.len();
            }
            _ => {}
        }
    }
    parts.push(expression[start..].trim());
    parts
}
