//! The pages in a real browser, and the recordings that they play.

mod browser;
mod console;
mod page;
mod recordings;
mod servers;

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
        Section::test(
            "visit",
            "sign in, upload files, and play a step of the lab",
            |_| run(visit()),
        )
        .needs(BROWSER),
        Section::test(
            "servers",
            "two servers and the settings of a bucket in the console",
            |_| run(servers::run()),
        )
        .needs(BROWSER),
        Section::long("lab", "all views of the lab", |_| run(page::run()))
            .with_goals()
            .needs(BROWSER),
        Section::long("console", "all pages of the console", |_| {
            run(console::run())
        })
        .needs(BROWSER),
    ]
}

async fn visit() -> Result<()> {
    let browser = Browser::start().await?;
    console::visit(&browser).await?;
    page::visit(&browser).await
}
