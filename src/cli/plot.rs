//! Draws SVG plots with axes, curves and a legend, for light and dark themes.
//!
//! Labels are not escaped, so they must never come from user input.

/// The maximum number of points per curve. More would not be visible.
const POINTS_MAX: usize = 300;
const WIDTH: f64 = 420.0;
const HEIGHT: f64 = 240.0;
const MARGIN: f64 = 48.0;
/// The width and height of a plot, including its title and legend.
pub(crate) const SIZE: (f64, f64) = (WIDTH + 2.0 * MARGIN, HEIGHT + 3.0 * MARGIN - 16.0);

const STYLE: &str = "
  text { font: 12px system-ui, sans-serif; fill: #444 }
  .title { font-size: 14px; font-weight: 600; fill: #111 }
  path { fill: none; stroke: currentColor; stroke-width: 2; stroke-linejoin: round; opacity: .8 }
  rect, .area { fill: currentColor; stroke: none }
  .grid { color: #ddd; stroke-width: 1 }
  .bound { color: #111; stroke-width: 1.5; stroke-dasharray: 5 4 }
  .c0 { color: #2f7de1 } .c1 { color: #e0662f } .c2 { color: #14a37f } .c3 { color: #c065c9 } .c4 { color: #c9a227 }
  @media (prefers-color-scheme: dark) {
    text { fill: #bbb } .title { fill: #eee } .grid { color: #444 } .bound { color: #eee }
  }";

/// Points, in the units of the axes.
pub(crate) type Curve = Vec<(f64, f64)>;

/// An axis from 0 to a round number.
#[derive(Clone, Copy)]
pub(crate) struct Axis {
    step: f64,
    steps: u32,
    unit: &'static str,
}

impl Axis {
    /// Creates an axis that reaches `last` in at most six round, integer intervals.
    pub(crate) fn up_to(last: f64, unit: &'static str) -> Self {
        let mut steps = (0..18).flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)));
        let step = steps.find(|step| last / step <= 6.0).unwrap_or(last);
        Self { step, steps: ((last / step).ceil() as u32).max(1), unit }
    }

    fn share(self, value: f64) -> f64 {
        (value / (self.step * f64::from(self.steps))).min(1.0)
    }

    fn ticks(self) -> impl Iterator<Item = (f64, String)> {
        (0..=self.steps).map(move |nth| {
            let value = self.step * f64::from(nth);
            (value, format!("{value}{}", if nth == self.steps { self.unit } else { "" }))
        })
    }
}

/// A plot that is being drawn.
pub(crate) struct Plot {
    axes: (Axis, Axis),
    named: u32,
    pub(crate) svg: String,
}

impl Plot {
    pub(crate) fn new(title: &str, x: Axis, y: Axis) -> Self {
        let mut plot = Self { axes: (x, y), named: 0, svg: heading(title) };
        for (value, label) in y.ticks() {
            plot.curve("grid", &[(0.0, value), (f64::MAX, value)]);
            plot.svg += &text((MARGIN - 6.0, plot.position((0.0, value)).1 + 4.0), "end", &label);
        }
        for (value, label) in x.ticks() {
            let (x, y) = plot.position((value, 0.0));
            plot.svg += &text((x, y + 18.0), "middle", &label);
        }
        plot
    }

    fn position(&self, (x, y): (f64, f64)) -> (f64, f64) {
        (MARGIN + WIDTH * self.axes.0.share(x), MARGIN + HEIGHT * (1.0 - self.axes.1.share(y)))
    }

    /// Draws a curve. `class` is `bound` or a colour from `c0` to `c4`, plus `area` for a filled
    /// shape.
    pub(crate) fn curve(&mut self, class: &str, curve: &[(f64, f64)]) {
        let Some((last, others)) = curve.split_last() else { return };
        let points = others.iter().step_by(curve.len().div_ceil(POINTS_MAX)).chain([last]);
        let points =
            points.map(|point| self.position(*point)).map(|(x, y)| format!("{x:.1} {y:.1}"));
        let path = points.collect::<Vec<_>>().join("L");
        self.svg += &format!("<path class=\"{class}\" d=\"M{path}\"/>\n");
    }

    /// Adds an entry to the legend, which has room for six.
    pub(crate) fn name(&mut self, class: &str, name: &str) {
        let x = MARGIN + WIDTH / 3.0 * f64::from(self.named % 3);
        let y = HEIGHT + 2.0 * MARGIN + 18.0 * f64::from(self.named / 3);
        self.svg += &format!("<path class=\"{class}\" d=\"M{x} {}h16\"/>", y - 4.0);
        self.svg += &text((x + 22.0, y), "start", name);
        self.named += 1;
    }
}

pub(crate) fn heading(title: &str) -> String {
    format!("<text class=\"title\" x=\"{MARGIN}\" y=\"{}\">{title}</text>\n", MARGIN - 16.0)
}

pub(crate) fn text((x, y): (f64, f64), anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n")
}

/// Returns an SVG image of the plots side by side.
pub(crate) fn image(title: &str, plots: &[String]) -> String {
    let (width, height) = (SIZE.0 * plots.len() as f64, SIZE.1);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" role=\"img\">\n\
         <title>{title}</title>\n<style>{STYLE}\n</style>\n"
    );
    for (nth, plot) in plots.iter().enumerate() {
        svg += &format!("<g transform=\"translate({})\">\n{plot}</g>\n", SIZE.0 * nth as f64);
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_has_a_few_ticks_at_round_numbers() {
        let axes = [0.0, 0.5, 8.0, 45.0, 420.0].map(|last| Axis::up_to(last, ""));
        let expected = [(1.0, 1), (1.0, 1), (2.0, 4), (10.0, 5), (100.0, 5)];
        assert_eq!(axes.map(|axis| (axis.step, axis.steps)), expected);
    }
}
