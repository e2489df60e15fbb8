//! Workloads in which each caller awaits its result. Each figure is relative to updates of a plain
//! row in the same run.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use actix_rt::time::sleep;
use futures_util::future::join_all;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const RUN_TIME: Duration = Duration::from_secs(3);

/// Stores this number of steps.
#[derive(Serialize, Deserialize)]
struct Steps(u32);

impl Job for Steps {
    const NAME: &'static str = "steps";
    type Output = ();
}

async fn steps(Steps(count): Steps, cx: FlowContext) -> Result<(), JobError> {
    for n in 0..count {
        cx.step(n.to_string(), async move |_| Ok(n)).await?;
    }
    Ok(())
}

/// Starts and awaits this number of children, one after another.
#[derive(Serialize, Deserialize)]
struct Children(u32);

impl Job for Children {
    const NAME: &'static str = "children";
    type Output = ();
}

async fn children(Children(count): Children, cx: FlowContext) -> Result<(), JobError> {
    for n in 0..count {
        let child = cx.start_child(format!("start {n}"), Enqueue::new(&Steps(0))).await?;
        let outcome = cx.outcome(format!("await {n}"), &child).await?;
        outcome.into_result().map_err(JobError::permanent)?;
    }
    Ok(())
}

/// Reports its start to [`STARTS`].
#[derive(Serialize, Deserialize)]
struct Ping;

impl Job for Ping {
    const NAME: &'static str = "ping";
    type Output = ();
}

static STARTS: LazyLock<watch::Sender<Instant>> =
    LazyLock::new(|| watch::Sender::new(Instant::now()));

async fn ping(Ping: Ping) -> Result<(), JobError> {
    STARTS.send_replace(Instant::now());
    Ok(())
}

/// Receives this number of signals, and returns the delay of each.
#[derive(Serialize, Deserialize)]
struct Listen(u32);

impl Job for Listen {
    const NAME: &'static str = "listen";
    type Output = Vec<Duration>;
}

#[derive(Serialize, Deserialize)]
struct Letter {
    sent: SystemTime,
    text: String,
}

impl Signal for Letter {
    const NAME: &'static str = "letter";
}

async fn listen(Listen(count): Listen, cx: FlowContext) -> Result<Vec<Duration>, JobError> {
    let mut delays = Vec::new();
    for n in 0..count {
        let letter = cx.receive::<Letter>(format!("letter {n}"), Duration::from_mins(1)).await?;
        let sent = letter.expect("the signal arrives").sent;
        delays.push(cx.step(format!("delay {n}"), async move |_| Ok(sent.elapsed()?)).await?);
    }
    Ok(delays)
}

#[derive(Default, Serialize, Deserialize)]
struct Cart(String);

impl DurableActor for Cart {
    const NAME: &'static str = "cart";
}

#[derive(Serialize, Deserialize)]
struct Fill;

impl Job for Fill {
    const NAME: &'static str = "fill";
    type Output = ();
}

impl Handles<Fill> for Cart {
    async fn handle(&mut self, _: Fill, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.0 = random_text(600);
        Ok(())
    }
}

