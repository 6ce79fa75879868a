//! Patterns of names, and the workload that a pod's name implies.

/// Kubernetes draws generated suffixes and template hashes from these, so that they spell no words.
const GENERATED: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_BYTES: usize = 5;
/// Kubernetes cuts a generated name's base so that the whole has this length.
const GENERATED_NAME_BYTES_MAX: usize = 63;

/// A name in any letter case, with `*` for any text and `?` for one character. The empty pattern admits everything.
#[derive(Clone, Debug, Default)]
pub struct Pattern(String);

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The name, if it has no wildcard.
    pub(super) fn literal(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|text| !text.is_empty() && !text.contains(['*', '?']))
    }

    /// Not even `*` admits what has no name.
    pub fn admits(&self, name: &str) -> bool {
        self.is_empty() || !name.is_empty() && glob(self.0.as_bytes(), name.as_bytes())
    }

    /// A pod is also of its direct owner: a Deployment's ReplicaSet, or a CronJob's Job.
    pub(super) fn admits_workload_of(&self, pod: &str) -> bool {
        if self.is_empty() {
            return true;
        }
        let workload = workload(pod);
        let owner = pod.rsplit_once('-').filter(|_| !workload.is_empty());
        self.admits(workload) || owner.is_some_and(|(owner, _)| self.admits(owner))
    }
}

/// Goes back only to the last star, so no pattern takes exponential time.
fn glob(mut pattern: &[u8], mut name: &[u8]) -> bool {
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        match (pattern, name, retry) {
            ([b'*', rest @ ..], _, _) => {
                pattern = rest;
                retry = Some((pattern, name));
            }
            (_, [], _) => return pattern.is_empty(),
            ([wanted, rest @ ..], [found, tail @ ..], _)
                if *wanted == b'?' || wanted.eq_ignore_ascii_case(found) =>
            {
                pattern = rest;
                name = tail;
            }
            (_, _, Some((rest, [_, tail @ ..]))) => {
                pattern = rest;
                name = tail;
                retry = Some((pattern, name));
            }
            _ => return false,
        }
    }
}

/// A pod's name without the suffixes of Kubernetes' controllers; empty if it has none.
pub fn workload(pod: &str) -> &str {
    let is_generated = |text: &str| text.bytes().all(|byte| GENERATED.contains(&byte));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let Some((base, suffix)) = pod.rsplit_once('-') else {
        return "";
    };
    if suffix.len() == SUFFIX_BYTES
        && let Some((name, middle)) = base.rsplit_once('-')
    {
        let is_hash = (6..=10).contains(&middle.len()) && is_generated(middle);
        let is_schedule = middle.len() >= 8 && is_number(middle);
        if is_hash || is_schedule {
            return name;
        }
    }
    let is_cut = pod.len() == GENERATED_NAME_BYTES_MAX && suffix.len() > SUFFIX_BYTES;
    if is_number(suffix) || is_generated(suffix) && (suffix.len() == SUFFIX_BYTES || is_cut) {
        base
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the pods of each controller lead to its name, and a bare pod to none.
    #[test]
    fn workloads() {
        for (pod, expected) in [
            ("web-api-7d4b9c8f6d-x2x9z", "web-api"),
            ("db-2-0", "db-2"),
            ("kube-proxy-x2x9z", "kube-proxy"),
            ("backup-29123410-x2x9z", "backup"),
            ("debug-shell", ""),
        ] {
            assert_eq!(workload(pod), expected);
        }
        assert!(!Pattern::new("web").admits_workload_of("web-api-0"));
        assert!(Pattern::new("backup-29123410").admits_workload_of("backup-29123410-x2x9z"));
    }

    /// Promise: a pattern matches whole names, in any letter case.
    #[test]
    fn patterns() {
        for text in ["", "*", " WEB-1-1 ", "web-*", "*-1", "w*?-1**"] {
            assert!(Pattern::new(text).admits("web-1-1"), "{text}");
        }
        for text in ["web", "eb*", "*-", "web-1-1?"] {
            assert!(!Pattern::new(text).admits("web-1-1"), "{text}");
        }
    }
}
