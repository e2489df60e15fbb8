//! Collects named figures over several rounds, and reports their medians.

use std::collections::BTreeMap;

use crate::median::median;

#[derive(Default)]
pub struct Figures(BTreeMap<&'static str, Vec<f64>>);

impl Figures {
    /// Records `value`, and returns it.
    pub fn add(&mut self, name: &'static str, value: f64) -> f64 {
        eprintln!("{name}: {value:.3}");
        self.0.entry(name).or_default().push(value);
        value
    }

    /// Prints the table, and returns it as a JSON object.
    pub fn print(self, title: &str) -> serde_json::Value {
        println!("\n{title}");
        let medians = self.0.into_iter().map(|(name, values)| (name, median(values)));
        medians.inspect(|(name, value)| println!("{name:<28}{value:>12.3}")).collect()
    }
}
