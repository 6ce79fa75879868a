//! Matches, parses and formats label selectors, in the syntax of `kubectl --selector`.

use super::Labelled;
use crate::id::{LabelKey, LabelValue};
use crate::row::{LabelOperator, LabelRequirement, LabelSelector};
use std::fmt;

/// An example of the selector syntax, for error messages.
const FORM: &str = "write it like app=web,tier in (a,b),tier!=c,team,!legacy";

// === impl LabelSelector ===

impl LabelSelector {
    /// Creates a selector from these requirements, which it sorts and deduplicates.
    pub fn of(mut requirements: Vec<LabelRequirement>) -> Self {
        for requirement in &mut requirements {
            requirement.values.sort();
            requirement.values.dedup();
        }
        requirements.sort();
        requirements.dedup();
        Self { requirements }
    }

    /// Returns the first requirement that these labels do not meet, or `None` if the selector
    /// matches.
    pub fn mismatch(&self, labels: &dyn Labelled) -> Option<&LabelRequirement> {
        let mut requirements = self.requirements.iter();
        requirements.find(|requirement| !requirement.is_met_by(labels))
    }

    /// Parses a selector in the syntax of `kubectl`. An empty string matches everything. An error
    /// explains the problem and shows the valid syntax.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut is_inside = false;
        let parts = text.split(|letter| {
            is_inside = match letter {
                '(' => true,
                ')' => false,
                _ => is_inside,
            };
            letter == ',' && !is_inside
        });
        let requirements: Result<_, String> = parts.map(|part| requirement(part.trim())).collect();
        Ok(Self::of(requirements?))
    }
}

/// Formats the selector in the syntax that [`LabelSelector::parse`] reads.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, requirement) in self.requirements.iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            write!(f, "{comma}{requirement}")?;
        }
        Ok(())
    }
}

fn requirement(text: &str) -> Result<LabelRequirement, String> {
    let wrong = || format!("{text:?} is not a valid label selector; {FORM}");
    let (key, operator, values) = if let Some(key) = text.strip_prefix('!') {
        (key, LabelOperator::DoesNotExist, None)
    } else if let Some(listed) = text.strip_suffix(')') {
        let (head, values) = listed.split_once('(').ok_or_else(wrong)?;
        let (key, word) = head
            .trim()
            .rsplit_once(char::is_whitespace)
            .ok_or_else(wrong)?;
        let operator = match word {
            "in" => LabelOperator::In,
            "notin" => LabelOperator::NotIn,
            _ => return Err(wrong()),
        };
        (key, operator, Some(values))
    } else if let Some((key, value)) = text.split_once("!=") {
        (key, LabelOperator::NotIn, Some(value))
    } else if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        (key, LabelOperator::In, Some(value))
    } else {
        (text, LabelOperator::Exists, None)
    };
    let values = values
        .into_iter()
        .flat_map(|values| values.split(','))
        .map(|value| LabelValue::new(value.trim()));
    Ok(LabelRequirement {
        key: LabelKey::new(key.trim()).map_err(|error| format!("{error}; {FORM}"))?,
        operator,
        values: values
            .collect::<Result<_, _>>()
            .map_err(|error| format!("{error}; {FORM}"))?,
    })
}

// === impl LabelRequirement ===

impl LabelRequirement {
    /// Returns true if the labels meet the requirement. This follows `labels.Requirement.Matches`
    /// in Kubernetes' apimachinery.
    pub fn is_met_by(&self, labels: &dyn Labelled) -> bool {
        let value = labels.label(self.key.as_str());
        let is_listed = value.is_some_and(|value| {
            let mut values = self.values.iter();
            values.any(|listed| listed.as_str() == value)
        });
        match self.operator {
            LabelOperator::In => is_listed,
            LabelOperator::NotIn => !is_listed,
            LabelOperator::Exists => value.is_some(),
            LabelOperator::DoesNotExist => value.is_none(),
        }
    }
}

impl fmt::Display for LabelRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let list = || {
            let values: Vec<&str> = self.values.iter().map(LabelValue::as_str).collect();
            values.join(",")
        };
        match (self.operator, self.values.as_slice()) {
            (LabelOperator::Exists, _) => write!(f, "{key}"),
            (LabelOperator::DoesNotExist, _) => write!(f, "!{key}"),
            (LabelOperator::In, [value]) => write!(f, "{key}={value}"),
            (LabelOperator::NotIn, [value]) => write!(f, "{key}!={value}"),
            (LabelOperator::In, _) => write!(f, "{key} in ({})", list()),
            (LabelOperator::NotIn, _) => write!(f, "{key} notin ({})", list()),
        }
    }
}
