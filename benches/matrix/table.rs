//! Compares the cells of each row, and prints them.

use serde::Serialize;

/// A cell that takes more than this many times as long as its best sibling is marked.
const GAP: f64 = 3.0;

#[derive(Serialize)]
pub(crate) struct Cell {
    store: &'static str,
    feature: &'static str,
    input: String,
    interface: &'static str,
    median_ms: f64,
    /// The ratio to the fastest interface for the same store, feature and input.
    ratio: f64,
}

impl Cell {
    pub(crate) fn new(
        store: &'static str,
        feature: &'static str,
        input: &str,
        interface: &'static str,
        median_ms: f64,
    ) -> Self {
        Self { store, feature, input: input.into(), interface, median_ms, ratio: 1.0 }
    }

    fn is_in_row(&self, feature: &str, input: &str) -> bool {
        self.feature == feature && self.input == input
    }
}

/// Sets the ratios of the cells of one store.
pub(crate) fn compare(cells: &mut [Cell]) {
    let best = |of: &Cell| {
        let row = cells.iter().filter(|it| it.is_in_row(of.feature, &of.input));
        row.map(|it| it.median_ms).fold(f64::INFINITY, f64::min)
    };
    let bests: Vec<_> = cells.iter().map(best).collect();
    for (cell, best) in cells.iter_mut().zip(bests) {
        cell.ratio = cell.median_ms / best;
    }
}

pub(crate) fn print(store: &str, interfaces: &[&str], rows: &[(&str, String)], cells: &[Cell]) {
    println!("\n{store}: ms, and the ratio to the best of the row (* if over {GAP})");
    let header = interfaces.iter().map(|it| format!("{it:>9}{:8}", ""));
    println!("{:28}{}", "", header.collect::<String>().trim_end());
    for (feature, input) in rows {
        let text = |interface: &&str| {
            let cell =
                cells.iter().find(|it| it.is_in_row(feature, input) && it.interface == *interface);
            cell.map_or(" ".repeat(17), |Cell { median_ms, ratio, .. }| {
                format!("{median_ms:>9.2}{ratio:>6.1}x{}", if *ratio > GAP { '*' } else { ' ' })
            })
        };
        let line = interfaces.iter().map(text).collect::<String>();
        println!("{feature:15}{input:13}{}", line.trim_end());
    }
}
