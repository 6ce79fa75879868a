//! The facts service: a source's list, then changes, decide what an ADD becomes.

use crate::harness::*;
use berth_client::FactsSource;
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::facts_client::FactsClient;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, FactsReport, RefusalCode};
use futures::channel::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Streaming};

/// One source's stream.
pub struct Source {
    reports: mpsc::UnboundedSender<FactsReport>,
    acks: Streaming<v1::FactsAck>,
    version: u64,
}

// === impl Source ===

impl Source {
    pub async fn begin(berthd: &Berthd, epoch: u64) -> Result<Self, tonic::Status> {
        let begin = v1::FactsBegin {
            cluster: "main".into(),
            source: "test".into(),
            epoch,
            ..v1::FactsBegin::default()
        };
        Self::begin_with(berthd, begin).await
    }

    pub async fn begin_with(berthd: &Berthd, begin: v1::FactsBegin) -> Result<Self, tonic::Status> {
        let (reports, sent) = mpsc::unbounded();
        let first = FactsReport {
            version: 1,
            report: Some(Report::Begin(begin)),
        };
        reports.unbounded_send(first).expect("open");
        let mut client = FactsClient::new(berthd.channel().await);
        let acks = client.report(sent).await?.into_inner();
        let mut source = Self {
            reports,
            acks,
            version: 1,
        };
        source.acknowledged().await?;
        Ok(source)
    }

    pub async fn say(&mut self, report: Report) -> Result<(), tonic::Status> {
        self.version += 1;
        let report = FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.reports.unbounded_send(report).expect("open");
        self.acknowledged().await
    }

    async fn acknowledged(&mut self) -> Result<(), tonic::Status> {
        let ack = self.acks.message().await?.expect("an acknowledgement");
        assert_eq!(ack.version, self.version);
        Ok(())
    }
}

fn pod(name: &str, policy: &str) -> Report {
    let mut annotations = std::collections::HashMap::new();
    if !policy.is_empty() {
        annotations.insert("berth.io/static-address".to_owned(), policy.to_owned());
    }
    Report::Pod(v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{name}"),
        node: "worker-1".into(),
        annotations,
        ..Default::default()
    })
}

/// Promise: a pod whose annotation asks for it gets a claim with its first ADD; before the list is complete the ADD waits.
#[tokio::test]
async fn an_annotation_makes_a_claim() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let mut source = Source::begin(&berthd, 1).await.expect("begun");
    source.say(pod("web-0", "never")).await.expect("taken");
    source.say(pod("plain", "")).await.expect("taken");

    let mut hasty = add("web-0");
    hasty.deadline_ms = 1_000;
    let status = refused_add(&mut allocator, hasty).await;
    assert_eq!(
        refusal(&status).code(),
        RefusalCode::FactsMissing,
        "{status:?}"
    );

    let waiting = tokio::spawn({
        let mut allocator = allocator.clone();
        async move { allocator.allocate(add("web-0")).await }
    });
    source
        .say(Report::Synced(v1::FactsSynced {}))
        .await
        .expect("taken");
    let given = waiting
        .await
        .expect("it ran")
        .expect("an address")
        .into_inner();
    assert_eq!(given.claim, "main/web/web-0");
    let plain = allocator
        .allocate(add("plain"))
        .await
        .expect("an address")
        .into_inner();
    assert_eq!(plain.claim, "");
    let claim = v1::GetClaimRequest {
        stale: false,
        name: "main/web/web-0".into(),
    };
    let claim = admin.get_claim(claim).await.expect("made").into_inner();
    assert_eq!(
        (claim.policy.as_str(), claim.state.as_str()),
        ("never", "bound")
    );
}

