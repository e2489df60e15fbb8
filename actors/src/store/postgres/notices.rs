//! Listens for PostgreSQL notifications about jobs enqueued in a user's transaction or by another
//! program.
//!
//! A notification is only a hint. If it is lost, the job is found by the next poll.

use std::future::poll_fn;

use actix_rt::time::sleep;
use futures_util::future::{Either, select};
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::jobs::nudge::{Notice, Nudge};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use super::options::PostgresOptions;
use super::place::explain;
use super::tls;
use crate::store::limits::{RECONNECT_PAUSE, RECONNECT_PAUSE_MAX};
use crate::store::notices::Notices;

/// The name that `meshwork.enqueue` gives jobs that are no node's.
const NOBODY: &str = "sql";

/// Listens for as long as somebody reads what it hears.
pub(super) fn listen(options: PostgresOptions, node: NodeId) -> Notices {
    let (sender, notices) = Notices::new();
    actix_rt::spawn(async move {
        let mut failures = 0;
        while !sender.is_closed() {
            match connected(&options, &node, &sender).await {
                Ok(()) => failures = 0,
                Err(error) => {
                    tracing::debug!(
                        database = %options,
                        error,
                        "cannot listen for job notifications; will reconnect",
                    );
                }
            }
            let pause = backoff(RECONNECT_PAUSE, failures, RECONNECT_PAUSE_MAX);
            failures = failures.saturating_add(1);
            sleep(pause.mul_f64(0.5 + fastrand::f64())).await;
        }
    });
    notices
}

/// One connection, to its end.
async fn connected(
    options: &PostgresOptions,
    node: &NodeId,
    sender: &mpsc::Sender<Notice>,
) -> Result<(), String> {
    macro_rules! heard {
        ($tls:expr) => {{
            let (client, mut connection) =
                options.config.connect($tls).await.map_err(|e| explain(&e))?;
            let listening = pin!(listening(client, sender));
            let heard = pin!(async {
                while let Some(message) = poll_fn(|cx| connection.poll_message(cx)).await {
                    if let AsyncMessage::Notification(notice) = message.map_err(|e| explain(&e))?
                        && let Some(nudge) = nudge(notice.payload(), node)
                    {
                        // Where some wait to be read, one more says nothing new.
                        let _ = sender.try_send(Notice::Nudge(nudge));
                    }
                }
                Ok(())
            });
            match select(heard, listening).await {
                Either::Left((ended, _)) | Either::Right((ended, _)) => ended,
            }
        }};
    }
    if options.is_encrypted() {
        heard!(tls::connector(options.verify.as_ref())?)
    } else {
        heard!(NoTls)
    }
}

async fn listening(client: Client, sender: &mpsc::Sender<Notice>) -> Result<(), String> {
    client.batch_execute("LISTEN meshwork").await.map_err(|e| explain(&e))?;
    // For what came while nobody listened.
    let _ = sender.try_send(Notice::Nudge(Nudge::now(i16::MIN)));
    sender.closed().await;
    Ok(())
}

/// What a notice says to a node: `AFFINITY PRIORITY MILLISECONDS`, as `meshwork.enqueue` writes it.
fn nudge(payload: &str, node: &NodeId) -> Option<Nudge> {
    let mut words = payload.split(' ');
    let affinity = words.next()?;
    let (priority, due_in_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let is_mine = affinity == node.as_str() || affinity == NOBODY;
    is_mine.then_some(Nudge { priority, due_in: Duration::from_millis(due_in_ms) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_nudges_the_node_that_it_names_and_all_where_it_names_none() {
        let me = NodeId::new("a").unwrap();
        let due_in = Duration::from_millis(250);
        assert_eq!(nudge("a 7 250", &me), Some(Nudge { priority: 7, due_in }));
        assert_eq!(nudge("sql -3 0", &me), Some(Nudge::now(-3)));
        for other in ["b 7 0", "", "a", "a x 0", "a 1 -1", "a 99999 0"] {
            assert_eq!(nudge(other, &me), None, "{other}");
        }
    }
}
