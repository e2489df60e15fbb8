//! Applies interventions to a running demo: `--kill`, and the buttons on the web page.

use actix_rt::time::timeout;
use meshwork_actors::admin::Admin;
use meshwork_protocol::store::{BulkAction, StoreResult};

use super::{DemoNode, DemoRun, KillAt, ProcessStatus, RunError, STORE_LIMIT};
use crate::JobId;
use crate::cli::args::JOBS_MAX;
use crate::demo::page::PageAction;
use crate::demo::plan;
use crate::demo::report::{counted, grouped};
use crate::jobs::QueueName;
use crate::node::control::protocol::{Arrangement, ControlRequest, DemoPeer};
use crate::node::control::service::now_us;

impl DemoRun {
    /// Applies an action from the web page. The reply is dropped if the client has disconnected.
    pub(super) async fn on_page_action(&mut self, pressed: PageAction) -> Result<(), RunError> {
        match pressed {
            PageAction::Control { action, of, answer } => {
                let done = self.control(&action, &of);
                done.iter().try_for_each(|done| self.parts.screen.live(done))?;
                self.show_scene();
                let _ = answer.send(done);
            }
            PageAction::Retry(jobs, answer) => drop(answer.send(self.retry(jobs).await)),
            PageAction::Cancel(jobs, answer) => drop(answer.send(self.cancel(jobs).await)),
        }
        Ok(())
    }

    /// Returns whether a paused queue or a limit holds jobs back, and prints a note if so. The demo
    /// does not lift pauses or limits, because they may belong to the user's `--db` database.
    pub(super) async fn report_blockers(&mut self) -> Result<bool, RunError> {
        let admin = Admin::new(&self.parts.store, None);
        let read = async { tokio::try_join!(admin.queues(), admin.limits(None)) };
        let is_held = matches!(timeout(STORE_LIMIT, read).await, Ok(Ok((queues, limits)))
            if limits.iter().any(|limit| limit.waiting > 0)
                || queues.iter().any(|it| it.paused_ms.is_some() && it.queue == QueueName::default_queue()));
        if is_held {
            self.parts.screen.text(
                "a paused queue or a limit holds jobs back; you can change that on the web page\n",
            )?;
        }
        Ok(is_held)
    }

    fn control(&mut self, action: &str, of: &str) -> Result<String, String> {
        let node = self.parts.names.iter().position(|name| name == of);
        let node = node.ok_or_else(|| format!("there is no node {of:?}"));
        match (action, of) {
            ("burst", _) => self.burst(node?),
            ("kill", _) => self.kill(node?),
            ("revive", _) => self.revive(node?),
            ("stealing" | "latency", "on" | "off") => {
                let super::RunParts { stealing, latency, .. } = &mut self.parts;
                *if action == "stealing" { stealing } else { latency } = of == "on";
                self.arrange(|_| None);
                Ok(format!("{action} is {of}"))
            }
            _ => {
                Err("unknown action; the actions burst, kill and revive take a node name, and the \
                 actions stealing and latency take on or off"
                    .into())
            }
        }
    }

    /// Sends each running node its peers' addresses, and whether stealing and emulated latency are
    /// on. `seed` returns the node through which a given node joins, if any.
    pub(super) fn arrange(&mut self, seed: impl Fn(usize) -> Option<usize>) {
        let peer = |(node, name): (&DemoNode, &String)| {
            node.addresses.map(|(gossip, steal)| DemoPeer { region: name.clone(), gossip, steal })
        };
        let peers: Vec<_> = self.nodes.iter().zip(&self.parts.names).filter_map(peer).collect();
        let (latency, stealing) = (self.parts.latency, self.parts.stealing);
        for node in self.up() {
            let seed = seed(node).and_then(|seed| self.nodes.get(seed)?.addresses);
            let seeds = seed.iter().map(|(gossip, _)| gossip.to_string()).collect();
            let arrangement = Arrangement { peers: peers.clone(), seeds, latency, stealing };
            self.nodes[node].arranging = Some(self.ask(node, ControlRequest::Arrange(arrangement)));
        }
    }

