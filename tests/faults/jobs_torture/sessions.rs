//! A session that reads one message and ends, so that its unread messages pass to a successor.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use actix_rt::time::sleep;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, Tenant};
use serde::{Deserialize, Serialize};

const KEY: &str = "ada";
const PAUSE: Duration = Duration::from_millis(20);
/// The sender pauses while this many of its messages are not yet in the transcript.
const UNREAD_MAX: usize = 4;

#[derive(Serialize, Deserialize)]
struct Session;

impl Job for Session {
    const NAME: &'static str = "session";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Said(usize);

impl Signal for Said {
    const NAME: &'static str = "said";
}

impl Job for Said {
    const NAME: &'static str = "said";
    type Output = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Transcript(Vec<usize>);

impl DurableActor for Transcript {
    const NAME: &'static str = "transcript";
}

impl Handles<Said> for Transcript {
    async fn handle(&mut self, said: Said, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.0.push(said.0);
        Ok(())
    }
}

pub(crate) fn register(node: MeshBuilder) -> MeshBuilder {
    let options = JobOptions::new().max_attempts(1_000).backoff(PAUSE, 10 * PAUSE);
    node.job_with(session, options.clone()).actor_with::<Transcript, Said>(options)
}

async fn session(_: Session, cx: FlowContext) -> Result<(), JobError> {
    let said: Said =
        cx.receive("message", Duration::from_secs(3_600)).await?.ok_or("no message")?;
    cx.call("record", Transcript::message(KEY, &said)).await
}

async fn transcript(front: &Mesh) -> Option<Vec<usize>> {
    let state = front.actor_state::<Transcript>(&Tenant::default_tenant(), KEY).await.ok()?;
    Some(state.unwrap_or_default().0)
}

/// Sends numbered messages until the faults are over, and returns their number. A refused message
/// is repeated for up to `patience`.
pub(crate) async fn talk(front: &Mesh, is_over: &AtomicBool, patience: Duration) -> usize {
    let mut sent = 0;
    while !is_over.load(Ordering::Relaxed) {
        if transcript(front).await.is_none_or(|it| it.len() + UNREAD_MAX <= sent) {
            sleep(5 * PAUSE).await;
            continue;
        }
        let signal = SendSignal::to_unique::<Session>(KEY, &Said(sent)).id(sent.to_string());
        let (job, began) = (Enqueue::new(&Session).unique(KEY), Instant::now());
        while let Err(error) = front.signal_or_start(signal.clone(), job.clone()).await {
            assert!(began.elapsed() < patience, "message {sent} is refused: {error}");
            sleep(PAUSE).await;
        }
        sent += 1;
    }
    sent
}

/// Returns an error text if the transcript does not have each sent message once and in order.
pub(crate) async fn find_wrong(front: &Mesh, sent: usize) -> Option<String> {
    let found = transcript(front).await;
    (found != Some((0..sent).collect())).then(|| format!("{found:?} of {sent} messages"))
}
