//! The job that these benchmarks run, and a helper that waits for the mesh to form.

use std::time::Duration;

use futures_util::StreamExt;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct Nap {
    pub(crate) us: u64,
}

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

pub(crate) async fn nap(Nap { us }: Nap) -> Result<(), JobError> {
    tokio::time::sleep(Duration::from_micros(us)).await;
    Ok(())
}

pub(crate) async fn sees(node: &Mesh, members: usize) {
    let mut events = node.events();
    while node.members().present().count() < members {
        if events.next().await.is_none() {
            return;
        }
    }
}
