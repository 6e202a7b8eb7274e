//! Draws a scenario's results: ratios with their spread and goals.

use std::error::Error;
use std::path::{Path, PathBuf};

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::case::{BenchResult, Case, Measure};
use crate::report::file;

type DrawResult = Result<(), Box<dyn Error>>;

const WIDTH: u32 = 1000;
const FONT: &str = "sans-serif";
const REACHED: RGBColor = RGBColor(0, 122, 61);
const MISSED: RGBColor = RGBColor(196, 43, 28);
const NO_GOAL: RGBColor = RGBColor(70, 90, 120);

/// Writes `target/bench/<scenario>.svg`.
pub(crate) fn draw(scenario: &str, about: &str, cases: &[Case]) -> BenchResult<PathBuf> {
    let path = file(&format!("{scenario}.svg"))?;
    let title = format!("{scenario}: {about}");
    let drawn = ratios(&path, &title, cases);
    drawn.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

/// Draws each ratio as a line from minimum to maximum, with a dot for the median and a mark for the goal.
fn ratios(path: &Path, title: &str, cases: &[Case]) -> DrawResult {
    const ROW: u32 = 20;
    const LABELS: u32 = 420;
    let rows: Vec<(&Case, Measure)> = cases
        .iter()
        .flat_map(|case| case.main_measures().into_iter().map(move |measure| (case, measure)))
        .collect();
    let root = SVGBackend::new(path, (WIDTH, 80 + ROW * rows.len() as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    let all = rows.iter().flat_map(|(case, measure)| {
        case.ratio(*measure).into_iter().chain(case.goal(*measure).map(|goal| goal.ratio))
    });
    let (least, most) = range(all.chain([1.0]));
    let mut chart = ChartBuilder::on(&root)
        .caption(title, (FONT, 15))
        .margin(10)
        .margin_right(40)
        .x_label_area_size(20)
        .y_label_area_size(LABELS)
        .build_cartesian_2d((least..most).log_scale(), rows.len() as f64..0.0)?;
    let ratio = |ratio: &f64| format!("{ratio}x");
    chart.configure_mesh().disable_y_mesh().y_labels(0).x_label_formatter(&ratio).draw()?;
    let equal = [(1.0, 0.0), (1.0, rows.len() as f64)];
    chart.draw_series([PathElement::new(equal, BLACK.mix(0.5))])?;
    let label = (FONT, 12).into_font().color(&BLACK).pos(Pos::new(HPos::Right, VPos::Center));
    for (row, (case, measure)) in rows.iter().enumerate() {
        let at = row as f64 + 0.5;
        let [median, from, to] = case.ratio(*measure);
        let goal = case.goal(*measure);
        let colour = match &goal {
            Some(goal) if goal.reached => REACHED,
            Some(_) => MISSED,
            None => NO_GOAL,
        };
        let aim = goal.as_ref().map(|goal| format!(" {goal}")).unwrap_or_default();
        let name = format!("{}: {}{aim}  ", case.name, measure.name());
        chart.draw_series([Text::new(name, (least, at), label.clone())])?;
        chart.draw_series([PathElement::new([(from, at), (to, at)], colour.stroke_width(2))])?;
        chart.draw_series([Circle::new((median, at), 4, colour.filled())])?;
        if let Some(goal) = goal {
            let mark = [(goal.ratio, at - 0.4), (goal.ratio, at + 0.4)];
            chart.draw_series([PathElement::new(mark, BLACK.stroke_width(2))])?;
        }
    }
    root.present()?;
    Ok(())
}

/// Minimum and maximum with a margin, without values that a logarithmic axis cannot show.
fn range(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let values = values.filter(|value| value.is_finite() && *value > 0.0);
    let (least, most) = values
        .fold((f64::INFINITY, 0.0_f64), |(least, most), value| (least.min(value), most.max(value)));
    if most > 0.0 { (least / 1.2, most * 1.2) } else { (0.5, 2.0) }
}
