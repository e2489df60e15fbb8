//! Compares topics with Redis, and measures the effects of flooding a topic.
//!
//! The first node publishes, and the other three subscribe. With both systems, the publisher and the
//! subscribers run on the main thread, and a message is decoded once per node.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_rt::time::{sleep, timeout};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use meshwork::live::{Subscription, Topic};
use meshwork::{Delivery, Mesh};
use meshwork_bench_support::figures::Figures;
use meshwork_bench_support::median::median;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::redis::{Connection, Redis};

const SUBSCRIBERS: usize = 1_000;
/// The number of messages per round. They all fit into a subscriber's backlog, so none is missed.
const BURST: usize = 2_000;
/// The duration of a flood. It is longer than the default lease term.
const FLOOD: Duration = Duration::from_secs(20);

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    number: usize,
    text: Arc<str>,
}

fn lines(count: usize) -> Vec<Line> {
    (0..count).map(|number| Line { number, text: "x".repeat(100).into() }).collect()
}

trait Subscriber: 'static {
    async fn receive(&mut self) -> Result<Line>;
}

impl Subscriber for Subscription<Line> {
    async fn receive(&mut self) -> Result<Line> {
        loop {
            match self.recv().await.context("the node stopped")? {
                Delivery::Event(line) => return Ok(line),
                Delivery::Snapshot(()) | Delivery::Missed(0) => {}
                Delivery::Missed(count) => bail!("a subscriber missed {count} messages"),
            }
        }
    }
}

impl Subscriber for Connection {
    async fn receive(&mut self) -> Result<Line> {
        Ok(serde_json::from_str(self.read().await?)?)
    }
}

impl Subscriber for broadcast::Receiver<Line> {
    async fn receive(&mut self) -> Result<Line> {
        Ok(self.recv().await?)
    }
}

async fn publish(node: &Mesh, topic: &Topic<Line>, lines: &[Line]) -> Result<()> {
    for line in lines {
        node.publish(topic, line).await?;
    }
    Ok(())
}

/// Returns the microseconds from publishing to receiving. If `pause` is set, waits that long first,
/// so that all threads are asleep.
async fn delay(
    pause: Option<Duration>,
    subscriber: &mut impl Subscriber,
    publish: impl Future<Output = Result<()>>,
) -> Result<f64> {
    if let Some(pause) = pause {
        sleep(pause).await;
    }
    let began = Instant::now();
    publish.await?;
    subscriber.receive().await?;
    Ok(began.elapsed().as_secs_f64() * 1e6)
}

/// Measures the median delay of single messages, alternating between meshwork and Redis.
pub(crate) async fn latency(nodes: &[Mesh], it: &mut Figures) -> Result<()> {
    let (redis, topic, line) = (Redis::start().await?, Topic::<Line>::new("latency"), lines(1));
    let mut ours = nodes[1].subscribe_to(&topic).await?;
    let (mut publisher, mut theirs) = (redis.connect().await?, redis.subscribe().await?);
    let modes = [
        (Some(Duration::from_millis(1)), ["latency_us", "latency_redis_us", "latency_over_redis"]),
        (None, ["busy_latency_us", "busy_latency_redis_us", "busy_latency_over_redis"]),
    ];
    for (pause, [our_key, their_key, ratio_key]) in modes.repeat(3) {
        let (mut our_delays, mut their_delays) = (Vec::new(), Vec::new());
        for _ in 0..500 {
            our_delays.push(delay(pause, &mut ours, publish(&nodes[0], &topic, &line)).await?);
            their_delays.push(delay(pause, &mut theirs, publisher.publish(&line)).await?);
            publisher.read().await?;
        }
        let ratio = it.add(our_key, median(our_delays)) / it.add(their_key, median(their_delays));
        it.add(ratio_key, ratio);
    }
    Ok(())
}

/// Returns the deliveries per second until each subscriber's task has received a whole burst in order.
async fn rate<S: Subscriber>(
    subscribers: &mut Vec<S>,
    publish: impl Future<Output = Result<()>>,
) -> Result<f64> {
    let mut tasks = Vec::new();
    for mut subscriber in subscribers.drain(..) {
        tasks.push(actix_rt::spawn(async move {
            for number in 0..BURST {
                let line = subscriber.receive().await?;
                ensure!(line.number == number, "message {number} is missing");
            }
            anyhow::Ok(subscriber)
        }));
    }
    sleep(Duration::from_millis(20)).await;
    let began = Instant::now();
    publish.await?;
    for task in tasks {
        subscribers.push(task.await??);
    }
    Ok((BURST * subscribers.len()) as f64 / began.elapsed().as_secs_f64())
}

/// Measures the rate of deliveries. With Redis, each node has one connection that feeds a broadcast channel.
pub(crate) async fn fanout(nodes: &[Mesh], it: &mut Figures) -> Result<()> {
    let (redis, topic, burst) = (Redis::start().await?, Topic::<Line>::new("fanout"), lines(BURST));
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for (nth, node) in nodes[1..].iter().enumerate() {
        let (mut connection, channel) =
            (redis.subscribe().await?, broadcast::Sender::<Line>::new(BURST));
        for _ in (nth..SUBSCRIBERS).step_by(nodes.len() - 1) {
            ours.push(node.subscribe_to(&topic).await?);
            theirs.push(channel.subscribe());
        }
        actix_rt::spawn(async move {
            while let Ok(line) = connection.receive().await {
                _ = channel.send(line);
            }
        });
    }
    let mut publisher = redis.connect().await?;
    for _ in 0..15 {
        let our_rate = rate(&mut ours, publish(&nodes[0], &topic, &burst)).await?;
        let their_rate = rate(&mut theirs, publisher.publish(&burst)).await?;
        for _ in 0..BURST {
            publisher.read().await?;
        }
        let ratio = it.add("fanout_per_s", our_rate) / it.add("fanout_redis_per_s", their_rate);
        it.add("fanout_over_redis", ratio);
    }
    Ok(())
}

/// Counts the failed probes and lost leases while one node publishes as fast as it can.
pub(crate) async fn flood(nodes: &[Mesh], it: &mut Figures) -> Result<()> {
    let faults =
        || nodes.iter().map(Mesh::metrics).map(|it| it.probes_failed + it.leases_lost).sum::<u64>();
    let (before, topic, burst) = (faults(), Topic::<Line>::new("flood"), lines(BURST));
    let mut subscribers =
        try_join_all(nodes[1..].iter().map(|node| node.subscribe_to(&topic))).await?;
    let (mut sent, received, began) = (0_usize, Cell::new(0_usize), Instant::now());
    let send = async {
        while began.elapsed() < FLOOD {
            publish(&nodes[0], &topic, &burst).await?;
            sent += BURST;
            tokio::task::yield_now().await;
        }
        anyhow::Ok(())
    };
    let count = async |subscriber: &mut Subscription<Line>| {
        while let Some(delivery) = subscriber.recv().await {
            received.update(|n| n + usize::from(matches!(delivery, Delivery::Event(_))));
        }
        Err::<(), _>(anyhow::anyhow!("a node stopped"))
    };
    // The last probes of the flood need time to fail.
    let receive =
        timeout(FLOOD + Duration::from_secs(2), try_join_all(subscribers.iter_mut().map(count)));
    let (published, stopped) = tokio::join!(send, receive);
    published?;
    stopped.ok().transpose()?;
    it.add("flood_published_per_s", sent as f64 / FLOOD.as_secs_f64());
    it.add("flood_delivered_share", received.get() as f64 / (sent * (nodes.len() - 1)) as f64);
    it.add("flood_faults", (faults() - before) as f64);
    Ok(())
}
