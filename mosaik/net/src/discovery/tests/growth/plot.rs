//! Draws figures against the number of nodes, as SVG with logarithmic axes.

/// The size of a panel in pixels, margins included.
const WIDTH: f64 = 370.0;
const HEIGHT: f64 = 250.0;
const MARGIN: f64 = 50.0;
/// Powers of ten that the vertical axis spans. All panels have the same scale, so their slopes can be compared.
const DECADES: f64 = 3.0;

/// One figure at each size.
pub(super) struct Panel {
    pub(super) title: &'static str,
    pub(super) values: Vec<f64>,
}

/// Draws the panels in two columns.
pub(super) fn svg(sizes: &[usize], panels: &[Panel]) -> String {
    let width = 2.0 * WIDTH;
    let height = panels.len().div_ceil(2) as f64 * HEIGHT;
    let mut lines = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
             font-family='sans-serif' font-size='12' text-anchor='middle'>"
        ),
        format!("<rect width='{width}' height='{height}' fill='white'/>"),
    ];
    for (n, panel) in panels.iter().enumerate() {
        let x = (n % 2) as f64 * WIDTH;
        let y = (n / 2) as f64 * HEIGHT;
        lines.push(format!("<g transform='translate({x} {y})'>"));
        draw(sizes, panel, &mut lines);
        lines.push("</g>".into());
    }
    lines.join("\n") + "\n</svg>\n"
}

fn draw(sizes: &[usize], panel: &Panel, lines: &mut Vec<String>) {
    let text = |x: f64, y: f64, text: &str| format!("<text x='{x:.0}' y='{y:.0}'>{text}</text>");
    let decades = |size: usize| (size as f64 / sizes[0] as f64).log10();
    let least = panel.values.iter().copied().fold(f64::MAX, f64::min);
    let bottom = HEIGHT - MARGIN;
    let right = WIDTH - MARGIN;
    lines.push(text(
        WIDTH / 2.0,
        22.0,
        &format!("<tspan font-weight='bold'>{}</tspan>", panel.title),
    ));
    lines.push(text(WIDTH / 2.0, bottom + 34.0, "nodes"));
    lines.push(format!(
        "<path d='M{MARGIN} {bottom}H{right}' stroke='gray'/>"
    ));
    let mut points = Vec::new();
    for (size, value) in sizes.iter().zip(&panel.values) {
        let x = MARGIN + (right - MARGIN) * decades(*size) / decades(sizes[sizes.len() - 1]);
        let y = bottom - 12.0 - (bottom - MARGIN) * (value / least).log10() / DECADES;
        lines.push(text(x, bottom + 16.0, &size.to_string()));
        lines.push(text(x, y - 12.0, &format!("{value:.0}")));
        lines.push(format!(
            "<circle cx='{x:.0}' cy='{y:.0}' r='3' fill='steelblue'/>"
        ));
        points.push(format!("{x:.0},{y:.0}"));
    }
    let points = points.join(" ");
    lines.push(format!(
        "<polyline points='{points}' fill='none' stroke='steelblue' stroke-width='2'/>"
    ));
}
