//! The console: its pages are readable, it never says "safe" without a reason, and uploaded pages
//! cannot read its session.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{Cluster, binary};
use serde_json::Value;

use super::browser::Browser;
use super::page::{SCHEMES, SIZES, violations};
use crate::report::number;

/// Addresses of the pages, behind the `#`.
const PAGES: [(&str, &str); 9] = [
    ("overview", "/"),
    ("traffic", "/traffic"),
    ("nodes", "/nodes"),
    ("buckets", "/buckets"),
    ("folder", "/buckets/photos/iceland/"),
    ("object", "/buckets/photos/iceland/puffin.svg"),
    ("keys", "/keys"),
    ("access", "/access"),
    ("activity", "/activity"),
];

/// A page that looks for the session of the tab in which it is opened.
const SPY: &str = "<!doctype html><html><body><script>let found; try { found = \
    'read ' + sessionStorage.getItem('session') } catch (error) { found = error.name } \
    document.title = found; document.documentElement.dataset.ready = 'yes'</script></body></html>";

/// The same as a picture.
const SVG_SPY: &str = "<svg xmlns='http://www.w3.org/2000/svg'><title/><script>let found; try { \
    found = 'read ' + sessionStorage.getItem('session') } catch (error) { found = error.name } \
    document.querySelector('title').textContent = found; \
    document.documentElement.dataset.ready = 'yes'</script></svg>";

const PICTURE: &str = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 320 200'>\
    <path fill='#1c3a56' d='M0 0h320v200H0z'/>\
    <path fill='#4a7080' d='M0 130l90-60 60 40 80-70 90 80v80H0z'/>\
    <circle cx='250' cy='50' r='18' fill='#ffe9b0'/></svg>";

/// Signs in, uploads files, and checks what the pages say and what uploaded pages can read.
pub async fn visit(browser: &Browser) -> Result<()> {
    let home = tempfile::tempdir()?;
    let _up = Cluster::up().start(home.path()).await?;
    let page = sign_in(browser, home.path()).await?;
    files(browser, &page).await?;
    honesty(browser, &page).await?;
    attack(browser, &page).await?;
    traffic(browser, &page).await
}

/// Resumes a large upload, and opens all pages. Pictures go to the directory in `PICTURES`, if it
/// is set.
pub async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let _up = Cluster::up().start(home.path()).await?;
    let browser = Browser::start().await?;
    let page = sign_in(&browser, home.path()).await?;
    files(&browser, &page).await?;
    interrupted(&browser, &page).await?;
    looks(&browser, &page).await
}

/// Follows the link that `kvfs ui` prints, and returns the address of the console.
pub async fn sign_in(browser: &Browser, home: &Path) -> Result<String> {
    browser.look(SIZES[0], SCHEMES[0]).await?;
    let link = link(home)?;
    browser.open(&link).await?;
    Ok(link.split('#').next().unwrap_or_default().to_string())
}

/// Returns the link that `kvfs ui` prints.
fn link(home: &Path) -> Result<String> {
    let mut kvfs = Command::new(binary()?);
    let output = kvfs
        .args(["ui", "--output", "json"])
        .current_dir(home)
        .output()?;
    let printed: Value = serde_json::from_slice(&output.stdout).with_context(|| {
        let problem = String::from_utf8_lossy(&output.stderr).into_owned();
        format!("kvfs ui: {problem}")
    })?;
    Ok(printed["url"].as_str().context("no url")?.to_string())
}

/// Opens a page of the console, and waits until it is complete.
async fn open(browser: &Browser, page: &str, hash: &str) -> Result<()> {
    // An address that differs only behind the `#` does not load the page again.
    browser.open(&format!("{page}?{hash}#{hash}")).await
}

