//! Sends a request to both the model and the store under test.

use std::fmt::Debug;

use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::store::*;

use super::coverage::Unobserved;
use super::snapshot::everything;
use crate::stores::*;

/// The two stores of a comparison.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) model: &'a Subject,
    pub(super) subject: &'a Subject,
    pub(super) unobserved: &'a Unobserved,
}

impl Pair<'_> {
    /// Returns the responses of the model and the subject, for the caller to compare. The request
    /// counts as observed if it changes state that the comparison reads.
    pub(super) async fn responses<R: StoreRequest + Clone>(
        self,
        request: &R,
    ) -> [StoreResult<R::Response>; 2] {
        let before =
            if self.unobserved.contains::<R>() { Some(everything(self.model).await) } else { None };
        let expected = ask(&self.model.store, request.clone()).await;
        if let Some(before) = before
            && before != everything(self.model).await
        {
            self.unobserved.remove::<R>();
        }
        [expected, ask(&self.subject.store, request.clone()).await]
    }

    /// Asserts that both stores give the same response, and returns it.
    pub(super) async fn compare<R>(self, request: R) -> StoreResult<R::Response>
    where
        R: StoreRequest + Clone + Debug,
        R::Response: Debug + PartialEq,
    {
        self.compare_by(request, |response| response).await
    }

    /// Like [`compare`](Self::compare), for the part of a response that `common` returns.
    pub(super) async fn compare_by<R: StoreRequest + Clone + Debug, T: Debug + PartialEq>(
        self,
        request: R,
        common: fn(R::Response) -> T,
    ) -> StoreResult<T> {
        let [expected, got] = self.responses(&request).await;
        let expected = expected.map(common);
        assert_eq!(got.map(common), expected, "to {request:?}");
        expected
    }
}
