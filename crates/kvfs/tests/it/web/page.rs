//! The web page of `kvfs lab`, which plays simulated demos called stories: it is readable, usable
//! without a mouse, quick, and its links work.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::report::{at_most, goal, number};
use harness::{binary, scenario};
use needs::Need;
use serde_json::Value;

use super::browser::{Browser, DRIVER, Running, start};

const SIZES: [(u32, u32); 2] = [(1440, 900), (390, 844)];
const SCHEMES: [&str; 2] = ["light", "dark"];

/// Stories with all kinds of elements: several coordinators, stripes, and a broken rule.
const VIEWS: [(&str, &str); 3] = [
    ("cut", "story=a-partition-causes-no-split-brain&t=1900000"),
    ("shards", "story=any-m-shards-may-be-lost&t=100000"),
    ("bug", "story=alpha&plant=early-answers&t=70000"),
];

/// Keys in the WebDriver protocol.
const RIGHT: &str = "\u{E014}";
const LEFT: &str = "\u{E012}";

/// The moment that the page shows.
const MOMENT: &str = "Number(document.querySelector('.diagram input').value)";
const STEP: &str = "document.querySelector('[aria-current=step]').textContent";
const BUTTON: &str = "document.querySelector('.turn .main').textContent";

#[test]
fn lab_plays_a_step() {
    scenario::run(&[Need::Program(DRIVER)], async {
        let browser = Browser::start().await?;
        visit(&browser).await
    });
}

#[test]
#[ignore = "soak test"]
fn all_views_of_the_lab_work_timed_soak() {
    scenario::run(&[Need::Program(DRIVER)], run());
}

/// Plays the first steps of a story, and checks the size of the page.
async fn visit(browser: &Browser) -> Result<()> {
    let (_lab, url) = start_lab()?;
    keys(browser, &url).await?;

    let size = "performance.getEntriesByType('resource') \
        .filter(one => !/recording\\?|stories$/.test(one.name)) \
        .reduce((sum, one) => sum + one.encodedBodySize, 0)";
    let bytes = browser.value(size).await?.as_u64().context("no size")?;
    at_most("files of the page", bytes, 80_000, "bytes")?;
    bugs_end_with_their_story(browser, &url).await
}

/// Plants a bug of the simulator and that of a script, and chooses another story after each.
async fn bugs_end_with_their_story(browser: &Browser, url: &str) -> Result<()> {
    const STORIES: &str = "document.querySelector('.choose select')";
    const BUGS: &str = "document.querySelector('.rules + label select')";
    let choose = |list: &str, value: &str| {
        format!("Object.assign({list}, {{ value: '{value}' }}).dispatchEvent(new Event('change'))")
    };

    browser.open(&format!("{url}/?story=alpha")).await?;
    for (bug, story) in [
        ("early-answers", "replication-survives-a-dead-node"),
        ("sabotage", "any-m-shards-may-be-lost"),
    ] {
        browser.value(&choose(BUGS, bug)).await?;
        let is_loaded = "document.querySelector('.progress').textContent === ''";
        browser.until(is_loaded).await?;
        browser.value(&choose(STORIES, story)).await?;
        browser.until(is_loaded).await?;

        let address = browser.value("location.search").await?;
        ensure!(address == format!("?story={story}"), "{bug}: {address}");
        browser.until(&format!("{BUGS}.value === ''")).await?;
    }
    Ok(())
}

/// Opens all views and measures the speed. Pictures go to the directory in `PICTURES`, if it is
/// set.
async fn run() -> Result<()> {
    let (_lab, url) = start_lab()?;
    let browser = Browser::start().await?;
    looks(&browser, &url).await?;
    speed(&browser, &url).await
}

/// Starts `kvfs lab`, and returns it with its address.
fn start_lab() -> Result<(Running, String)> {
    let mut lab = Command::new(binary()?);
    lab.args(["lab", "--addr", "127.0.0.1:0"]);
    start(lab, "The lab is at ")
}

