//! Draws charts as SVG. This is the only file that uses plotters. Series names go into an HTML
//! legend, so the SVG contains only numbers.

use std::collections::BTreeSet;
use std::io;

use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use serde_json::json;

use super::charts::{Chart, Figure};
use super::markup::{Html, Unit, element, text, trusted};

/// The size of a chart in pixels. It is twice the displayed size, because plotters rounds
/// coordinates to whole pixels.
const SIZE: (u32, u32) = (1200, 440);
const LINE_WIDTH: u32 = 4;
const GREY: RGBColor = RGBColor(128, 138, 152);
const THRESHOLD: RGBColor = RGBColor(220, 60, 50);
/// The colours of the series. They are based on Okabe and Ito's palette for colour-blind readers,
/// as in Berth's web console.
const COLOURS: [RGBColor; 8] = [
    RGBColor(30, 130, 200),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(132, 96, 214),
    RGBColor(213, 94, 0),
    RGBColor(86, 180, 233),
    RGBColor(140, 109, 70),
];

type Canvas<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;
type Drawn<T> = Result<T, DrawingAreaErrorKind<io::Error>>;

/// The vertical extent of one series at one time. `bottom` is 0 unless the chart is stacked.
#[derive(Clone, Copy)]
struct Sample {
    at_seconds: f64,
    bottom: f64,
    top: f64,
}

/// The axis ranges and series names that all charts of one figure share.
struct Scales<'a> {
    figure: &'a Figure,
    seconds: f64,
    top: f64,
    names: BTreeSet<&'a str>,
}

/// Draws one chart for each run. The entry is `None` for a run that has no data.
pub(super) fn draw(figure: &Figure) -> io::Result<Vec<Option<Html>>> {
    let scales = Scales::new(figure);
    let drawn = figure.charts.iter().map(|chart| {
        (!chart.series.is_empty())
            .then(|| scales.html(chart))
            .transpose()
    });
    drawn.collect::<Drawn<_>>().map_err(io::Error::other)
}

/// Returns the chart's samples, indexed by series and then by time.
fn samples(chart: &Chart, is_stacked: bool) -> Vec<Vec<Option<Sample>>> {
    let mut heights = vec![0.0; chart.times_seconds.len()];
    let all = chart.series.iter().map(|series| {
        let values = series
            .values
            .iter()
            .zip(&chart.times_seconds)
            .zip(&mut heights);
        let samples = values.map(|((&value, &at_seconds), height)| {
            let bottom = if is_stacked { *height } else { 0.0 };
            *height = bottom + value?;
            Some(Sample {
                at_seconds,
                bottom,
                top: *height,
            })
        });
        samples.collect()
    });
    all.collect()
}

impl<'a> Scales<'a> {
    fn new(figure: &'a Figure) -> Self {
        let charts = || figure.charts.iter();
        let samples = charts().flat_map(|chart| samples(chart, figure.is_stacked));
        let peak = samples
            .flatten()
            .flatten()
            .map(|sample| sample.top)
            .fold(0.0, f64::max);
        // Extend the axis to show a threshold only if the threshold is at most three times the
        // highest value. A longer axis would squeeze the data into flat lines.
        let thresholds = charts()
            .filter_map(|chart| chart.p99_threshold)
            .filter(|limit| *limit <= 3.0 * peak);
        let least = if figure.unit == Unit::Percent {
            100.0
        } else {
            1.0
        };
        Self {
            figure,
            seconds: charts()
                .filter_map(|chart| chart.times_seconds.last().copied())
                .fold(1.0, f64::max),
            top: 1.05 * thresholds.fold(peak, f64::max).max(least),
            names: charts()
                .flat_map(|chart| &chart.series)
                .map(|series| series.name.as_str())
                .collect(),
        }
    }

    fn colour(&self, name: &str) -> RGBColor {
        COLOURS[self
            .names
            .iter()
            .take_while(|other| **other != name)
            .count()
            % COLOURS.len()]
    }

    fn html(&self, chart: &Chart) -> Drawn<Html> {
        let mut svg = String::new();
        let columns = self.svg(chart, &mut svg)?;
        // Embed the values of each point in time, which report.js shows under the mouse pointer.
        let points = columns.iter().enumerate().map(|(at, x)| {
            let values = chart
                .series
                .iter()
                .map(|series| series.values[at].map(|value| self.figure.unit.format(value)));
            json!([
                x,
                chart.times_seconds[at].round(),
                values.collect::<Vec<_>>()
            ])
        });
        let points = text(points.collect::<serde_json::Value>().to_string());
        let title = text(&self.figure.title);
        let legend = self.legend(chart);
        Ok(trusted(format!(
            r#"<figure data-points="{points}"><div class="plot" role="img" aria-label="{title}, over time">{svg}</div>{legend}</figure>"#
        )))
    }

