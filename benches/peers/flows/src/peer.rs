//! Runs the flows on DBOS, with default settings and without a queue.

use anyhow::Result;
use dbos::{Config, DBOS, WorkflowHandle, WorkflowRef};

use crate::engine::{Engine, Flow, NODES, SIGNAL_TIMEOUT};
use crate::signals::Message;

async fn handle(flow: Flow, child: WorkflowRef<Flow, u32>) -> dbos::Result<u32> {
    let mut completed = 0;
    match flow {
        Flow::Steps(count) => {
            for n in 0..count {
                completed += dbos::step(&format!("step-{n}"), || async { Ok(1_u32) }).await?;
            }
        }
        Flow::Children(count) => {
            for _ in 0..count {
                child.run(Flow::NO_OP).await?;
                completed += 1;
            }
        }
        Flow::Signals(count) => {
            for _ in 0..count {
                if let Some(message) = dbos::recv::<Message, _>(None, SIGNAL_TIMEOUT).await? {
                    message.acknowledge();
                    completed += 1;
                }
            }
        }
    }
    Ok(completed)
}

pub(crate) struct Dbos {
    instance: DBOS,
    workflow: WorkflowRef<Flow, u32>,
}

impl Engine for Dbos {
    type Handle = WorkflowHandle<u32>;

    async fn launch(url: &str) -> Result<Vec<Self>> {
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let instance = DBOS::new(Config {
                app_version: Some("1".into()),
                executor_id: Some(format!("node-{index}")),
                ..Config::new("flows", url)
            });
            let child = instance.register_workflow("child", |_: Flow| async { Ok(0) })?;
            let workflow =
                instance.register_workflow("flow", move |flow| handle(flow, child.clone()))?;
            instance.launch().await?;
            nodes.push(Self { instance, workflow });
        }
        Ok(nodes)
    }

    async fn call(&self, flow: Flow) -> Result<u32> {
        Ok(self.workflow.run(flow).await?)
    }

    async fn start(&self, flow: Flow) -> Result<Self::Handle> {
        Ok(self.workflow.start(flow).await?)
    }

    async fn signal(&self, flow: &Self::Handle, message: &Message) -> Result<()> {
        Ok(self.instance.send(flow.workflow_id(), message).await?)
    }

    async fn result(&self, flow: Self::Handle) -> Result<u32> {
        Ok(flow.result().await?)
    }

    async fn stop(&self) {
        self.instance.shutdown().await;
    }
}
