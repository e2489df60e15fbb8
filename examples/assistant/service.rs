//! The assistant's jobs, and the node that answers questions.

use std::time::Duration;

use meshwork::encryption::read_payload_key_file;
use meshwork::prelude::*;
use meshwork::{Limit, MeshBuilder, Tenant};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::provider::{REQUESTS, TOKENS};

const SECOND: Duration = Duration::from_secs(1);
const PROVIDER_KEY: &str = "provider/tokens";

#[derive(Serialize, Deserialize, Job)]
#[job(name = "answer", output = String)]
pub(crate) struct Answer {
    question: String,
    tokens: u32,
}

/// The job of the Python worker, `examples/worker.py`.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "words", output = WordCount)]
pub(crate) struct Words {
    pub(crate) text: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WordCount {
    pub(crate) words: usize,
}

/// Returns a job that costs one of the customer's requests, and some of the provider's tokens.
pub(crate) fn ask(customer: &Tenant, question: String, tokens: u32) -> Enqueue<Answer> {
    Enqueue::new(&Answer { question, tokens })
        .tenant(customer.as_str())
        .limit(format!("customer/{customer}"))
        .limit_cost(PROVIDER_KEY, tokens)
}

async fn answer(Answer { question, tokens }: Answer, cx: JobContext) -> Result<String, JobError> {
    let mut provider = TcpStream::connect(std::fs::read_to_string("provider")?).await?;
    provider.write_all(format!("{} {tokens}\n", cx.tenant()).as_bytes()).await?;
    let mut status = String::new();
    provider.read_to_string(&mut status).await?;
    match &*status {
        "200" => Ok(format!("an answer to {question}")),
        "429" => {
            Err(cx.pause_key_and_snooze(PROVIDER_KEY, SECOND, "the provider is overloaded").await)
        }
        _ => Err(JobError::retry("the provider closed the connection")),
    }
}

/// The bursts are half of the provider's, because requests can arrive closer together than they start.
pub(crate) fn with_limits(node: MeshBuilder) -> MeshBuilder {
    node.limit("customer/*", Limit::new().rate(REQUESTS, SECOND))
        .limit(PROVIDER_KEY, Limit::new().rate(TOKENS / 100 * 98, SECOND))
}

pub(crate) fn register(node: MeshBuilder) -> MeshBuilder {
    let keys = read_payload_key_file("payload.key").expect("the parent has written the key");
    with_limits(node).store(Store::sqlite("jobs.db").encrypted(keys)).job(answer)
}