fn random_text(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

pub(crate) async fn connect(url: &str) -> tokio_postgres::Client {
    let connected = tokio_postgres::connect(url, tokio_postgres::NoTls).await;
    let (client, connection) = connected.expect("the server runs");
    actix_rt::spawn(connection);
    client
}

async fn start(url: &str, count: usize) -> Vec<Mesh> {
    let mut nodes = Vec::<Mesh>::new();
    for _ in 0..count {
        let seed = nodes.first().map(|seed| seed.gossip_addr().to_string());
        let node = Mesh::on(Store::postgres(url).expect("a URL")).seeds(seed).slots(8);
        let node = node.job(steps).job(children).job(ping).job(listen).actor::<Cart, Fill>();
        nodes.push(node.start().await.expect("a node starts"));
    }
    sleep(Duration::from_secs(2)).await;
    nodes
}

/// Lets `callers` repeat a request for `run_time`, and returns the time of each request. Request
/// `n` is made by caller `n % callers`.
async fn repeat(callers: usize, run_time: Duration, request: impl AsyncFn(usize)) -> Vec<Duration> {
    let end = Instant::now() + run_time;
    let caller = async |first| {
        let mut times = Vec::new();
        for n in (first..).step_by(callers).take_while(|_| Instant::now() < end) {
            let began = Instant::now();
            request(n).await;
            times.push(began.elapsed());
        }
        times
    };
    join_all((0..callers).map(caller)).await.concat()
}

async fn update_rows(url: &str, callers: usize) -> Vec<Duration> {
    let clients = join_all((0..callers).map(|_| connect(url))).await;
    let create = "CREATE TABLE carts (key bigint PRIMARY KEY, count bigint)";
    clients[0].batch_execute(create).await.expect("the database is new");
    let add =
        "INSERT INTO carts VALUES ($1, 1) ON CONFLICT (key) DO UPDATE SET count = carts.count + 1";
    let statements = join_all(clients.iter().map(|client| client.prepare(add))).await;
    let update = async |n: usize| {
        let add = statements[n % callers].as_ref().expect("the table exists");
        clients[n % callers].execute(add, &[&(n as i64)]).await.expect("the row is written");
    };
    repeat(callers, RUN_TIME, update).await
}

/// Calls an actor from a random node, which is usually not the actor's own.
async fn call(nodes: &[Mesh], key: usize) {
    let node = &nodes[fastrand::usize(..nodes.len())];
    node.call(Cart::message(&key.to_string(), &Fill)).await.expect("the actor answers");
}

/// Returns the calls per 100 row updates. Each call goes to an actor that is not loaded.
async fn cold_calls(url: &str, are_stored: bool) -> f64 {
    const CALLERS: usize = 24;
    if are_stored {
        // This runs for longer than the measurement, so that it creates all actors of that.
        let nodes = start(url, 1).await;
        repeat(CALLERS, 2 * RUN_TIME, async |n| call(&nodes, n).await).await;
        nodes[0].shutdown(RUN_TIME).await;
    }
    let nodes = start(url, 6).await;
    let calls = repeat(CALLERS, RUN_TIME, async |n| call(&nodes, n).await).await.len();
    100.0 * calls as f64 / update_rows(url, CALLERS).await.len() as f64
}

/// Signals a flow after pauses in which it is suspended, and returns the delay of each signal.
async fn cold_signals(nodes: &[Mesh], count: u32) -> Vec<Duration> {
    let flow = nodes[0].enqueue(Enqueue::new(&Listen(count))).await.expect("there is room");
    for node in nodes.iter().cycle().take(count as usize) {
        sleep(Duration::from_millis(700)).await;
        let letter = Letter { text: random_text(20_000), sent: SystemTime::now() };
        node.signal(SendSignal::new(&flow, &letter)).await.expect("the flow waits");
    }
    nodes[0].outcome(&flow).await.expect("the flow ends").into_result().expect("it succeeds")
}

/// Enqueues jobs by SQL on an otherwise idle mesh, and returns the time until each starts.
async fn sql_starts(url: &str, run_time: Duration) -> Vec<Duration> {
    let (client, mut starts, mut times) = (connect(url).await, STARTS.subscribe(), Vec::new());
    let enqueue = client.prepare("SELECT meshwork.enqueue('ping', 'null')").await;
    let (enqueue, end) = (enqueue.expect("the function exists"), Instant::now() + run_time);
    while Instant::now() < end {
        // Random pauses keep the jobs out of step with the nodes' polls.
        sleep(Duration::from_millis(fastrand::u64(..10))).await;
        let began = Instant::now();
        client.execute(&enqueue, &[]).await.expect("the job is stored");
        starts.changed().await.expect("the sender is static");
        times.push(*starts.borrow() - began);
    }
    times
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

/// Returns the median time of the workload `name`.
async fn time(name: &str, url: &str, nodes: &[Mesh], run_time: Duration) -> Duration {
    let node = |n: usize| &nodes[n % nodes.len()];
    let job = async |n: usize, count| {
        node(n).call(Enqueue::new(&Steps(count))).await.expect("the job succeeds");
    };
    let family = async |n: usize| {
        node(n).call(Enqueue::new(&Children(5))).await.expect("the flow succeeds");
    };
    let signals = (4.0 * run_time.as_secs_f64()).ceil() as u32;
    median(match name {
        "sql-start" => sql_starts(url, run_time).await,
        "awaited-job" => repeat(1, run_time, async |n| job(n, 0).await).await,
        "five-steps" => repeat(1, run_time, async |n| job(n, 5).await).await,
        "five-children" => repeat(1, run_time, family).await,
        "cold-signal" => join_all((0..8).map(|_| cold_signals(nodes, signals))).await.concat(),
        "loaded-call" => repeat(1, run_time, async |n| call(nodes, n % 100).await).await,
        _ => panic!("there is no workload `{name}`"),
    })
}

pub(crate) async fn run(name: &str, url: &str) -> f64 {
    if let "new-actors" | "stored-actors" = name {
        return cold_calls(url, name == "stored-actors").await;
    }
    let nodes = start(url, 3).await;
    let time = time(name, url, &nodes, RUN_TIME).await;
    time.div_duration_f64(median(update_rows(url, 1).await))
}

/// Runs the workloads in turn on the same nodes, and prints each figure in absolute units.
pub(crate) async fn print_all(url: &str, run_time: Duration) {
    let nodes = start(url, 3).await;
    let calls = async || repeat(64, run_time, async |n| call(&nodes, n % 1_000).await).await.len();
    // This loads the actors.
    calls().await;
    for name in
        ["sql-start", "awaited-job", "five-steps", "five-children", "cold-signal", "loaded-call"]
    {
        let time = time(name, url, &nodes, run_time).await;
        println!("{name}, ms: {}", time.as_secs_f64() * 1e3);
    }
    println!("actor calls per second: {}", calls().await as f64 / run_time.as_secs_f64());
    join_all(nodes.iter().map(|node| node.shutdown(RUN_TIME))).await;
}
