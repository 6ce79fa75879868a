//! Reads a file in /etc/hosts format that gives the servers' current addresses. An endpoint can
//! then keep its name when its server moves.
//!
//! The file can also redirect an endpoint whose host is an IP address. That is useful for the
//! cluster IP of a Service that no proxy handles.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tracing::info;

use crate::Error;

/// The delay between starting two connection attempts, as RFC 8305 recommends.
const HEAD_START: Duration = Duration::from_millis(250);

/// A file that maps the servers' host names to addresses. It is reread for each new connection. The
/// default value has no file and lists no hosts.
#[derive(Clone, Debug, Default)]
pub struct HostsFile {
    path: Option<Arc<Path>>,
}

impl HostsFile {
    /// Checks the hosts file, and fails if it is malformed. A missing file is accepted, because it
    /// may be created later.
    pub fn open(path: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let checked = match berth_conventions::input::text_file(path) {
            Ok(text) => lines(&text).try_for_each(|line| line.map(drop)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                info!(file = %path.display(), "the hosts file does not exist yet; until it does, the Berth servers are reached at their configured endpoints");
                Ok(())
            }
            Err(error) => Err(format!("cannot read the file: {error}")),
        };
        checked.map_err(|reason| Error::Option {
            option: "hosts_file",
            reason: format!("{}: {reason}", path.display()),
        })?;
        Ok(Self {
            path: Some(path.into()),
        })
    }

    /// Connects to `host` by calling `dial`. It first tries each address that the file lists. The
    /// file may be outdated, so it then also calls `dial(None)`, which must use the host name
    /// itself.
    ///
    /// The attempts start shortly after one another, and the first success wins. If all fail,
    /// returns the first attempt's error.
    ///
    /// `dial` should include the TLS handshake, because an outdated address may now belong to
    /// another server.
    pub async fn connect<T, E, F>(
        &self,
        host: &str,
        dial: impl Fn(Option<IpAddr>) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut attempts = FuturesUnordered::new();
        let mut place = 0;
        for address in self.addresses(host) {
            attempts.push(staggered(place, dial(Some(address))));
            place += 1;
        }
        attempts.push(staggered(place, dial(None)));
        let mut first_error = None;
        while let Some((place, result)) = attempts.next().await {
            match result {
                Ok(connection) => return Ok(connection),
                Err(error) if place == 0 => first_error = Some(error),
                Err(_) => {}
            }
        }
        // There is always an attempt at place 0, and every attempt has failed, so the error is set.
        Err(first_error.expect("one failed"))
    }

    fn addresses(&self, host: &str) -> Vec<IpAddr> {
        let text = self
            .path
            .as_deref()
            .map(berth_conventions::input::text_file);
        listed(&text.and_then(Result::ok).unwrap_or_default(), host)
    }
}

async fn staggered<T>(place: u32, attempt: impl Future<Output = T>) -> (u32, T) {
    if place > 0 {
        tokio::time::sleep(HEAD_START * place).await;
    }
    (place, attempt.await)
}

fn listed(text: &str, host: &str) -> Vec<IpAddr> {
    let is_it = |name: &&str| name.eq_ignore_ascii_case(host);
    let found = lines(text)
        .flatten()
        .filter(|(_, names)| names.iter().any(is_it));
    found.map(|(address, _)| address).collect()
}

/// Parses the text of a hosts file, and yields each line's address with its host names.
fn lines(text: &str) -> impl Iterator<Item = Result<(IpAddr, Vec<&str>), String>> {
    text.lines().zip(1_u32..).filter_map(|(line, number)| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok();
        let names: Vec<&str> = words.collect();
        let entry = address.filter(|_| !names.is_empty());
        Some(entry.map(|address| (address, names)).ok_or_else(|| {
            format!(
                "line {number} is invalid; expected an IP address followed by host names, such as \"192.0.2.7 berth-0\""
            )
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a host gets the addresses of its own lines only, and a line of another form is refused by its number.
    #[test]
    fn a_host_has_the_addresses_of_its_lines() {
        let text = "# servers\n192.0.2.1 10.96.0.5 Berth-0\n\n2001:db8::1 berth-0 # berth-1\n";
        let found = |host| format!("{:?}", listed(text, host));
        assert_eq!(found("berth-0"), "[192.0.2.1, 2001:db8::1]");
        assert_eq!(found("10.96.0.5"), "[192.0.2.1]");
        assert_eq!(found("berth-1"), "[]");

        let file = tempfile::NamedTempFile::new().expect("a file");
        for bad in ["berth-0 192.0.2.1", "192.0.2.1"] {
            std::fs::write(&file, format!("{text}{bad}")).expect("written");
            let refused = HostsFile::open(Some(file.path())).expect_err(bad);
            assert!(refused.to_string().contains("line 5"), "{refused}");
        }
    }

    /// Promise: the file counts as it is at each connection, and an outdated line does not hide the host itself.
    #[tokio::test(start_paused = true)]
    async fn an_outdated_line_hides_nobody() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("hosts");
        let hosts = HostsFile::open(Some(&path)).expect("it may come later");
        let new: IpAddr = "192.0.2.2".parse().expect("an address");
        let dial = |address: Option<IpAddr>| async move {
            match address {
                Some(old) if old != new => std::future::pending().await,
                _ => Ok::<_, ()>(address),
            }
        };
        assert_eq!(hosts.connect("a", dial).await, Ok(None));
        std::fs::write(&path, "192.0.2.1 a").expect("written");
        assert_eq!(hosts.connect("a", dial).await, Ok(None));
        std::fs::write(&path, "192.0.2.2 a").expect("written");
        assert_eq!(hosts.connect("a", dial).await, Ok(Some(new)));
        let refuse = |address| async move { Err::<(), _>(address) };
        assert_eq!(hosts.connect("a", refuse).await, Err(Some(new)));
    }
}