/// Promise: a stream that does not begin, an older epoch and a version that does not grow are refused by field.
#[tokio::test]
async fn a_confused_source_is_refused() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut client = FactsClient::new(berthd.channel().await);
    let heartbeat = FactsReport {
        version: 1,
        report: Some(Report::Heartbeat(v1::FactsHeartbeat::default())),
    };
    let status = client
        .report(futures::stream::iter([heartbeat]))
        .await
        .expect_err("no begin");
    assert_eq!(
        (status.code(), refusal(&status).field.as_str()),
        (Code::InvalidArgument, "report")
    );

    let mut source = Source::begin(&berthd, 7).await.expect("begun");
    let older = Source::begin(&berthd, 6)
        .await
        .err()
        .expect("an older epoch");
    assert_eq!(refusal(&older).field, "begin.epoch");
    source.say(pod("web-0", "")).await.expect("taken");
    source.version -= 1;
    let status = source
        .say(pod("web-0", ""))
        .await
        .expect_err("the version does not grow");
    assert_eq!(refusal(&status).field, "version");
}

/// Promise: when the source of facts has been gone for longer than the limit, an ordinary pod starts at once, and so does one that asks for a static
/// address, with one; what nobody knows anything of waits and is told why, and so is whoever asks about the pod.
#[tokio::test]
async fn without_fresh_facts_ordinary_pods_start() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &["--facts-stale-after-s", "1"]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let mut source = Source::begin(&berthd, 1).await.expect("begun");
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(pod("web-0", "never")).await.expect("taken");
    source.say(synced).await.expect("taken");
    eventually("the facts are old", async || {
        let findings = explained(&mut admin, "web-0").await;
        findings.iter().any(|text| text.contains("s old"))
    })
    .await;

    let said = |own: &[(&str, &str)]| {
        let own = { own.iter() }.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Some(v1::PodAnnotations { own: own.collect() })
    };
    let mut plain = add("plain");
    plain.annotations = said(&[]);
    // No facts come any more, so a pod that waited for them would be refused, as "unknown" is below.
    let given = allocator.allocate(plain).await.expect("an address");
    assert_eq!(given.into_inner().claim, "");

    let mut fixed = add("web-0");
    fixed.annotations = said(&[("berth.io/static-address", "never")]);
    let given = allocator.allocate(fixed).await.expect("an address");
    assert_eq!(given.into_inner().claim, "main/web/web-0");

    let mut unknown = add("unknown");
    unknown.deadline_ms = 1_000;
    let status = refused_add(&mut allocator, unknown).await;
    let refused = refusal(&status);
    assert_eq!(refused.code(), RefusalCode::FactsMissing, "{status:?}");
    let why = "the pod's annotations are not known";
    assert!(refused.message.contains(why), "{}", refused.message);
    let findings = explained(&mut admin, "unknown").await;
    assert!(
        findings.iter().any(|text| text.contains(why)),
        "{findings:?}"
    );
    // It may yet become a static one.
    let is_foretold = findings.iter().any(|text| text.contains("dynamic"));
    assert!(!is_foretold, "{findings:?}");
}

/// Promise: after a server's restart, a pod waits for the operator's reports, however long that
/// takes. Control: the same pod starts after the operator is dismissed.
#[tokio::test]
async fn the_operator_is_expected_until_it_is_dismissed() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let epoch = berthd_facts::OPERATOR_EPOCH_MIN;
    let mut source = Source::begin(&berthd, epoch).await.expect("begun");
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(pod("plain", "")).await.expect("taken");
    source.say(synced).await.expect("taken");
    // The log is ordered. Once this ADD is stored, the earlier record of the operator is too.
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("plain")).await.expect("an address");
    berthd.kill();

    let flags = ["--facts-stale-after-s", "1"];
    let berthd = Berthd::dev(directory.path(), &flags);
    let mut unknown = add("unknown");
    unknown.deadline_ms = 2_500;
    let status = refused_add(&mut berthd.allocator().await, unknown).await;
    assert_eq!(refusal(&status).code(), RefusalCode::FactsMissing);
    let request = v1::DismissOperatorRequest {
        cluster: "main".into(),
        ..Default::default()
    };
    let client = crate::network::client(&[&berthd]);
    client.dismiss_operator(request).await.expect("dismissed");
    berthd.kill();

    let berthd = Berthd::dev(directory.path(), &flags);
    let mut allocator = berthd.allocator().await;
    let added = allocator.allocate(add("unknown")).await;
    added.expect("an address");
}

