//! Fetches the servers' complete lists, with which an import compares its input.

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::session::{PAGE_SIZE, Session};

pub async fn vswitches(session: &Session) -> Result<Vec<v1::VSwitch>, Error> {
    let request = v1::ListVSwitchesRequest {
        page_size: PAGE_SIZE,
        page_token: String::new(),
        stale: false,
    };
    Ok(session.client().list_all(request).await?.items)
}

pub async fn nodes(session: &Session) -> Result<Vec<v1::Node>, Error> {
    let request = v1::ListNodesRequest {
        page_size: PAGE_SIZE,
        page_token: String::new(),
        stale: false,
    };
    Ok(session.client().list_all(request).await?.items)
}
