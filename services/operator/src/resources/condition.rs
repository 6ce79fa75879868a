//! Builds the status of a custom resource, with its single condition `Ready`. This module does no
//! I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::DynamicObject;
use serde_json::{Value, json};

use super::problem::{Problem, ProblemKind};
use crate::terms::ConditionStatus;

/// The reasons in a `Ready` condition which mean that the object is not ready, although its spec
/// has been applied to the ledger.
const APPLIED_REASONS: [ProblemKind; 2] = [ProblemKind::NoNodeCanServe, ProblemKind::ValuesRefused];

/// The `Ready` condition of a custom resource. It is true if the object has been applied to the
/// ledger and pods can use it.
#[derive(Clone, Debug)]
pub enum Ready {
    /// The object is applied and usable, possibly with a warning.
    True(Option<Problem>),
    False(Problem),
    Unknown(Problem),
}

/// The `Ready` condition as an object's status shows it.
pub struct Shown<'a> {
    pub status: ConditionStatus,
    reason: &'a str,
}

impl<'a> Shown<'a> {
    pub fn read(object: &'a DynamicObject) -> Self {
        let ready = &object.data["status"]["conditions"][0];
        Self {
            status: ready["status"].as_str().unwrap_or_default().into(),
            reason: ready["reason"].as_str().unwrap_or_default(),
        }
    }

    pub fn has_reason(&self, kind: &ProblemKind) -> bool {
        self.reason == kind.to_string()
    }

    /// Like [`Ready::is_applied`].
    pub fn is_applied(&self) -> bool {
        self.status == ConditionStatus::True
            || APPLIED_REASONS.iter().any(|kind| self.has_reason(kind))
    }
}

// === impl Ready ===

impl Ready {
    /// Returns true if the object has been applied to the ledger, even if no node can serve its
    /// pods or it differs from the Helm values.
    pub fn is_applied(&self) -> bool {
        match self {
            Self::True(_) => true,
            Self::False(problem) => APPLIED_REASONS.contains(&problem.kind),
            Self::Unknown(_) => false,
        }
    }

    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::True(warning) => warning.as_ref(),
            Self::False(problem) | Self::Unknown(problem) => Some(problem),
        }
    }

    /// Builds the object's new status from the previous one, `before`. If `fields` is `None`, the
    /// fields other than the condition keep their previous values.
    pub fn status(
        &self,
        before: &Value,
        fields: Option<Value>,
        generation: i64,
        now: Time,
    ) -> Value {
        let condition_status = match self {
            Self::True(_) => "True",
            Self::False(_) => "False",
            Self::Unknown(_) => "Unknown",
        };
        let last = &before["conditions"][0];
        let since = if last["status"] == condition_status {
            last["lastTransitionTime"].clone()
        } else {
            json!(now)
        };
        let mut status = fields.unwrap_or_else(|| before.clone());
        status["observedGeneration"] = generation.into();
        status["conditions"] = json!([{
            "type": "Ready",
            "status": condition_status,
            "reason": self.problem().map_or("Applied".to_owned(), |problem| problem.kind.to_string()),
            "message": self.problem().map_or("", |problem| &problem.message),
            "observedGeneration": generation,
            "lastTransitionTime": since,
        }]);
        status
    }
}

impl From<Problem> for Ready {
    fn from(problem: Problem) -> Self {
        if problem.is_unavailable() {
            Self::Unknown(problem)
        } else {
            Self::False(problem)
        }
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::v1::RefusalCode;
    use k8s_openapi::jiff::Timestamp;

    use super::{Problem, Ready, Time, Value, json};

    /// Promise: time alone changes no status, so a quiet cluster sees no writes; a transition gets its time, and keeps the fields.
    #[test]
    fn only_a_transition_changes_the_time() {
        let at = |second| Time(Timestamp::from_second(second).expect("a time"));
        let fields = || Some(json!({"used": "3"}));
        let first = Ready::True(None).status(&Value::Null, fields(), 1, at(0));
        assert_eq!(Ready::True(None).status(&first, fields(), 1, at(9)), first);
        let refused =
            Ready::from(Problem::new(RefusalCode::InUse, "drain")).status(&first, None, 2, at(9));
        assert_eq!(refused["conditions"][0]["lastTransitionTime"], json!(at(9)));
        assert_eq!(refused["used"], "3");
    }
}
