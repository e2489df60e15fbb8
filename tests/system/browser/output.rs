//! Tests that a job's page shows its output as it arrives.

use std::time::Duration;

use meshwork::prelude::*;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{Mutex, mpsc};

use super::shop::{node, open};

#[derive(serde::Serialize, serde::Deserialize)]
struct Answer;

impl Job for Answer {
    const NAME: &'static str = "answer";
    type Output = ();
}

/// Emits the text fragments that the test sends. An empty fragment fails the step, which then runs
/// again.
async fn answer(_: Answer, cx: FlowContext) -> Result<(), JobError> {
    let draft = async |step: StepContext| {
        let tokens = step.data::<Mutex<UnboundedReceiver<String>>>()?;
        while let Some(token) = tokens.lock().await.recv().await {
            if token.is_empty() {
                return Err(JobError::retry_after(Duration::ZERO, "cut off"));
            }
            step.emit(&token).await?;
        }
        Ok(())
    };
    cx.step("draft", draft).await
}

#[test_macros::actix]
async fn job_output_is_shown_live_as_plain_text_and_replaced_when_its_step_reruns() {
    let (tokens, receiver) = mpsc::unbounded_channel::<String>();
    let mesh = node("a").data(Mutex::new(receiver)).job(answer).start().await.unwrap();
    let job = mesh.enqueue(Enqueue::new(&Answer)).await.unwrap().id();
    let (tab, _page) = open(&mesh).await;
    tab.value(&format!("location.hash = '#jobs/{job}'")).await;
    for (token, shown) in [("<b>", "<b>"), ("Hi", "<b>Hi"), ("", ""), ("Bye", "Bye")] {
        tokens.send(token.into()).unwrap();
        tab.until(&format!("($('#output pre')?.textContent ?? '') === '{shown}'")).await;
    }
    drop(tokens);
    tab.fits_a_phone("output").await;
    tab.close().await;
}
