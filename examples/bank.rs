//! Moves money between durable actors on three nodes, which are killed and restarted meanwhile.
//!
//! Run with `cargo run --release --example bank`. It exits with 0 only if the total is unchanged and every
//! acknowledged transfer was applied once.

mod process;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use anyhow::ensure;
use futures_util::future::{try_join, try_join_all};
use meshwork::prelude::*;
use meshwork::{Client, Tenant};
use serde::{Deserialize, Serialize};

use self::process::{Worker, until_idle, work_if_worker};

const ACCOUNTS: usize = 10;
const OPENING: i64 = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    balance: i64,
    entries: u32,
}

impl Account {
    fn book(&mut self, amount: i64) {
        self.balance += amount;
        self.entries += 1;
    }
}

impl DurableActor for Account {
    const NAME: &'static str = "account";
}

#[derive(Serialize, Deserialize)]
struct Deposit(i64);

impl Job for Deposit {
    const NAME: &'static str = "deposit";
    type Output = ();
}

impl Handles<Deposit> for Account {
    async fn handle(
        &mut self,
        Deposit(amount): Deposit,
        _: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        self.book(amount);
        Ok(())
    }
}

/// Moves money to another account. The reply is whether the balance was sufficient.
#[derive(Serialize, Deserialize)]
struct Transfer {
    to: usize,
    amount: i64,
}

impl Job for Transfer {
    const NAME: &'static str = "transfer";
    type Output = bool;
}

impl Handles<Transfer> for Account {
    async fn handle(
        &mut self,
        it: Transfer,
        cx: &mut DurableContext<Self>,
    ) -> Result<bool, JobError> {
        let is_covered = self.balance >= it.amount;
        if is_covered {
            // The new balance, the deposit message and the reply are committed together.
            self.book(-it.amount);
            cx.send(Self::message(it.to.to_string(), &Deposit(it.amount)))?;
        }
        Ok(is_covered)
    }
}

#[actix::main]
async fn main() -> anyhow::Result<()> {
    work_if_worker(|node| node.actor::<Account, Deposit>().actor::<Account, Transfer>()).await?;
    let folder = tempfile::tempdir()?;
    let bank = Client::connect(Store::sqlite(folder.path().join("jobs.db"))).await?;
    let start = |name| Worker::start(name, folder.path());
    let mut workers = vec![start("a")?, start("b")?, start("c")?];
    let open = |n: usize| bank.call(Account::message(n.to_string(), &Deposit(OPENING)));
    try_join_all((0..ACCOUNTS).map(open)).await?;

    // The customers' own record of the transfers that were acknowledged.
    let expected = RefCell::new([Account { balance: OPENING, entries: 1 }; ACCOUNTS]);
    let (transfers, is_open) = (Cell::new(0), Cell::new(true));
    let customer = async |from: usize| {
        while is_open.get() {
            let (to, amount) = (fastrand::usize(..ACCOUNTS), fastrand::i64(1..300));
            if bank.call(Account::message(from.to_string(), &Transfer { to, amount })).await? {
                expected.borrow_mut()[from].book(-amount);
                expected.borrow_mut()[to].book(amount);
                transfers.update(|n| n + 1);
            }
        }
        anyhow::Ok(())
    };
    let kills = async {
        for name in ["a", "b", "c"] {
            sleep(Duration::from_secs(1)).await;
            workers.remove(0);
            println!("killed node {name} after {} transfers; restarting it", transfers.get());
            workers.push(start(name)?);
        }
        is_open.set(false);
        Ok(())
    };
    try_join(try_join_all((0..100).map(|n| customer(n % ACCOUNTS))), kills).await?;
    timeout(Duration::from_secs(120), until_idle(&bank)).await??;

    let mut total = 0;
    for (n, expected) in expected.into_inner().into_iter().enumerate() {
        let stored: Account =
            bank.actor_state(&Tenant::default_tenant(), &n.to_string()).await?.unwrap_or_default();
        ensure!(stored == expected, "account {n} is {stored:?}, and should be {expected:?}");
        total += stored.balance;
    }
    ensure!(total == OPENING * i64::try_from(ACCOUNTS)?, "the total is {total}");
    println!(
        "{} transfers were applied once each, and the total is still {total}",
        transfers.get()
    );
    Ok(())
}
