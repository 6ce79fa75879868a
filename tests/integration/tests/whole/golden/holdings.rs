//! Holdings against `WhoHas`, on whatever a server has.

use berth_client::Client;
use berth_proto::v1::*;

async fn list(client: &Client, mut request: ListHoldingsRequest) -> Vec<Holding> {
    let mut all = Vec::new();
    loop {
        let page = client.list_holdings(request.clone()).await.expect("read");
        all.extend(page.holdings);
        if page.next_page_token.is_empty() {
            return all;
        }
        request.page_token = page.next_page_token;
    }
}

/// Compares them just before and at changes of addresses, spread over the whole history.
pub async fn assert_agree_with_who_has(client: &Client) {
    let all = list(client, ListHoldingsRequest::default()).await;
    assert!(
        all.iter().any(|holding| holding.until_wall_ms > 0),
        "some have ended"
    );
    let mut request = ListHistoryRequest {
        page_size: 500,
        ..Default::default()
    };
    let mut moments = Vec::new();
    loop {
        let page = client.list_history(request.clone()).await.expect("read");
        for event in page.groups {
            for row in event.changes.iter().filter(|row| row.kind == "address") {
                if row.state_after() == AddressState::Bound {
                    let is_its = |holding: &Holding| {
                        [
                            &holding.address,
                            &holding.pod_uid,
                            &holding.node,
                            &holding.vswitch,
                        ] == [&row.address, &row.pod_uid, &row.node, &row.vswitch]
                    };
                    assert!(all.iter().any(is_its), "{row:?}");
                }
                moments.extend([0, 1].map(|ms| (row.address.clone(), event.wall_time_ms - ms)));
            }
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let stride = berth_testkit::repetitions((moments.len() / 30) | 1, 1);
    for (address, at_wall_ms) in moments.into_iter().step_by(stride) {
        let request = ListHoldingsRequest {
            address: address.clone(),
            from_wall_ms: at_wall_ms,
            until_wall_ms: at_wall_ms,
            ..Default::default()
        };
        let found = list(client, request).await;
        assert!(
            found.len() <= 1 && found.iter().all(|holding| all.contains(holding)),
            "{found:?}"
        );
        let found = found.into_iter().next().unwrap_or_default();
        let request = WhoHasRequest {
            address,
            at_wall_ms,
            stale: false,
        };
        let who = client.who_has(request).await.expect("read");
        let kind = match who.state() {
            AddressState::Bound => "pod",
            AddressState::Held | AddressState::Disputed => "claim",
            AddressState::Reserved | AddressState::Releasing if !who.claim.is_empty() => "claim",
            _ if who.reservation.is_some() => "reservation",
            _ => "",
        };
        assert_eq!(found.kind, kind, "{who:?}");
        assert!(
            who.last_holding.iter().all(|last| all.contains(last)),
            "{who:?}"
        );
        let allocation = who.allocation.unwrap_or_default();
        assert_eq!(found.pod_uid, allocation.pod.unwrap_or_default().uid);
        assert_eq!(found.node, allocation.node);
    }
}
