//! What a request is about, read from its path as RBAC reads it.

use axum::http::{Method, Uri};

/// One right that a caller needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Asked {
    /// "list"
    pub verb: String,
    /// "apps"; empty for the core.
    pub group: String,
    /// "pods", "pods/status"
    pub resource: String,
    /// Empty = all, or there are none.
    pub namespace: String,
    /// Empty = all, or a new one.
    pub name: String,
}

/// A path, taken apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub group: String,
    pub resource: String,
    pub namespace: String,
    pub name: String,
    /// "status"
    pub part: String,
}

impl Target {
    /// None if there is nothing of that kind.
    pub fn of(uri: &Uri) -> Option<Self> {
        let mut parts = uri.path().split('/').skip(1);
        let group = match parts.next()? {
            "api" => "",
            "apis" => parts.next()?,
            _ => return None,
        };
        let _version = parts.next()?;
        let mut parts: Vec<&str> = parts.collect();
        // "namespaces/shop" is the namespace itself, "namespaces/shop/pods" what is in it.
        let is_inside = parts.len() > 2 && parts[0] == "namespaces" && parts[2] != "status";
        let namespace = if is_inside { parts[1] } else { "" };
        if is_inside {
            parts.drain(..2);
        }
        let part = |at: usize| parts.get(at).copied().unwrap_or_default().to_owned();
        Some(Self {
            group: group.to_owned(),
            resource: parts.first()?.to_string(),
            namespace: namespace.to_owned(),
            name: part(1),
            part: part(2),
        })
    }

    /// The right that is needed.
    pub fn asked(&self, method: &Method, is_watch: bool) -> Asked {
        let verb = match method.as_str() {
            "GET" if is_watch => "watch",
            "GET" if self.name.is_empty() => "list",
            "POST" => "create",
            "PUT" => "update",
            other => &other.to_lowercase(),
        };
        let slash = if self.part.is_empty() { "" } else { "/" };
        Asked {
            verb: verb.to_owned(),
            group: self.group.clone(),
            resource: format!("{}{slash}{}", self.resource, self.part),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{Method, Uri};

    use super::Target;

    /// Promise: paths are read as RBAC reads them.
    #[test]
    fn paths_are_read_as_rbac_reads_them() {
        let asked = |method: Method, path: &str| {
            let uri: Uri = path.parse().expect("a path");
            let asked = Target::of(&uri).expect("a target").asked(&method, false);
            [
                asked.verb,
                asked.group,
                asked.resource,
                asked.namespace,
                asked.name,
            ]
            .join(" ")
        };
        assert_eq!(asked(Method::GET, "/api/v1/pods"), "list  pods  ");
        assert_eq!(
            asked(Method::DELETE, "/api/v1/namespaces/a"),
            "delete  namespaces  a"
        );
        assert_eq!(
            asked(Method::POST, "/api/v1/namespaces/a/pods"),
            "create  pods a "
        );
        assert_eq!(
            asked(Method::PATCH, "/api/v1/namespaces/a/pods/b/status"),
            "patch  pods/status a b"
        );
        let lease = "/apis/coordination.k8s.io/v1/namespaces/a/leases/b";
        assert_eq!(
            asked(Method::GET, lease),
            "get coordination.k8s.io leases a b"
        );
    }
}
