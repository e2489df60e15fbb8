//! The jobs, flows and actor that the features use.

use std::time::Duration;

use meshwork::MeshBuilder;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

/// Returns its text.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "echo", output = String)]
pub(crate) struct Echo(pub(crate) String);

/// Runs this many steps, and returns their number.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "steps", output = usize)]
pub(crate) struct Steps(pub(crate) usize);

/// Emits this many numbers, from 0 up.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "emit")]
pub(crate) struct Emit(pub(crate) usize);

/// Waits for a [`Note`], and returns its text.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "listen", output = Option<String>)]
pub(crate) struct Listen;

#[derive(Serialize, Deserialize, Signal)]
#[signal(name = "note")]
pub(crate) struct Note(pub(crate) String);

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "page", messages(Write))]
pub(crate) struct Page {
    pub(crate) text: String,
}

/// Replaces the text of a [`Page`], and returns the length of the new one.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "write", output = usize)]
pub(crate) struct Write(pub(crate) String);

impl Handles<Write> for Page {
    async fn handle(
        &mut self,
        Write(text): Write,
        _: &mut DurableContext<Self>,
    ) -> Result<usize, JobError> {
        self.text = text;
        Ok(self.text.len())
    }
}

async fn steps(Steps(count): Steps, flow: FlowContext) -> Result<usize, JobError> {
    let mut done = 0;
    for n in 0..count {
        done = flow.step(format!("step-{n}"), async move |_| Ok(done + 1)).await?;
    }
    Ok(done)
}

async fn emit(Emit(count): Emit, cx: JobContext) -> Result<(), JobError> {
    for n in 0..count {
        cx.emit(&n).await?;
    }
    Ok(())
}

async fn listen(_: Listen, flow: FlowContext) -> Result<Option<String>, JobError> {
    let note = flow.receive::<Note>("note", Duration::from_secs(3_600)).await?;
    Ok(note.map(|Note(text)| text))
}

pub(crate) fn node() -> MeshBuilder {
    Mesh::builder("matrix")
        .bind("127.0.0.1:0")
        .job(async |Echo(text)| Ok::<_, JobError>(text))
        .job(steps)
        .job(emit)
        .job(listen)
        .durable_actor::<Page>()
}

/// Returns random text, which no store can compress away.
pub(crate) fn text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}
