use berth_proto::v1::NodeFact;
use tokio::time::advance;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn node(gone: bool) -> FollowerUpdate {
    FollowerUpdate::Facts(vec![Report::Node(NodeFact {
        gone,
        ..NodeFact::default()
    })])
}

/// Promise: Nodes count as missing only for confirmed time. A new list, a broken watch or a deletion starts it anew, and other news does not.
#[tokio::test(start_paused = true)]
async fn only_unbroken_observation_counts() {
    for (news, expected) in [
        (node(false), MINUTE),
        (FollowerUpdate::Listing(Pod::KIND), MINUTE),
        (node(true), Duration::ZERO),
        (FollowerUpdate::Listing(Node::KIND), Duration::ZERO),
        (FollowerUpdate::Interrupted(Node::KIND), Duration::ZERO),
    ] {
        let mut followed = WatchFreshness::default();
        followed.record(&FollowerUpdate::Confirmed(Node::KIND, Instant::now()));
        advance(MINUTE).await;
        assert_eq!(followed.nodes_missing_for(), Duration::ZERO);
        followed.record(&news);
        followed.record(&FollowerUpdate::Confirmed(Node::KIND, Instant::now()));
        assert_eq!(followed.nodes_missing_for(), expected, "{news:?}");
    }
}