    fn legend(&self, chart: &Chart) -> Html {
        let entry = |RGBColor(red, green, blue), name: &str| {
            let swatch = trusted(format!(
                r#"<i style="background:rgb({red},{green},{blue})"></i>"#
            ));
            element("span", "", swatch + text(name))
        };
        let threshold = chart.p99_threshold.map(|limit| {
            let place = if limit > self.top {
                ", above the chart"
            } else {
                ""
            };
            entry(
                THRESHOLD,
                &format!(
                    "threshold of the run's p99: {}{place}",
                    self.figure.unit.format(limit)
                ),
            )
        });
        let series = chart
            .series
            .iter()
            .map(|series| entry(self.colour(&series.name), &series.name));
        let election = chart
            .elections_seconds
            .first()
            .map(|_| entry(GREY, "election"));
        element(
            "figcaption",
            "",
            series.chain(threshold).chain(election).collect(),
        )
    }

    /// Draws the chart into `svg`, and returns the x coordinate of each point in time.
    fn svg(&self, chart: &Chart, svg: &mut String) -> Drawn<Vec<i32>> {
        let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
        let mut canvas = ChartBuilder::on(&area)
            .margin_top(16)
            .margin_right(40)
            .x_label_area_size(48)
            .y_label_area_size(140)
            .build_cartesian_2d(0.0..self.seconds, 0.0..self.top)?;
        self.axes(&mut canvas)?;
        // Draw the series in reverse order. In a stacked chart, a series whose values are zero
        // would otherwise paint over the top edge of the series below it.
        for (series, samples) in chart
            .series
            .iter()
            .zip(samples(chart, self.figure.is_stacked))
            .rev()
        {
            for stretch in samples
                .split(Option::is_none)
                .filter(|stretch| !stretch.is_empty())
            {
                self.line(&mut canvas, stretch, self.colour(&series.name))?;
            }
        }
        if let Some(limit) = chart.p99_threshold.filter(|limit| *limit <= self.top) {
            let ends = [(0.0, limit), (self.seconds, limit)];
            canvas.draw_series(DashedLineSeries::new(
                ends,
                14,
                10,
                THRESHOLD.stroke_width(3),
            ))?;
        }
        for at in &chart.elections_seconds {
            let ends = [0.0, self.top].map(|height| (at.min(self.seconds), height));
            canvas.draw_series(DashedLineSeries::new(ends, 8, 8, GREY.stroke_width(3)))?;
        }
        area.present()?;
        Ok(chart
            .times_seconds
            .iter()
            .map(|at| canvas.backend_coord(&(*at, 0.0)).0)
            .collect())
    }

    fn axes(&self, canvas: &mut Canvas) -> Drawn<()> {
        canvas
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .bold_line_style(GREY.mix(0.25).stroke_width(2))
            .axis_style(TRANSPARENT)
            .label_style(("sans-serif", 29))
            .set_all_tick_mark_size(9)
            .x_labels(9)
            .y_labels(6)
            .x_label_formatter(&|seconds| Unit::Count.format(*seconds) + " s")
            .y_label_formatter(&|value| self.figure.unit.format(*value))
            .draw()
    }

    fn line(&self, canvas: &mut Canvas, stretch: &[Option<Sample>], colour: RGBColor) -> Drawn<()> {
        let samples = || stretch.iter().flatten();
        let tops = || samples().map(|sample| (sample.at_seconds, sample.top));
        if self.figure.is_stacked {
            let bottoms = samples()
                .rev()
                .map(|sample| (sample.at_seconds, sample.bottom));
            let outline: Vec<_> = tops().chain(bottoms).collect();
            canvas.draw_series([Polygon::new(outline, colour.mix(0.35))])?;
        }
        // Draw a dot for a single sample, which would otherwise be invisible.
        let dot = if stretch.len() == 1 { 6 } else { 0 };
        canvas.draw_series(
            LineSeries::new(tops(), colour.filled().stroke_width(LINE_WIDTH)).point_size(dot),
        )?;
        Ok(())
    }
}
