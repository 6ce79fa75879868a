//! Implements update masks. A call with a mask changes only the fields that the mask names. A call
//! without one replaces the whole object.

use berthd_api::grpc::decode::{self, Decoded};

/// The names of the fields that an update request changes.
#[derive(Debug)]
pub(super) struct Mask(Vec<String>);

// === impl Mask ===

impl Mask {
    /// Creates a mask from the request's field names. Rejects a name that is not in `known`,
    /// because a user who misspells a field would otherwise believe that it was changed.
    pub fn new(paths: Vec<String>, known: &[&str]) -> Decoded<Self> {
        match paths.iter().find(|path| !known.contains(&path.as_str())) {
            None => Ok(Self(paths)),
            Some(path) => {
                let known = known.join(", ");
                let reason =
                    format_args!("has the unknown field {path:?}; valid fields are {known}");
                Err(decode::invalid("update_mask", reason))
            }
        }
    }

    /// Returns true if the request changes this field.
    pub fn contains(&self, field: &str) -> bool {
        self.0.iter().any(|path| path == field)
    }
}

/// Completes a partial update. For each listed field that the request's update mask does not name,
/// copies the value from the existing object `$there` into the request. If the object does not
/// exist yet, the request is left as it is.
macro_rules! fill_up {
    ($request:ident, $there:expr, [$($field:ident),* $(,)?]) => {
        if let Some(mask) = $request.update_mask.take() {
            let mask = $crate::mask::Mask::new(mask.paths, &[$(stringify!($field)),*])?;
            if let Some(there) = $there {
                $(if !mask.contains(stringify!($field)) {
                    $request.$field = there.$field;
                })*
            }
        }
    };
}

pub(super) use fill_up;

#[cfg(test)]
mod tests {
    use berth_domain::outcome::Refusal;
    use berth_proto::v1::{NodePool, SetNodePoolRequest};

    fn set(paths: &[&str], there: Option<NodePool>) -> Result<SetNodePoolRequest, Refusal> {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        let mut request = SetNodePoolRequest {
            max_idle: 30,
            update_mask: Some(berth_proto::FieldMask { paths }),
            ..SetNodePoolRequest::default()
        };
        fill_up!(request, there, [min_idle, max_idle, draining]);
        Ok(request)
    }

    /// Promise: what a mask does not name stays, and a name that is none of the message's is told.
    #[test]
    fn what_is_not_named_stays() {
        let there = || NodePool {
            min_idle: 3,
            max_idle: 10,
            draining: vec!["old".into()],
            ..NodePool::default()
        };
        let request = set(&["max_idle"], Some(there())).expect("known");
        let draining = request.draining.as_slice();
        assert_eq!((request.min_idle, request.max_idle), (3, 30));
        assert_eq!(draining, ["old"]);
        let request = set(&["draining"], Some(there())).expect("known");
        assert_eq!((request.max_idle, request.draining.len()), (10, 0));
        let request = set(&["max_idle"], None).expect("known");
        assert_eq!((request.min_idle, request.max_idle), (0, 30));
        let said = set(&["maxidle"], None).expect_err("unknown").to_string();
        assert!(
            said.contains("\"maxidle\"") && said.contains("max_idle"),
            "{said}"
        );
    }
}
