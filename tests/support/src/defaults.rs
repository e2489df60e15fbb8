//! Checks on any store that a chosen id never returns another job's result.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{Batch, CallError, Client, JobId, MeshHandle};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Invoice(u32);

impl Job for Invoice {
    const NAME: &'static str = "invoice";
    type Output = u32;
}

#[derive(Serialize, Deserialize)]
struct Refund(u32);

impl Job for Refund {
    const NAME: &'static str = "refund";
    type Output = u32;
}

#[derive(Default, Serialize, Deserialize)]
struct Till(u32);

impl DurableActor for Till {
    const NAME: &'static str = "till";
}

impl Handles<Refund> for Till {
    async fn handle(
        &mut self,
        refund: Refund,
        _: &mut DurableContext<Self>,
    ) -> Result<u32, JobError> {
        self.0 += refund.0;
        Ok(self.0)
    }
}

/// Counts down in new runs, so the stored arguments differ from the first ones.
async fn invoice(Invoice(n): Invoice, cx: FlowContext) -> Result<u32, JobError> {
    if n > 7 { cx.continue_with(&Invoice(n - 1)).await } else { Ok(n) }
}

fn is_taken<T>(result: Result<T, CallError>) -> bool {
    result.is_err_and(|error| matches!(error, CallError::Enqueue(EnqueueError::IdTaken(_))))
}

/// Reuses ids through a node and through a client.
pub async fn chosen_ids_are_checked(store: Store) {
    let node = Mesh::on(store.clone()).status_socket(None).job(invoice).actor::<Till, Refund>();
    let mesh = node.start().await.unwrap();
    let client = Client::connect(store).await.unwrap();
    for (n, jobs) in [(1, &*mesh), (2, &*client)] {
        let (jobs, id): (&MeshHandle, _) = (jobs, JobId::from_bytes([n; 16]));
        let first = Enqueue::new(&Invoice(9)).id(id);
        assert_eq!(jobs.call(first.clone()).await, Ok(7));
        assert!(is_taken(jobs.call(first.clone().tenant("other")).await));
        assert!(is_taken(jobs.call(Enqueue::new(&Invoice(7)).id(id)).await));
        assert!(is_taken(jobs.call(Till::message("k", &Refund(9)).id(id)).await));
        assert!(jobs.enqueue(first).await.unwrap().is_duplicate());

        let (key, new) = (n.to_string(), JobId::from_bytes([n + 10; 16]));
        let message = |cents| Till::message(&key, &Refund(cents)).id(new);
        assert_eq!([jobs.call(message(5)).await, jobs.call(message(5)).await], [Ok(5), Ok(5)]);
        assert!(is_taken(jobs.call(message(6)).await));

        let (other, fresh) = (JobId::new(), JobId::new());
        for (taken, before) in [(id, other), (fresh, fresh)] {
            let job = |n, id| Enqueue::new(&Invoice(n)).id(id);
            let refused =
                jobs.enqueue_batch(Batch::new().with(job(1, before)).with(job(2, taken))).await;
            assert!(is_taken(refused.map_err(Into::into)));
            assert!(jobs.lookup(vec![before]).await.unwrap().is_empty(), "the batch is atomic");
        }
    }
    client.close().await;
    mesh.shutdown(Duration::ZERO).await;
}
