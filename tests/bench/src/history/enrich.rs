//! Measures `berthctl enrich`, which adds pod names to the IP addresses in a log. The input is a
//! generated firewall log that covers one day. The test records time and memory, and checks the
//! added names.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use berth_client::{Client, Options};
use berth_loadtest::random::{Random, mix};
use berth_loadtest::setup::failed;
use berth_loadtest::{Error, Watched};
use serde::Serialize;
use tempfile::TempDir;

use super::week::{self, DAYS, Week};

const INPUT: &str = "firewall.log";
const OUTPUT: &str = "enriched.log";
const MESSAGES: &str = "stderr";
/// How often the `berthctl enrich` process is polled for its exit and its peak memory.
const POLL_EVERY: Duration = Duration::from_millis(10);
/// The approximate number of log lines that are verified in full, by asking the servers which pod
/// held each address.
const SAMPLE_LINES: u64 = 2_000;

/// The measurements from one run of `berthctl enrich`.
#[derive(Debug, Default, Serialize)]
pub struct EnrichReport {
    pub lines: u64,
    /// The number of distinct pod addresses in the log.
    pub addresses: usize,
    pub named_lines: u64,
    pub seconds: f64,
    pub resident_peak_bytes: u64,
    /// A description of the first incorrect output line, if there is one.
    pub fault: Option<String>,
}

pub(super) struct Log {
    berthctl: PathBuf,
    servers: Options,
    week: Week,
    lines: u64,
    folder: TempDir,
}

struct Line {
    text: String,
    wall_ms: u64,
    /// The addresses in this line that lie in the pods' subnets.
    addresses: Vec<Ipv4Addr>,
}

struct KillOnDrop(Child);

impl Log {
    pub fn write(berthctl: &Path, servers: Options, week: Week, lines: u64) -> Result<Self, Error> {
        let folder =
            TempDir::with_prefix("berth-bench-").map_err(file_error(&std::env::temp_dir()))?;
        let path = folder.path().join(INPUT);
        let log = Self {
            berthctl: berthctl.to_owned(),
            servers,
            week,
            lines,
            folder,
        };
        let mut file = BufWriter::new(File::create(&path).map_err(file_error(&path))?);
        for number in 0..lines {
            writeln!(file, "{}", log.line(number).text).map_err(file_error(&path))?;
        }
        // Sync the file now, so that writing it back does not slow down the server's own syncs
        // during the measurement.
        file.flush()
            .and_then(|()| file.get_ref().sync_all())
            .map_err(file_error(&path))?;
        Ok(log)
    }

    pub async fn measure(&self, client: &Client) -> Result<EnrichReport, Error> {
        let path = self.folder.path().join(OUTPUT);
        let begun = Instant::now();
        let mut enriched = EnrichReport {
            resident_peak_bytes: self
                .enrich(File::create(&path).map_err(file_error(&path))?.into())
                .await?,
            seconds: begun.elapsed().as_secs_f64(),
            lines: self.lines,
            ..EnrichReport::default()
        };
        let mut output = BufReader::new(File::open(&path).map_err(file_error(&path))?).lines();
        std::fs::remove_file(&path).map_err(file_error(&path))?;
        let mut addresses = HashSet::new();
        for number in 0..self.lines {
            let line = self.line(number);
            let written = output
                .next()
                .transpose()
                .map_err(file_error(&path))?
                .unwrap_or_default();
            let mut holders = Vec::new();
            if number.is_multiple_of(self.lines.div_ceil(SAMPLE_LINES)) {
                for address in &line.addresses {
                    let holder = week::holder(client, *address, line.wall_ms).await;
                    holders.push(holder.map_err(|source| failed("check the log's names", source))?);
                }
            }
            if enriched.fault.is_none() && !line.is_right(&written, &holders) {
                enriched.fault = Some(format!(
                    "berthctl enrich turned {:?} into {written:?}; holders that were looked up: {holders:?}",
                    line.text
                ));
            }
            enriched.named_lines += u64::from(written != line.text);
            addresses.extend(line.addresses);
        }
        if output.next().is_some() {
            enriched
                .fault
                .get_or_insert("berthctl enrich added lines".to_owned());
        }
        enriched.addresses = addresses.len();
        Ok(enriched)
    }

    /// Runs `berthctl enrich` again and again, and returns only if a run fails.
    pub async fn repeat(&self) -> Error {
        loop {
            if let Err(error) = self.enrich(Stdio::null()).await {
                return error;
            }
        }
    }

