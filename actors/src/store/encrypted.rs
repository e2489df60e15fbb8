//! Encrypts the payloads of requests in front of a store, and decrypts those of its responses.
//!
//! The work is done on the caller's thread. A handle without keys does not pass through this module.

use std::any::Any;
use std::sync::Arc;

use futures_util::FutureExt;
use meshwork_protocol::id::JobId;
use meshwork_protocol::payload::{JobTenants, PayloadKeys, RoundTrip};
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::{Describe, StoreResult};

use super::messages::{
    AnyRequest, Destination, StoreHandle, StoreRecipient, StoreRequest, WrapRecipient,
};
use super::reply::{AnyReply, PendingReply};
use crate::platform::entropy::random_salt;
use crate::runtime::task::spawn_anywhere;

impl StoreHandle {
    /// Returns a handle that encrypts payloads with `keys`, if there are any.
    #[must_use]
    pub fn encrypted(mut self, keys: Option<&PayloadKeys>) -> Self {
        let Some(keys) = keys else { return self };
        let (tenants, describe) = (Arc::default(), self.describe.clone());
        self.wrap_recipients(&Arc::new(Cipher { keys: keys.clone(), tenants, describe }));
        self.payload_keys = Some(keys.clone());
        self
    }
}

/// The state that the recipients of one handle share.
struct Cipher {
    keys: PayloadKeys,
    tenants: Arc<JobTenants>,
    describe: StoreRecipient<Describe>,
}

impl Cipher {
    fn begin(&self) -> RoundTrip {
        RoundTrip::new(self.keys.clone(), random_salt, self.tenants.clone())
    }

    /// Reads the tenants of `jobs` into `trip`.
    async fn read_tenants(&self, jobs: &[JobId], trip: &mut RoundTrip) -> StoreResult<()> {
        for jobs in jobs.chunks(LIST_MAX) {
            let found = self.describe.call(Describe::Jobs(jobs.to_vec())).await?;
            for &job in jobs {
                let tenant = match found.iter().find(|it| it.id == job) {
                    Some(found) => Some(found.tenant.clone()),
                    None if found.is_empty() => None,
                    // A duplicate from SQLite's inbox is described under the id of another job.
                    None => {
                        let mut found = self.describe.call(Describe::Jobs(vec![job])).await?;
                        found.pop().map(|it| it.tenant)
                    }
                };
                trip.learn(job, tenant);
            }
        }
        Ok(())
    }
}

impl WrapRecipient for Arc<Cipher> {
    fn wrap<R: StoreRequest>(&self, recipient: &mut StoreRecipient<R>) {
        recipient.0 = Box::new(Encrypting {
            store: recipient.0.boxed_clone().into(),
            cipher: self.clone(),
            encrypt: |request, trip| {
                let mut request = R::from_any(request);
                request.encrypt(trip);
                request.into_any()
            },
            decrypt: |response, trip| {
                R::decrypt(response.downcast_mut().expect("a response keeps its type"), trip);
            },
        });
    }
}

/// The destination of one type of request. That type is erased, so that this code is compiled once.
#[derive(Clone)]
struct Encrypting {
    store: Arc<dyn Destination>,
    cipher: Arc<Cipher>,
    encrypt: fn(AnyRequest, &mut RoundTrip) -> AnyRequest,
    decrypt: fn(&mut dyn Any, &mut RoundTrip),
}

impl Encrypting {
    async fn receive(self, reply: PendingReply, mut trip: RoundTrip) -> AnyReply {
        let mut response = reply.await?;
        (self.decrypt)(&mut *response, &mut trip);
        let unknown = trip.take_unknown();
        if !unknown.is_empty() {
            self.cipher.read_tenants(&unknown, &mut trip).await?;
            (self.decrypt)(&mut *response, &mut trip);
        }
        Ok(response)
    }
}

impl Destination for Encrypting {
    fn call(&self, account: Option<Account>, request: AnyRequest) -> PendingReply {
        let (it, mut trip) = (self.clone(), self.cipher.begin());
        let request = (self.encrypt)(request, &mut trip);
        let unknown = trip.take_unknown();
        if unknown.is_empty() {
            let reply = self.store.call(account, request);
            return PendingReply::Indirect(Box::pin(it.receive(reply, trip)));
        }
        // As with a full mailbox, the request is sent only once its future is polled.
        PendingReply::Indirect(Box::pin(async move {
            it.cipher.read_tenants(&unknown, &mut trip).await?;
            let reply = it.store.call(account, (it.encrypt)(request, &mut trip));
            it.receive(reply, trip).await
        }))
    }

    fn tell(&self, account: Option<Account>, request: AnyRequest) {
        spawn_anywhere(self.call(account, request).map(drop));
    }

    fn boxed_clone(&self) -> Box<dyn Destination> {
        Box::new(self.clone())
    }
}