    fn expect(&self, node: usize, status: ProcessStatus) -> Result<(), String> {
        let is = self.nodes[node].process_status;
        if is == status {
            Ok(())
        } else {
            Err(format!(
                "node {} is {}, but this action requires a node that is {}",
                self.parts.names[node],
                is.name(),
                status.name()
            ))
        }
    }

    fn burst(&mut self, node: usize) -> Result<String, String> {
        self.expect(node, ProcessStatus::Up)?;
        let jobs = plan::burst(self.parts.work);
        if self.parts.ledger.jobs.len() + jobs > JOBS_MAX as usize {
            return Err(format!(
                "the burst would exceed the demo's limit of {} jobs",
                grouped(JOBS_MAX.into())
            ));
        }
        let seqs = self.parts.ledger.add((0..jobs).map(|_| JobId::new()), now_us());
        // Put the burst ahead of the batches that are still waiting.
        plan::at_once(seqs)
            .into_iter()
            .rev()
            .for_each(|it| self.parts.batches[node].push_front(it));
        self.send_batches(node);
        Ok(format!("{} gets a burst of {}", self.parts.names[node], counted(jobs as u64, "job")))
    }

    pub(super) fn kill_when_due(&mut self) -> Result<(), RunError> {
        let done = self.parts.ledger.done;
        if let Some(KillAt { node, .. }) = self.parts.kill.take_if(|kill| done >= kill.done) {
            let (Ok(said) | Err(said)) = self.kill(node);
            self.parts.screen.live(&said)?;
        }
        Ok(())
    }

    /// Kills a node, and sends its unsent and unacknowledged batches to the next node. Job ids
    /// prevent duplicates.
    fn kill(&mut self, node: usize) -> Result<String, String> {
        self.expect(node, ProcessStatus::Up)?;
        let mut others = (node + 1..self.nodes.len()).chain(0..node);
        let next = others.find(|other| self.nodes[*other].process_status == ProcessStatus::Up);
        let next = next.ok_or("cannot kill the last node: no other node could run its jobs")?;
        self.parts.fleet.kill(node);
        self.parts.ledger.nodes[node].was_killed = true;
        self.nodes[node].process_status = ProcessStatus::Ending;
        (self.killed, self.unreported) = (Some(node), Some(node));
        if self.observer == node {
            self.observer = next;
        }
        let mut batches = std::mem::take(&mut self.parts.batches[node]);
        for (_, (_, batch)) in self.unanswered.extract_if(|_, (to, _)| *to == node) {
            self.parts.ledger.undo_sent(node, batch.seqs.len());
            batches.push_back(batch);
        }
        self.parts.batches[next].extend(batches);
        self.parts.batches[next].make_contiguous().sort_by_key(|batch| batch.after);
        self.send_batches(next);
        let [done, of] =
            [self.parts.ledger.done, self.parts.ledger.jobs.len()].map(|n| grouped(n as u64));
        Ok(format!("{} was killed (SIGKILL) with {done} of {of} jobs done", self.parts.names[node]))
    }

    fn revive(&mut self, node: usize) -> Result<String, String> {
        self.expect(node, ProcessStatus::Down)?;
        self.parts.fleet.restart(node).map_err(|e| format!("failed to restart the node: {e}"))?;
        self.nodes[node] = DemoNode::default();
        Ok(format!("{} is restarting", self.parts.names[node]))
    }

    async fn retry(&mut self, jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        let retried = Admin::new(&self.parts.store, None).apply(BulkAction::Retry, jobs).await?;
        retried.iter().for_each(|job| self.parts.ledger.reopen(*job, now_us()));
        Ok(retried)
    }

    async fn cancel(&mut self, jobs: Vec<JobId>) -> StoreResult<Vec<JobId>> {
        // No node reports the cancellation of a job that it has not started, so enable database
        // lookups.
        self.unreported.get_or_insert(self.observer);
        Admin::new(&self.parts.store, None).apply(BulkAction::Cancel, jobs).await
    }
}