    /// Runs `berthctl enrich` once, and returns its peak memory in bytes. The value is read from
    /// /proc, because getrusage would include the parent's memory.
    async fn enrich(&self, output: Stdio) -> Result<u64, Error> {
        let messages = self.folder.path().join(MESSAGES);
        let mut command = Command::new(&self.berthctl);
        command.arg("enrich").arg(self.folder.path().join(INPUT));
        command.args(["--endpoint", &self.servers.endpoints.join(",")]);
        if let Some(tls) = &self.servers.tls {
            command.arg("--tls-ca").arg(&tls.authority);
            if let Some((certificate, key)) = &tls.identity {
                command
                    .arg("--tls-cert")
                    .arg(certificate)
                    .arg("--tls-key")
                    .arg(key);
            }
        }
        command
            .stdout(output)
            .stderr(File::create(&messages).map_err(file_error(&messages))?);
        let mut child = KillOnDrop(command.spawn().map_err(file_error(&self.berthctl))?);
        let watched = Watched {
            name: "berthctl".to_owned(),
            id: child.0.id(),
        };
        let mut peak_bytes = 0;
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            match child.0.try_wait().map_err(file_error(&self.berthctl))? {
                None => peak_bytes = watched.peak_bytes().unwrap_or(0).max(peak_bytes),
                Some(status) if status.success() => return Ok(peak_bytes),
                Some(status) => {
                    let stderr = std::fs::read_to_string(&messages).unwrap_or_default();
                    return Err(Error::Refused(format!(
                        "berthctl enrich failed ({status}): {stderr}"
                    )));
                }
            }
        }
    }

    /// Generates one log line in netfilter's format for a new connection, dated on the fourth day
    /// of the history. One connection in five goes to another pod.
    fn line(&self, number: u64) -> Line {
        let day_ms = self.week.span_ms / DAYS;
        let wall_ms = self.week.first_wall_ms + 3 * day_ms + day_ms * number / self.lines;
        let mut random = Random::new(mix(number));
        let source = self.pod_address(&mut random);
        let peer = (random.below(5) == 0).then(|| self.pod_address(&mut random));
        // Draw external destinations from 198.18.0.0/15, which is reserved for benchmarks.
        let destination = peer.unwrap_or(Ipv4Addr::from_bits(
            0xc612_0000 | random.below(1 << 17) as u32,
        ));
        let text = format!(
            "{} fw-1 kernel: ACCEPT IN=eth1 OUT=eth0 SRC={source} DST={destination} LEN=60 TOS=0x00 PREC=0x00 TTL=63 ID={} DF \
             PROTO=TCP SPT={} DPT=443 WINDOW=64240 RES=0x00 SYN URGP=0",
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(wall_ms)),
            random.below(65_536),
            32_768 + random.below(28_000),
        );
        Line {
            text,
            wall_ms,
            addresses: [source].into_iter().chain(peer).collect(),
        }
    }

    /// Draws a pod address with a Zipf distribution, so that a few addresses are frequent and most
    /// are rare.
    fn pod_address(&self, random: &mut Random) -> Ipv4Addr {
        let all = self.week.addresses();
        let rank = (all as f64).powf(random.fraction()) as u64;
        week::address(mix(rank) % all)
    }
}

impl Line {
    /// Returns true if `written` is a correct output of `berthctl enrich` for this line. It must
    /// start with the original text. Each pod name that it adds must belong to a pod that had the
    /// address at some time.
    ///
    /// `holders` lists the pod that really held each address at the line's time. It is empty if
    /// those pods were not looked up.
    fn is_right(&self, written: &str, holders: &[Option<String>]) -> bool {
        let Some(added) = written.strip_prefix(&self.text) else {
            return false;
        };
        let mut named = Vec::new();
        for (address, pods) in added
            .split([' ', ']'])
            .filter_map(|word| word.split_once('='))
        {
            let address = address.parse().unwrap_or(Ipv4Addr::UNSPECIFIED);
            named.extend(pods.split('|').map(|pod| (address, pod)));
        }
        let are_possible = named.iter().all(|(address, pod)| {
            let number = pod
                .trim_end_matches('?')
                .rsplit('-')
                .next()
                .and_then(|number| number.parse().ok());
            self.addresses.contains(address) && number.map(week::address) == Some(*address)
        });
        // A name without a "?" claims that the pod definitely held the address, so those names must
        // match `holders` exactly. There is at most one per address, because in this history hours
        // pass before an address is reused.
        are_possible
            && self.addresses.iter().zip(holders).all(|(address, holder)| {
                let certain = named
                    .iter()
                    .filter(|(other, pod)| other == address && !pod.ends_with('?'));
                certain.map(|(_, pod)| *pod).collect::<HashSet<_>>()
                    == holder.as_deref().into_iter().collect()
            })
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| Error::File {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::{Line, week};

    /// Promise: the right name passes. A missing name, another time's pod, another address' pod and a changed line do not.
    #[test]
    fn wrong_names_are_found() {
        let line = Line {
            text: "SRC=10.0.0.1".to_owned(),
            wall_ms: 0,
            addresses: vec![week::address(0)],
        };
        let naming = |pod| format!("{} [berth 10.0.0.1={}]", line.text, week::name(pod));
        let holder = [Some(week::name(0))];
        assert!(line.is_right(&naming(0), &holder) && line.is_right(&line.text, &[None]));
        assert!(!line.is_right(&line.text, &holder) && !line.is_right(&naming(0), &[None]));
        assert!(!line.is_right(&naming(16 * 65_534), &holder));
        assert!(!line.is_right(&naming(1), &[]) && !line.is_right("", &[]));
    }
}
