//! Reads a listing page by page, following `next_page_token`.

use berth_proto::v1::*;
use futures::future::BoxFuture;

use crate::{Client, Error};

/// A request whose answer comes in pages.
pub trait PagedRequest: Clone {
    /// The answer to one call.
    type Page;
    /// What is listed.
    type Item;

    /// Asks for one page.
    fn send(self, client: &Client) -> BoxFuture<'_, Result<Self::Page, Error>>;

    /// Makes this the request for the page after `page`. Returns false if there is none.
    fn advance(&mut self, page: &Self::Page) -> bool;

    /// The page's items and revision.
    fn rows(page: Self::Page) -> Rows<Self::Item>;
}

/// The items of one or more pages.
#[derive(Debug)]
pub struct Rows<T> {
    /// The items, in the server's order.
    pub items: Vec<T>,
    /// The ledger's revision when the last page was read.
    pub revision: u64,
}

/// A listing that is being read. See [`Client::pages`].
#[derive(Debug)]
pub struct Pages<'a, R> {
    client: &'a Client,
    request: R,
    is_begun: bool,
    is_read: bool,
}

impl<R: PagedRequest> Pages<'_, R> {
    /// Fetches the next page, or returns `None` after the last. A page may be empty although more follow. After an error, the
    /// next call asks for the same page again.
    pub async fn next(&mut self) -> Result<Option<R::Page>, Error> {
        if self.is_read {
            return Ok(None);
        }
        let page = self.request.clone().send(self.client).await?;
        self.is_begun = true;
        self.is_read = !self.request.advance(&page);
        Ok(Some(page))
    }

    /// Whether the first page has been fetched.
    pub fn is_begun(&self) -> bool {
        self.is_begun
    }

    /// Whether the last page has been fetched.
    pub fn is_read(&self) -> bool {
        self.is_read
    }
}

impl Client {
    /// Reads a listing one page at a time. Each page is a call with its own deadline.
    pub fn pages<R: PagedRequest>(&self, request: R) -> Pages<'_, R> {
        Pages {
            client: self,
            request,
            is_begun: false,
            is_read: false,
        }
    }

    /// Collects the items of all pages.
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
