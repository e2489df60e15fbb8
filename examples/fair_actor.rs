//! Runs an actor in a `FairContext`, which yields regularly. However many messages the actor receives,
//! the timers and other tasks on its thread still run on time.
//!
//! Run it with `cargo run --example fair_actor`.

use std::time::{Duration, Instant};

use actix::prelude::*;
use meshwork::fair::{FairContext, StartFair};

#[derive(Message)]
#[rtype(result = "u64")]
struct Add(u64);

#[derive(Default)]
struct Sum(u64);

impl Actor for Sum {
    type Context = FairContext<Self>; // replaces the usual Context<Self>
}

impl Handler<Add> for Sum {
    type Result = u64;

    fn handle(&mut self, Add(n): Add, _: &mut Self::Context) -> u64 {
        self.0 += n;
        self.0
    }
}

#[actix::main]
async fn main() {
    let sum = Sum::default().start_fair();
    (0..1_000_000).for_each(|_| sum.do_send(Add(1)));
    let due = Instant::now() + Duration::from_millis(10);
    actix::clock::sleep_until(due.into()).await;
    println!("a 10 ms timer fired {:?} late while a million messages were queued", due.elapsed());
    assert_eq!(sum.send(Add(0)).await, Ok(1_000_000));
    println!("{:?}", sum.turns());
}