async fn explained(admin: &mut AdminClient<Channel>, pod: &str) -> Vec<String> {
    let request = v1::ExplainPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: pod.into(),
        stale: false,
    };
    let explained = admin.explain_pod(request).await.expect("explained");
    explained.into_inner().findings
}

/// Promise: the largest object that Kubernetes keeps is a fact as any other, and holds up none behind it; a source whose cluster's name is refused
/// hears so at once, and is not tried for ever.
#[tokio::test]
async fn a_large_fact_holds_up_nobody() {
    let folder = directory();
    let berthd = Berthd::dev(&folder.path().join("data"), &[]);
    let client = crate::network::client(&[&berthd]);
    let pod = |name: &str, bytes: usize| {
        Report::Pod(v1::PodFact {
            namespace: "shop".into(),
            name: name.into(),
            annotations: [("berth.io/note".to_owned(), "x".repeat(bytes))].into(),
            ..Default::default()
        })
    };
    let facts = [pod("large", 1_500_000), pod("next", 1)];
    let session = FactsSource::new("main", "test").start(client.clone(), facts);
    session.settled(PATIENCE).await.expect("both are known");

    let session = FactsSource::new("no name!", "test").start(client, []);
    let refused = session.settled(PATIENCE).await.expect_err("no such name");
    assert!(refused.to_string().contains("begin.cluster"), "{refused}");
    assert!(session.is_over());
}

/// Promise: a pod that runs with a dynamic address and should have a static one is named with what to do, which keeps the address that it has; an
/// annotation that means nothing is named too.
#[tokio::test]
async fn who_should_be_static_is_named() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let (mut admin, mut allocator) = (berthd.admin().await, berthd.allocator().await);
    world(&mut admin, "10.0.3.0/24").await;
    let mut plain = add("web-0");
    let own = [("berth.io/static-ip".to_owned(), "never".to_owned())].into();
    plain.annotations = Some(v1::PodAnnotations { own });
    let given = allocator.allocate(plain).await.expect("an address");
    let warned = async |admin: &mut AdminClient<Channel>| {
        let request = v1::ListAllocationsRequest {
            only_with_warnings: true,
            ..Default::default()
        };
        let rows = admin.list_allocations(request).await.expect("a list");
        let rows = rows.into_inner().allocations.into_iter();
        rows.flat_map(|row| row.warnings).collect::<Vec<String>>()
    };
    let warnings = warned(&mut admin).await;
    assert!(
        warnings.len() == 1 && warnings[0].contains("berth.io/static-ip"),
        "{warnings:?}"
    );

    // It was annotated while it ran.
    let mut source = Source::begin(&berthd, 1).await.expect("begun");
    let mut fact = pod("web-0", "never");
    if let Report::Pod(fact) = &mut fact {
        fact.uid.clear();
    }
    source.say(fact).await.expect("taken");
    source
        .say(Report::Synced(v1::FactsSynced {}))
        .await
        .expect("taken");
    let warnings = warned(&mut admin).await;
    let next = "`berthctl claim create web/web-0 --vswitch pods --cluster main` to make its current address static";
    assert!(
        warnings.len() == 1 && warnings[0].contains(next),
        "{warnings:?}"
    );
    let claim = v1::CreateClaimRequest {
        change: vswitch("", "").change,
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "web-0".into(),
        vswitch: "pods".into(),
        policy: "never".into(),
        ..Default::default()
    };
    let claim = admin.create_claim(claim).await.expect("made").into_inner();
    let given = given.into_inner().addresses.into_iter();
    let given: Vec<String> = given.map(|one| one.address).collect();
    assert_eq!(claim.addresses, given);
    assert_eq!(
        (claim.state.as_str(), warned(&mut admin).await.len()),
        ("bound", 0)
    );
}