/// Creates a bucket, uploads files into it, deletes one, and restores it.
async fn files(browser: &Browser, page: &str) -> Result<()> {
    let click = |text: &str| {
        format!(
            "([...document.querySelectorAll('button')].find(one => \
             one.textContent.trim() === '{text}').click(), true)"
        )
    };
    open(browser, page, "/buckets").await?;
    browser.value(&click("Create a bucket")).await?;
    let name = "(document.querySelector('dialog [name=name]').value = 'photos', true)";
    browser.value(name).await?;
    browser.value(&click("Create")).await?;
    browser.until("!!document.querySelector('.list a')").await?;

    open(browser, page, "/buckets/photos/iceland/").await?;
    let files = [
        ("puffin.svg", "image/svg+xml", PICTURE),
        (
            "notes.md",
            "text/markdown",
            "# Iceland\n\nThe road to Vik is open.",
        ),
        ("spy.html", "text/html", SPY),
        ("spy.svg", "image/svg+xml", SVG_SPY),
    ];
    let files = serde_json::to_string(&files)?;
    let choose = format!(
        "(() => {{ const chosen = new DataTransfer(); for (const [name, type, text] of {files}) \
         chosen.items.add(new File([text], name, {{ type }})); \
         const input = document.querySelector('input[type=file]'); input.files = chosen.files; \
         input.dispatchEvent(new Event('change')); return true }})()"
    );
    browser.value(&choose).await?;
    let rows = |count| format!("document.querySelectorAll('.objects tbody a').length === {count}");
    browser.until(&rows(4)).await?;

    open(browser, page, "/buckets/photos/iceland/notes.md").await?;
    browser.value(&click("Delete")).await?;
    browser.until(&rows(3)).await?;
    browser.value(&click("Undo")).await?;
    browser.until(&rows(4)).await?;
    number("files uploaded, deleted and restored in the page", "works");
    Ok(())
}

/// Closes the page while it uploads a file in three parts, and chooses the file again.
async fn interrupted(browser: &Browser, page: &str) -> Result<()> {
    let choose = "(() => { const chosen = new DataTransfer(); \
         const bytes = new Uint8Array(129 * 2 ** 20).fill(7); \
         chosen.items.add(new File([bytes], 'film.mov', { lastModified: 1 })); \
         const input = document.querySelector('input[type=file]'); input.files = chosen.files; \
         input.dispatchEvent(new Event('change')); return true })()";
    let sent = "performance.getEntriesByType('resource').filter(one => \
        one.name.includes('partNumber=')).length";
    // The second part is never sent.
    let interrupt = "(() => { const { open, send } = XMLHttpRequest.prototype; \
         XMLHttpRequest.prototype.open = function (method, url) { \
         this.isLost = url.includes('partNumber=2'); open.call(this, method, url) }; \
         XMLHttpRequest.prototype.send = function (body) { \
         if (!this.isLost) send.call(this, body) }; \
         return true })()";
    open(browser, page, "/buckets/photos/films/").await?;
    browser.value(interrupt).await?;
    browser.value(choose).await?;
    browser.until(&format!("{sent} === 1")).await?;

    open(browser, page, "/buckets").await?;
    let sizes =
        "[...document.querySelectorAll('.list td.number')].map(it => it.textContent).join()";
    browser
        .until(&format!("/^[1-9][0-9]*,[0-9.]+ .iB$/.test({sizes})"))
        .await?;
    open(browser, page, "/buckets/photos/films/").await?;
    browser.value(choose).await?;
    browser
        .until("document.querySelectorAll('.objects tbody a').length === 1")
        .await?;
    let again = browser.value(sent).await?;
    let again = again.as_u64().context("no number of parts")?;
    number(
        "parts sent again after the page was closed",
        format!("{again} of 3"),
    );
    ensure!(again == 2, "only the two missing parts should be sent");
    Ok(())
}

/// Opens the pages in all sizes and colours.
async fn looks(browser: &Browser, page: &str) -> Result<()> {
    let axe = std::env::var_os("AXE")
        .map(std::fs::read_to_string)
        .transpose();
    let axe = axe.context("reading the file in AXE")?;
    let pictures = std::env::var_os("PICTURES").map(PathBuf::from);

    for (name, hash) in PAGES {
        for (size, scheme) in SIZES
            .iter()
            .flat_map(|size| SCHEMES.map(|scheme| (*size, scheme)))
        {
            let view = format!("console-{name}-{}-{scheme}", size.0);
            browser.look(size, scheme).await?;
            open(browser, page, hash).await?;
            browser.fits(&view, size.0).await?;
            if let Some(axe) = &axe {
                let found = browser.value(&violations(axe)).await?;
                ensure!(found == Value::Array(vec![]), "{view}: {found:#}");
            }
            if let Some(pictures) = &pictures {
                let path = pictures.join(format!("{view}.png"));
                browser.picture(&path).await?;
            }
        }
    }
    let views = PAGES.len() * SIZES.len() * SCHEMES.len();
    number("views that fit their window, without errors", views);
    Ok(())
}

