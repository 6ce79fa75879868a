//! Reads a listing page by page, following `next_page_token`.

use berth_proto::v1::*;
use futures::future::BoxFuture;

use crate::{Client, Error};

/// A request for a listing whose response is split into pages.
pub trait PagedRequest: Clone {
    /// The response to one call, which holds one page.
    type Page;
    /// The type of the listed items.
    type Item;

    /// Sends the request, and returns one page.
    fn send(self, client: &Client) -> BoxFuture<'_, Result<Self::Page, Error>>;

    /// Updates the request to ask for the page after `page`. Returns false if `page` was the last
    /// one.
    fn advance(&mut self, page: &Self::Page) -> bool;

    /// Extracts the items and the ledger revision from a page.
    fn rows(page: Self::Page) -> Rows<Self::Item>;
}

/// The items from one or more pages of a listing.
#[derive(Debug)]
pub struct Rows<T> {
    /// The items, in the server's order.
    pub items: Vec<T>,
    /// The revision of the servers' database at the time when the last page was read.
    pub revision: u64,
}

/// A cursor that fetches a listing page by page. Created by [`Client::pages`].
#[derive(Debug)]
pub struct Pages<'a, R> {
    client: &'a Client,
    request: R,
    is_begun: bool,
    is_finished: bool,
}

impl<R: PagedRequest> Pages<'_, R> {
    /// Fetches the next page, or returns `None` after the last one. A page may be empty even though
    /// more follow. After an error, the next call requests the same page again.
    pub async fn next(&mut self) -> Result<Option<R::Page>, Error> {
        if self.is_finished {
            return Ok(None);
        }
        let page = self.request.clone().send(self.client).await?;
        self.is_begun = true;
        self.is_finished = !self.request.advance(&page);
        Ok(Some(page))
    }

    /// Returns true if the first page has been fetched.
    pub fn is_begun(&self) -> bool {
        self.is_begun
    }

    /// Returns true if the last page has been fetched.
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }
}

impl Client {
    /// Reads a listing one page at a time. Each page is a call with its own deadline.
    pub fn pages<R: PagedRequest>(&self, request: R) -> Pages<'_, R> {
        Pages {
            client: self,
            request,
            is_begun: false,
            is_finished: false,
        }
    }

    /// Fetches all pages of a listing, and returns their items.
    pub async fn list_all<R: PagedRequest>(&self, request: R) -> Result<Rows<R::Item>, Error> {
        let mut items = Vec::new();
        let mut revision = 0;
        let mut pages = self.pages(request);
        while let Some(page) = pages.next().await? {
            let rows = R::rows(page);
            items.extend(rows.items);
            revision = rows.revision;
        }
        Ok(Rows { items, revision })
    }
}

macro_rules! paged {
    ($($call:ident($request:ty) -> $page:ty { $items:ident: $item:ty })*) => { $(
        impl PagedRequest for $request {
            type Page = $page;
            type Item = $item;

            fn send(self, client: &Client) -> BoxFuture<'_, Result<$page, Error>> {
                client.$call(self)
            }

            fn advance(&mut self, page: &$page) -> bool {
                self.page_token.clone_from(&page.next_page_token);
                !self.page_token.is_empty()
            }

            fn rows(page: $page) -> Rows<$item> {
                Rows { items: page.$items, revision: page.revision }
            }
        }
    )* };
}

paged! {
    list_allocations(ListAllocationsRequest) -> ListAllocationsResponse { allocations: Allocation }
    list_claims(ListClaimsRequest) -> ListClaimsResponse { claims: Claim }
    list_enis(ListEnisRequest) -> ListEnisResponse { enis: Eni }
    list_holders(ListHoldersRequest) -> ListHoldersResponse { holders: WhoHasResponse }
    list_holdings(ListHoldingsRequest) -> ListHoldingsResponse { holdings: Holding }
    list_identities(ListIdentitiesRequest) -> ListIdentitiesResponse { identities: CallerIdentity }
    list_jobs(ListJobsRequest) -> ListJobsResponse { jobs: Job }
    list_nodes(ListNodesRequest) -> ListNodesResponse { nodes: Node }
    list_sessions(ListSessionsRequest) -> ListSessionsResponse { sessions: Session }
    list_vswitches(ListVSwitchesRequest) -> ListVSwitchesResponse { vswitches: VSwitch }
}
