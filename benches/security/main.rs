//! Measures the overhead of encryption and authentication.
//!
//! Run with `cargo bench --bench security [-- --json]`. Encrypted and plaintext measurements
//! alternate within one run. Each ratio is the median over those pairs.

mod datagram;
mod mesh;
mod steal;

use actix::System;
use meshwork_bench_support::report;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    seal_open_us: f64,
    sealed_over_clear_cpu: f64,
    sealed_steal_over_clear: f64,
    datagram_overhead_bytes: usize,
    junk_per_s: f64,
    junk_missed_probes: u64,
    junk_lost: u64,
    clear_cores: f64,
    clear_steal_us: f64,
}

fn main() {
    let (seal_open_us, datagram_overhead_bytes) = datagram::seal_and_open();
    let (clear_steal_us, sealed_steal_over_clear) = System::new().block_on(steal::compare());
    let (clear_cores, sealed_over_clear_cpu) = System::new().block_on(mesh::cpu_time());
    let mesh::Junk { per_s: junk_per_s, missed_probes: junk_missed_probes, lost: junk_lost } =
        System::new().block_on(mesh::junk());
    println!("a datagram of 1,400 bytes");
    println!("  nonce, seal and open       {seal_open_us:.2} µs (at most 6)");
    println!("  size overhead              {datagram_overhead_bytes} bytes (at most 45)");
    println!("64 nodes that only gossip, 100 ms period: CPU time");
    println!("  plaintext                  {clear_cores:.3} cores");
    println!("  encrypted / plaintext      {sealed_over_clear_cpu:.2} (at most 1.3)");
    println!("a steal of 16 jobs over an open connection on loopback, store in memory");
    println!("  plaintext                  {clear_steal_us:.0} µs");
    println!("  encrypted / plaintext      {sealed_steal_over_clear:.2} (at most 1.3)");
    println!("forged datagrams of 1,400 bytes with a valid header, sent to one of four nodes");
    println!("  read and refused           {junk_per_s:.0} per second (at least 50000)");
    println!("  lost before they were read {junk_lost}");
    println!("  probes failed, or by stream {junk_missed_probes} (none)");
    report::print_json(&Report {
        seal_open_us,
        sealed_over_clear_cpu,
        sealed_steal_over_clear,
        datagram_overhead_bytes,
        junk_per_s,
        junk_missed_probes,
        junk_lost,
        clear_cores,
        clear_steal_us,
    });
}
