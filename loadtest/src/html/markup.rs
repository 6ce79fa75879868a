//! Builds HTML fragments. Untrusted strings become markup only through [`text`], which escapes
//! them.

use std::fmt;

#[derive(Default)]
pub(super) struct Html(String);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Unit {
    Count,
    PerSecond,
    Percent,
    Milliseconds,
}

/// Escapes a string, so that it is safe in element content and in double-quoted attributes.
pub(super) fn text(text: impl AsRef<str>) -> Html {
    let text = text.as_ref().replace('&', "&amp;").replace('"', "&quot;");
    Html(text.replace('<', "&lt;").replace('>', "&gt;"))
}

/// Wraps markup without escaping it. Use this only if its variable parts are numbers or [`Html`].
pub(super) fn trusted(markup: String) -> Html {
    Html(markup)
}

pub(super) fn element(tag: &'static str, class: &'static str, content: Html) -> Html {
    Html(match class {
        "" => format!("<{tag}>{content}</{tag}>"),
        _ => format!("<{tag} class=\"{class}\">{content}</{tag}>"),
    })
}

pub(super) fn card(title: &str, run: Option<&str>, content: Html) -> Html {
    let run = run.map(|name| element("small", "", text(name)));
    let heading = element("h2", "", text(title) + run.unwrap_or_default());
    element("section", "", heading + content)
}

/// Renders a table with the given header, or returns `None` if there are no rows.
pub(super) fn table<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
) -> Option<Html> {
    let row = |tag, cells: [Html; N]| {
        element(
            "tr",
            "",
            Html::from_iter(cells.map(|cell| element(tag, "", cell))),
        )
    };
    let body: Html = rows.into_iter().map(|cells| row("td", cells)).collect();
    (!body.0.is_empty()).then(|| element("table", "", row("th", head.map(text)) + body))
}

pub(super) fn list(items: impl IntoIterator<Item = impl AsRef<str>>) -> Option<Html> {
    let items: Html = items
        .into_iter()
        .map(|item| element("li", "", text(item)))
        .collect();
    (!items.0.is_empty()).then(|| element("ul", "", items))
}

/// Formats a number with three significant digits, but never drops digits before the decimal point.
fn number(value: f64) -> String {
    if value != 0.0 && value < 100.0 {
        let decimals = (2.0 - value.log10().floor()).clamp(1.0, 6.0) as usize;
        let digits = format!("{value:.decimals$}");
        return digits
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned();
    }
    let mut digits = format!("{:.0}", value.abs());
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

// === impl Unit ===

impl Unit {
    pub(super) fn format(self, value: f64) -> String {
        match self {
            Self::Count => number(value),
            Self::PerSecond => number(value) + "/s",
            Self::Percent => number(value) + " %",
            Self::Milliseconds if value >= 1_000.0 => number(value / 1_000.0) + " s",
            Self::Milliseconds => number(value) + " ms",
        }
    }

    /// Renders a value with its unit, or a dash if there is no value.
    pub(super) fn show(self, value: impl Into<Option<f64>>) -> Html {
        value
            .into()
            .map_or_else(|| text("–"), |value| text(self.format(value)))
    }
}

// === impl Html ===

impl fmt::Display for Html {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::ops::Add for Html {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0 + &other.0)
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(parts: I) -> Self {
        Self(parts.into_iter().map(|part| part.0).collect())
    }
}