/// Opens the views in all sizes and colours.
async fn looks(browser: &Browser, url: &str) -> Result<()> {
    let axe = needs::axe().map(std::fs::read_to_string).transpose();
    let axe = axe.context("reading axe-core")?;
    let pictures = std::env::var_os("PICTURES").map(PathBuf::from);

    for (name, query) in VIEWS {
        for (size, scheme) in SIZES
            .iter()
            .flat_map(|size| SCHEMES.map(|scheme| (*size, scheme)))
        {
            let view = format!("{name}-{}-{scheme}", size.0);
            browser.look(size, scheme).await?;
            browser.open(&format!("{url}/?{query}")).await?;
            browser.fits(&view, size.0).await?;
            if let Some(axe) = &axe {
                let found = browser.value(&violations(axe)).await?;
                ensure!(found == Value::Array(vec![]), "{view}: {found:#}");
            }
            if let Some(pictures) = &pictures {
                browser
                    .picture(&pictures.join(format!("{view}.png")))
                    .await?;
            }
        }
    }

    let views = VIEWS.len() * SIZES.len() * SCHEMES.len();
    number("views that fit their window, without errors", views);
    match axe {
        Some(_) => number("views without a violation of axe-core", views),
        None => number(
            "accessibility",
            "not checked: `cargo xtask lint` installs axe-core",
        ),
    }
    Ok(())
}

/// Returns an expression for the problems that axe-core finds.
fn violations(axe: &str) -> String {
    format!(
        "(() => {{ {axe}; return axe.run().then(found => found.violations.map(one => \
         `${{one.id}}: ${{one.nodes.map(node => node.html).slice(0, 3).join(' ')}}`)) }})()"
    )
}

/// Plays a story with the keyboard alone, and follows a link.
async fn keys(browser: &Browser, url: &str) -> Result<()> {
    browser.look(SIZES[0], SCHEMES[0]).await?;
    browser.open(&format!("{url}/?story=alpha")).await?;
    // The page stops at the end of each step.
    browser.press(" ").await?;
    browser.until(&format!("{BUTTON} === 'Next step'")).await?;
    browser.press(" ").await?;
    browser.until(&format!("{STEP} === '2'")).await?;
    let second = browser.value(MOMENT).await?;

    browser.press(RIGHT).await?;
    browser.press(RIGHT).await?;
    let later = browser.value(MOMENT).await?;
    ensure!(
        later.as_f64() > second.as_f64(),
        "an arrow does not go to the next event"
    );
    browser.press(LEFT).await?;
    let back = browser.value(MOMENT).await?;
    ensure!(back.as_f64() < later.as_f64(), "an arrow does not go back");

    browser.until("location.search.includes('t=')").await?;
    tokio::time::sleep(Duration::from_millis(400)).await; // waits: for a timer of the page
    let link = browser.value("location.href").await?;
    browser.open(link.as_str().context("no address")?).await?;
    let again = browser.value(MOMENT).await?;
    let distance = again
        .as_f64()
        .zip(back.as_f64())
        .map(|(a, b)| (a - b).abs());
    ensure!(
        distance < Some(0.02),
        "the link leads to {again} instead of {back}"
    );
    number(
        "a story played with the keyboard, and a link followed",
        "works",
    );
    Ok(())
}

async fn speed(browser: &Browser, url: &str) -> Result<()> {
    let mut paints = Vec::new();
    for _ in 0..5 {
        browser.open(&format!("{url}/?story=alpha")).await?;
        let paint = "performance.getEntriesByName('first-contentful-paint')";
        browser.until(&format!("{paint}.length > 0")).await?;
        let time = browser.value(&format!("{paint}[0].startTime")).await?;
        paints.push(time.as_f64().context("no paint")?);
    }
    paints.sort_by(f64::total_cmp);
    let paint = paints[paints.len() / 2];
    goal(
        "first paint",
        format!("{paint:.0} ms"),
        "500 ms",
        paint <= 500.0,
    );

    let frames = "new Promise(done => { let frames = 0; const begun = performance.now(); \
        document.querySelector('.icon').click(); const next = () => { frames += 1; \
        performance.now() - begun < 1000 ? requestAnimationFrame(next) : done(frames) }; next() })";
    let frames = browser.value(frames).await?.as_u64().context("no frames")?;
    goal("frames in a second", frames, 50, frames >= 50);
    Ok(())
}
