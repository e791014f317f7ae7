//! Draws the book's plot of the yearly risk, with the functions that the store uses.

use domain::redundancy::{ACCEPTED_RISK, choose, yearly_risk};

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/book/figures/risk.svg"
);

const HEAD: &str = "\
<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 640 400' role='img'>
<title>The yearly risk of a loss, by the number of disks and the scheme</title>
<style>
text { font: 16px system-ui, sans-serif; fill: #1f2933; text-anchor: middle; }
polyline { fill: none; stroke: #66727f; stroke-width: 1.5; }
.auto { stroke: #1f5fa8; stroke-width: 4; }
.limit { stroke: #b3541e; stroke-dasharray: 5; }
</style>
<rect width='640' height='400' fill='white'/>
<path d='M80 40V345H560' fill='none' stroke='gray'/>
<text x='320' y='24'>losses in a year; the thick line is auto</text>
<text x='600' y='370'>disks</text>
";

/// With `KVFS_UPDATE=1`, writes the file.
#[test]
fn plot_of_the_risk_matches_the_model() {
    let mut svg = HEAD.to_string();
    for disks in [6, 12, 24, 48, 96, 192] {
        svg += &label(x(disks), 370.0, &disks.to_string());
    }
    for exponent in [-11, -8, -5, -2] {
        svg += &label(
            45.0,
            y(10_f64.powi(exponent)) + 5.0,
            &format!("1e{exponent}"),
        );
    }
    for parity in 2..=4 {
        svg += &curve("scheme", 3 * parity, |disks| yearly_risk(disks, parity));
        let name = format!("{}+{parity}", 2 * parity);
        svg += &label(590.0, y(yearly_risk(192, parity)) + 5.0, &name);
    }
    svg += &curve("limit", 6, |_| ACCEPTED_RISK);
    svg += &curve("auto", 6, |disks| {
        yearly_risk(disks, choose(&[disks]).unwrap().parity())
    });
    svg += "</svg>\n";

    if std::env::var_os("KVFS_UPDATE").is_some() {
        std::fs::write(FILE, &svg).unwrap();
    }
    let stored = std::fs::read_to_string(FILE).unwrap();
    assert!(
        stored == svg,
        "the plot is outdated; run this test with KVFS_UPDATE=1"
    );
}

fn x(disks: usize) -> f64 {
    80.0 + 96.0 * (disks as f64 / 6.0).log2()
}

fn y(risk: f64) -> f64 {
    -30.0 * risk.log10()
}

fn label(x: f64, y: f64, text: &str) -> String {
    format!("<text x='{x:.0}' y='{y:.0}'>{text}</text>\n")
}

fn curve(class: &str, first: usize, risk: impl Fn(usize) -> f64) -> String {
    let point = |disks: usize| format!("{:.1},{:.1}", x(disks), y(risk(disks)));
    let points: Vec<_> = (first..=192).map(point).collect();
    format!(
        "<polyline class='{class}' points='{}'/>\n",
        points.join(" ")
    )
}
