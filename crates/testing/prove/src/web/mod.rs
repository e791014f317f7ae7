//! The pages in a real browser, and the recordings that they play.

mod browser;
mod console;
mod page;
mod recordings;

use anyhow::Result;
use needs::Need;

use self::browser::Browser;
use crate::report::run;
use crate::section::Section;

const BROWSER: &[Need] = &[Need::Program(browser::DRIVER)];

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    vec![
        Section::long(
            "recordings",
            "equal stories in different processes",
            recordings::run,
        ),
        Section::test("visit", "play a step of the lab", |_| run(visit())).needs(BROWSER),
        Section::long("lab", "all views of the lab", |_| run(page::run()))
            .with_goals()
            .needs(BROWSER),
        scenario("tasks", "daily tasks, as commands and with the keyboard").test_if(true),
        scenario("tasks-three", "the same tasks on three servers"),
        scenario("files", "sessions, names, uploads and restores").test_if(true),
        scenario("servers", "two servers, and the settings of a bucket").test_if(true),
        scenario("console", "all pages of the console, with axe-core").test_if(true),
        scenario("verdicts", "the console and `kvfs status` in each state"),
        scenario("large", "100,000 objects, and an upload in parts"),
    ]
}

fn scenario(name: &'static str, what: &'static str) -> Section {
    Section::long(name, what, move |quick| console::run(name, quick)).needs(console::NEEDS)
}

async fn visit() -> Result<()> {
    let browser = Browser::start().await?;
    page::visit(&browser).await
}