/// The page says that the data is safe if the health report says so, and never otherwise.
async fn honesty(browser: &Browser, page: &str) -> Result<()> {
    open(browser, page, "/").await?;
    let table = "import('/ui/overview.js').then(({ answer }) => ['safe', 'checking', 'reduced', \
        'unreadable'].filter(state => /safe/i.test(answer({ nodes: [{ addr: 'a:1' }, \
        { addr: 'b:1' }], data: { state, chunks: 1, stripes: 0, unreadable: 1, critical: 1, \
        reduced: 1, disks_may_fail: 1 } }).join(' '))))";
    let safe = browser.value(table).await?;
    ensure!(
        safe == serde_json::json!(["safe"]),
        "the page says \"safe\" for {safe}"
    );

    // All nodes of this store share a disk.
    let text = browser.value("document.body.innerText").await?;
    let text = text.as_str().context("no text")?.to_lowercase();
    ensure!(!text.contains("safe"), "one disk is not safe: {text}");
    number("\"safe\" is shown", "only if the health report says so");
    Ok(())
}

/// The charts show the earlier uploads, and only the administrator may read their samples.
async fn traffic(browser: &Browser, page: &str) -> Result<()> {
    open(browser, page, "/traffic").await?;
    let is_sampled = "import('/ui/requests.js').then(it => it.admin('GET', 'traffic')).then(it => \
        ['s3_requests_per_s', 'received_bytes_per_s', 'sent_bytes_per_s', 'p99_seconds', \
        'used_bytes'].every(field => it.samples.some(sample => sample[field] > 0)))";
    browser.until(is_sampled).await?;

    // Go through the samples with the keyboard, until the legend shows the uploads.
    open(browser, page, "/").await?;
    open(browser, page, "/traffic").await?;
    let charts = "document.querySelectorAll('.plot').length";
    ensure!(browser.value(charts).await? == 5, "a chart is missing");
    let readings = "(() => { const plot = document.querySelector('.plot'); \
        return Array.from({ length: Number(plot.ariaValueMax) + 1 }, (_, nth) => { \
        plot.dispatchEvent(new KeyboardEvent('keydown', { key: nth ? 'ArrowRight' : 'Home' })); \
        return document.querySelector('.cursor') \
        && parseFloat(document.querySelector('.legend strong').textContent) }) })()";
    let readings: Vec<f64> = serde_json::from_value(browser.value(readings).await?)?;
    ensure!(
        readings.iter().any(|rate| *rate > 0.0),
        "the chart shows no request: {readings:?}"
    );
    browser.look(SIZES[1], SCHEMES[1]).await?;
    browser.fits("traffic", SIZES[1].0).await?;

    let statuses = "import('/ui/requests.js').then(async ({ admin, ask }) => { \
        const key = { id: 'VISITOR1', secret: 'a-secret-of-more-than-16-bytes' }; \
        await admin('POST', 'keys', { ...key, user: 'visitor' }).catch(() => {}); \
        const signedIn = await ask('POST', '/v1/session', key).catch(() => {}); \
        const status = async headers => (await fetch('/v1/admin/traffic', { headers })).status; \
        window.statuses = signedIn && [await status({}), \
        await status({ authorization: `Bearer ${signedIn.session}` })]; return !!signedIn })";
    // The gateway learns of the new key a moment later.
    browser.until(statuses).await?;
    let statuses = browser.value("window.statuses").await?;
    ensure!(
        statuses == serde_json::json!([401, 403]),
        "a stranger and a user got {statuses}"
    );
    // The browser reports the refusals as errors.
    browser.errors().await?;
    number("charts of traffic, for the administrator only", 5);
    Ok(())
}

/// Opens uploaded pages in the tab of a person who has signed in.
async fn attack(browser: &Browser, page: &str) -> Result<()> {
    for spy in ["spy.html", "spy.svg"] {
        open(browser, page, "/").await?;
        let link =
            format!("import('/ui/requests.js').then(it => it.link('photos', 'iceland/{spy}', 60))");
        let link = browser.value(&link).await?;
        browser.open(link.as_str().context("no link")?).await?;
        let found = browser.value("document.title").await?;
        ensure!(found == "SecurityError", "{spy} has found: {found}");
        // The browser reports scripts that it stops as errors.
        browser.errors().await?;
    }
    open(browser, page, "/").await?;
    let session = browser.value("!!sessionStorage.getItem('session')").await?;
    ensure!(session == true, "there was no session to read");
    number("uploaded pages that read the session", "0 of 2");
    Ok(())
}
