//! Measures how much monitoring slows down the demo.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use meshwork_bench_support::median::median;

const ROUNDS: usize = 7;

/// Returns the demo's throughput with 10 and with 100 dashboard readers, relative to no dashboard.
/// Metrics are also scraped once per second. The results are medians over rounds that rotate the
/// three cases.
pub(crate) fn ratios(flags: &[&str]) -> [f64; 2] {
    let round = |round: usize| {
        let mut took = [0.0; 3];
        for way in (round..round + 3).map(|way| way % 3) {
            took[way] = elapsed_ms(flags, [0, 10, 100][way]);
        }
        eprintln!("demo {flags:?}: no page, 10 and 100 readers: {took:?} ms");
        took
    };
    let rounds: Vec<_> = (0..ROUNDS).map(round).collect();
    [1, 2].map(|way| median(rounds.iter().map(|took| took[0] / took[way])))
}

fn elapsed_ms(flags: &[&str], readers: usize) -> f64 {
    let mut demo = meshwork_test_support::program::meshwork();
    demo.args(["demo", "--headless", "--json"])
        .args(flags)
        .args((readers == 0).then_some("--no-page"));
    let mut demo =
        demo.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the demo runs");
    let mut lines =
        BufReader::new(demo.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let url = lines.find_map(|line| Some(line.split_once("http://")?.1.to_owned()));
    let (address, token) =
        url.as_deref().and_then(|it| it.split_once("/#token=")).unwrap_or_default();
    let get = |path: &str| {
        let mut stream = TcpStream::connect(address)?;
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n"
        )?;
        io::copy(&mut stream, &mut io::sink())
    };
    // The readers and the scraper stop when the demo exits.
    std::thread::scope(|scope| {
        for _ in 0..readers {
            scope.spawn(|| {
                assert!(
                    get("/api/v1/dashboard/events").expect("a stream") > 5_000,
                    "it was refused"
                );
            });
        }
        while get("/metrics").is_ok() {
            std::thread::sleep(Duration::from_secs(1));
        }
    });
    let output = demo.wait_with_output().expect("the demo ends");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a report");
    report["elapsed_ms"].as_f64().expect("jobs have ended")
}
