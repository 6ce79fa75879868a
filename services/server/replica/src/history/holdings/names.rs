//! Matches names against wildcard patterns, and determines a pod's workload. The workload is taken
//! from the pod's owners. If no owners were recorded, it is guessed from the pod's name.

use berth_domain::id::Owners;
use berth_domain::workload::{WorkloadKind, cron_job_of, split};

/// The characters that Kubernetes uses for generated name suffixes and template hashes. There are
/// no vowels, so that they never spell words.
const GENERATED_NAME_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// The length of the random suffix that Kubernetes appends to a generated name.
const SUFFIX_BYTES: usize = 5;
/// The maximum length of a generated name. Kubernetes truncates the base name so that it fits
/// together with the suffix.
const GENERATED_NAME_BYTES_MAX: usize = 63;

/// A case-insensitive pattern for names, in which `*` matches any text and `?` matches one
/// character. The empty pattern matches everything.
#[derive(Clone, Debug, Default)]
pub struct Pattern(String);

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the pattern's text if it is a plain name, and `None` if it is empty or has a
    /// wildcard.
    pub fn literal(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|text| !text.is_empty() && !text.contains(['*', '?']))
    }

    /// Returns the text before the pattern's first wildcard, or `None` if there is no such text.
    pub fn prefix(&self) -> Option<&str> {
        self.0
            .split(['*', '?'])
            .next()
            .filter(|text| !text.is_empty())
    }

    /// Returns true if `name` matches the pattern. An empty name matches only the empty pattern,
    /// and not `*`.
    pub fn matches(&self, name: &str) -> bool {
        self.is_empty() || !name.is_empty() && glob(self.0.as_bytes(), name.as_bytes())
    }

    /// Returns true if the pattern matches one of the pod's owners. If no owners were recorded,
    /// they are guessed from the pod's name.
    pub(super) fn matches_owners(&self, pod: &str, owners: Option<&Owners>) -> bool {
        match owners {
            Some(owners) if !self.is_empty() => {
                owner_names(pod, owners).any(|name| self.matches(name))
            }
            _ => self.matches_workload_of(pod),
        }
    }

    /// Guesses the pod's workload and its direct owner from the pod's name, and returns true if the
    /// pattern matches either. For example, the workload may be a Deployment, and the direct owner
    /// its ReplicaSet.
    pub(super) fn matches_workload_of(&self, pod: &str) -> bool {
        if self.is_empty() {
            return true;
        }
        guessed_names(pod).any(|name| self.matches(name))
    }
}

/// Matches `name` against a wildcard pattern, ignoring case. It only backtracks to the last `*`, so
/// no pattern takes exponential time.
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

/// Returns the names of the workload and of the direct owner, as guessed from a pod's name.
fn guessed_names(pod: &str) -> impl Iterator<Item = &str> {
    let workload = workload(pod);
    let owner = pod.rsplit_once('-').filter(|_| !workload.is_empty());
    std::iter::once(workload).chain(owner.map(|(owner, _)| owner))
}

/// Returns all names by which a workload filter can find this pod. These are the names of its
/// recorded owners, plus the name of a ReplicaSet or CronJob that can be inferred from them.
fn owner_names<'a>(pod: &'a str, owners: &'a Owners) -> impl Iterator<Item = &'a str> {
    let implied = match WorkloadKind::of(owners.workload()) {
        Some(WorkloadKind::Deployment) => pod.rsplit_once('-').map(|(set, _)| set),
        _ => cron_job_of(owners.workload()),
    };
    owners.iter().map(|owner| split(owner).1).chain(implied)
}

/// Returns the workload names under which a pod's events are indexed. If one name is another name
/// plus a suffix, only the shorter one is returned. For example, a Deployment's name also stands
/// for the names of its ReplicaSets.
pub fn workload_stems<'a>(
    pod: &'a str,
    owners: Option<&'a Owners>,
) -> impl Iterator<Item = &'a str> {
    let mut names = match owners {
        Some(owners) => Vec::from_iter(owner_names(pod, owners)),
        None => Vec::from_iter(guessed_names(pod)),
    };
    names.retain(|name| !name.is_empty());
    names.sort_unstable();
    names.dedup_by(|name, kept| stems(name).any(|stem| stem == *kept));
    names.into_iter()
}

/// Returns each prefix of `name` that ends before a hyphen, followed by the whole name.
pub(super) fn stems(name: &str) -> impl Iterator<Item = &str> {
    let beginnings = name.match_indices('-').map(|(end, _)| &name[..end]);
    beginnings.chain([name])
}

/// Returns true if guessing from the pod's name would give the wrong workload, or would miss one of
/// its real owners.
pub fn is_misleading(pod: &str, owners: &Owners) -> bool {
    workload_of(pod, Some(owners)) != workload(pod)
        || owner_names(pod, owners).any(|name| guessed_names(pod).all(|guess| guess != name))
}

/// Returns the name of the pod's topmost owner. If no owners were recorded, guesses the workload
/// from the pod's name.
pub fn workload_of<'a>(pod: &'a str, owners: Option<&'a Owners>) -> &'a str {
    owners.map_or_else(|| workload(pod), |owners| split(owners.workload()).1)
}

/// Guesses a pod's workload by removing the suffixes that Kubernetes controllers add to pod names.
/// Returns an empty string if the name has no such suffix.
fn workload(pod: &str) -> &str {
    let is_generated = |text: &str| {
        text.bytes()
            .all(|byte| GENERATED_NAME_ALPHABET.contains(&byte))
    };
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
        assert!(!Pattern::new("web").matches_workload_of("web-api-0"));
        assert!(Pattern::new("backup-29123410").matches_workload_of("backup-29123410-x2x9z"));
    }

    /// Promise: recorded owners replace the guess, and ordinary pods need no index key for them.
    #[test]
    fn owners_come_before_names() {
        for (pod, owners, own, other, misleads) in [
            ("train-3-x2x9z", "Job/train", "train", "train-3", true),
            ("now-x2x9z", "CronJob/export,Job/now", "export", "job", true),
            ("web-7d4b9c8f6d-x2x9z", "Deployment/web", "web", "we", false),
            ("db-0", "StatefulSet/db", "db", "db-0", false),
        ] {
            let owners = Owners::new(owners).expect("owners");
            assert_eq!(workload_of(pod, Some(&owners)), own);
            assert!(Pattern::new(own).matches_owners(pod, Some(&owners)));
            assert!(!Pattern::new(other).matches_owners(pod, Some(&owners)));
            assert_eq!(is_misleading(pod, &owners), misleads, "{pod}");
        }
    }

    /// Promise: a pattern matches whole names, in any letter case.
    #[test]
    fn patterns() {
        for text in ["", "*", " WEB-1-1 ", "web-*", "*-1", "w*?-1**"] {
            assert!(Pattern::new(text).matches("web-1-1"), "{text}");
        }
        for text in ["web", "eb*", "*-", "web-1-1?"] {
            assert!(!Pattern::new(text).matches("web-1-1"), "{text}");
        }
    }
}
