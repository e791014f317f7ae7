//! A story is one simulated run of a demo: a script, a seed, and faults that the reader of the
//! lab's web page adds. The page's URL describes the whole story.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use demos::script::{Header, Script};
use demos::{Audience, DemoReport, Done, Heard};
use serde::Serialize;
use sim::cluster::{BEGIN_MS, Cluster, on_one_thread};
use sim::injected_bug::InjectedBug;
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::recorder::{CopyState, Event, Recorder, What};
use simio::clock::SimClock;
use tokio::time::Instant;

use crate::cluster::{Shared, Simulated};
use crate::rules;

/// Maximum number of faults that a reader can add.
const MAX_ACTIONS: usize = 20;

/// The travel time of a message. It is longer than in reality, so that readers can see the message.
const MESSAGE_TIME: Duration = Duration::from_millis(1);

/// Time that each job of a disk takes.
const DISK_TIME: Duration = Duration::from_millis(4);

/// The story continues for at least this long after the last fault of the reader.
const AFTERMATH: Duration = Duration::from_secs(1);

/// Bugs that readers can inject, with their names in URLs.
const BUGS: [(&str, InjectedBug); 3] = [
    ("early-answers", InjectedBug::EarlyAnswers),
    ("nodes-forget-syncs", InjectedBug::NodesForgetSyncs),
    (
        "coordinators-forget-syncs",
        InjectedBug::CoordinatorForgetsSyncs,
    ),
];

/// A demo script with all inputs of its run: the seed, whether to apply the script's sabotage, an
/// injected bug, and the reader's faults.
#[derive(Clone, Debug)]
pub struct Story {
    script: Script,
    seed: u64,
    sabotage: bool,
    plant: Option<InjectedBug>,
    then: Vec<Action>,
}

/// An error in the URL of a story.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}={value}: expected {expected}")]
pub struct StoryError {
    name: String,
    value: String,
    expected: String,
}

/// A fault that the reader adds, written as `TIMEus:FAULT:PROCESS`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Action {
    at: Duration,
    fault: Fault,
    who: ProcessId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    CutPower,
    Start,
    Pause,
    Resume,
    Unplug,
    Connect,
    Flip,
    Fill,
}

const FAULTS: [(&str, Fault); 9] = [
    ("kill", Fault::Kill),
    ("cut-power", Fault::CutPower),
    ("start", Fault::Start),
    ("pause", Fault::Pause),
    ("resume", Fault::Resume),
    ("unplug", Fault::Unplug),
    ("connect", Fault::Connect),
    ("flip", Fault::Flip),
    ("fill", Fault::Fill),
];

/// The recording of a story that has run.
#[derive(Clone, Debug, Serialize)]
pub struct Recording {
    /// The header of the script.
    pub header: Header,
    /// The seed of the simulation's random choices.
    pub seed: u64,
    /// All machines, by the names in the events.
    pub machines: Vec<String>,
    /// The invariants that were checked after each event.
    pub rules: Vec<&'static str>,
    /// Whether all responses were as the script expects.
    pub passed: bool,
    /// The report of the script, for tests.
    #[serde(skip)]
    pub report: Option<DemoReport>,
    /// The events, in order.
    pub events: Vec<Event>,
}

impl Story {
    /// Returns the story with this script, without faults of the reader.
    pub fn new(script: Script, seed: u64) -> Self {
        Self {
            script,
            seed,
            sabotage: false,
            plant: None,
            then: Vec::new(),
        }
    }

    /// Reads a story from the query parameters of a URL: `story`, `seed`, `sabotage`, `plant` and
    /// `then`, which can be given several times.
    pub fn parse(pairs: &[(String, String)]) -> Result<Self, StoryError> {
        let last = |name: &str| {
            let mut pairs = pairs.iter().rev();
            let found = pairs.find(|(known, _)| known == name);
            found.map(|(_, value)| value.as_str())
        };
        let wrong = |name: &str, value: &str, expected: String| StoryError {
            name: name.into(),
            value: value.into(),
            expected,
        };

        let name = last("story").unwrap_or_default();
        let script = demos::find(name).ok().filter(|found| found.len() == 1);
        let script = script.and_then(|mut found| found.pop());
        let script = script.ok_or_else(|| wrong("story", name, "the name of a demo".into()))?;
        let mut story = Self::new(script, 1);

        if let Some(seed) = last("seed") {
            let expected = || wrong("seed", seed, "a whole number".into());
            story.seed = seed.parse().map_err(|_| expected())?;
        }
        story.sabotage = last("sabotage") == Some("1");
        if let Some(name) = last("plant") {
            let bug = BUGS.iter().find(|(known, _)| *known == name);
            let names = BUGS.map(|(name, _)| name).join(", ");
            story.plant = Some(bug.ok_or_else(|| wrong("plant", name, names))?.1);
        }

        let actions = pairs.iter().filter(|(name, _)| name == "then");
        for (nth, (name, value)) in actions.enumerate() {
            if nth == MAX_ACTIONS {
                return Err(wrong(name, value, format!("at most {MAX_ACTIONS} faults")));
            }
            let action = value.parse();
            story
                .then
                .push(action.map_err(|expected| wrong(name, value, expected))?);
        }
        Ok(story)
    }

    /// Runs the story. Blocks until it has ended.
    pub fn run(&self) -> Recording {
        on_one_thread(self.perform())
    }

    async fn perform(&self) -> Recording {
        let recorder = Recorder::started();
        let mut options = Options::new(self.seed);
        options.segments = false;
        options.recorder = recorder.clone();
        options.message_time = MESSAGE_TIME;
        options.disk_time = DISK_TIME;
        options.objects = objects::Settings::default();
        options.coord = coordinators();

        let shared = Shared::default();
        let begun = Instant::now();
        let actions = tokio::spawn(execute(begun, self.then.clone(), shared.clone()));
        let cluster = Simulated::new(options, self.plant, shared.clone());
        let mut hear = |heard: Heard<'_>| hear(&recorder, heard);
        let mut audience = Audience::program(&mut hear);
        let report = demos::run(
            &self.script,
            Box::new(cluster),
            Arc::new(SimClock::new(BEGIN_MS)),
            self.sabotage,
            &mut audience,
        );
        // The only possible error is a failed write of the output, and this output goes to a
        // callback.
        let report = report.await.ok();
        // The script ends at the first unexpected response. Keep the simulation running, so that
        // readers see the effects of their faults.
        if let Some(last) = self.then.iter().map(|action| action.at).max() {
            tokio::time::sleep_until(begun + last + AFTERMATH).await;
        }
        actions.abort();
        for verdict in report.iter().flat_map(|report| &report.oracles) {
            recorder.note(What::Line {
                text: verdict.oracle.to_string(),
                response: verdict.says.clone(),
                passed: verdict.passed,
            });
        }
        let passed = report.as_ref().is_some_and(|report| report.passed);

        let cluster = shared.lock().take();
        let machines = cluster
            .map(|cluster| cluster.power().all())
            .unwrap_or_default();
        Recording {
            header: self.script.header.clone(),
            seed: self.seed,
            machines: machines.iter().map(ToString::to_string).collect(),
            rules: rules::RULES.to_vec(),
            passed,
            report,
            events: rules::check(with_titles(recorder.events())),
        }
    }
}

/// Returns the settings with which demos start coordinators. Repairs are off unless a script turns
/// them on, because most demos count copies and repairs would change the counts.
fn coordinators() -> coord::Settings {
    coord::Settings {
        copies: 3,
        repair_rate: 0,
        ..coord::Settings::default()
    }
}

/// Records comments and lines of the script.
fn hear(recorder: &Recorder, heard: Heard<'_>) {
    recorder.note(match heard {
        Heard::Prose(prose) => What::Step {
            title: String::new(),
            text: prose.into(),
        },
        Heard::Done(done) => What::Line {
            text: done.resolved.clone(),
            response: response(done),
            passed: done.passed(),
        },
    });
}

/// Returns the response to a line of the script. If the response was unexpected, the text also
/// contains the expected one and the line's notes.
fn response(done: &Done) -> String {
    let mut parts = Vec::from_iter(done.found.clone());
    if !done.passed() {
        parts.extend(
            done.expected
                .iter()
                .map(|expected| format!("expected {expected}")),
        );
        parts.extend(done.notes.iter().cloned());
    }
    parts.join("; ")
}

/// Joins the lines of each comment, and makes its first sentence the title of a step.
fn with_titles(events: Vec<Event>) -> Vec<Event> {
    let mut joined: Vec<Event> = Vec::new();
    for event in events {
        if let What::Step { text: more, .. } = &event.what
            && let Some(What::Step { text, .. }) = joined.last_mut().map(|last| &mut last.what)
        {
            *text = format!("{text} {more}");
        } else {
            joined.push(event);
        }
    }

    for event in &mut joined {
        if let What::Step { title, text } = &mut event.what {
            let (first, rest) = text.split_once(". ").unwrap_or((text, ""));
            *title = first.trim_end_matches('.').into();
            *text = rest.into();
        }
    }
    joined
}

/// Executes the faults of the reader.
async fn execute(begun: Instant, mut actions: Vec<Action>, shared: Shared) {
    actions.sort_by_key(|action| action.at);
    for Action { at, fault, who } in actions {
        tokio::time::sleep_until(begun + at).await;
        let cluster = shared.lock().clone();
        if let Some(cluster) = cluster.filter(|cluster| cluster.power().all().contains(&who)) {
            cause(&cluster, fault, who).await;
        }
    }
}

async fn cause(cluster: &Cluster, fault: Fault, who: ProcessId) {
    let is_over = cluster.power().process(who).is_over();
    match fault {
        Fault::Kill if !is_over => cluster.kill(who),
        Fault::CutPower if !is_over => cluster.cut(&[who]),
        Fault::Start if is_over => drop(cluster.boot(who).await),
        Fault::Kill | Fault::CutPower | Fault::Start => {}
        Fault::Pause => cluster.network().set_paused(who, true),
        Fault::Resume => cluster.network().set_paused(who, false),
        Fault::Unplug | Fault::Connect => {
            for other in cluster
                .power()
                .all()
                .into_iter()
                .filter(|other| *other != who)
            {
                cluster
                    .network()
                    .set_cut(who, other, fault == Fault::Unplug);
            }
        }
        Fault::Fill => cluster.power().disk(who).set_capacity(0),
        Fault::Flip => {
            let ProcessId::Node(nth) = who else { return };
            let Some(chunk) = cluster.chunks_on(nth).pop_first() else {
                return;
            };
            let directory = cluster.node_directory(nth);
            if let Ok(Some(mut bytes)) = directory.read(chunk)
                && let Some(byte) = bytes.first_mut()
            {
                *byte ^= 1;
                directory.write(chunk, &bytes).ok();
                let recorder = &cluster.options().recorder;
                recorder.copy(who, chunk, CopyState::Damaged);
            }
        }
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || {
            let faults = FAULTS.map(|(name, _)| name).join(", ");
            format!("TIMEus:FAULT:PROCESS, such as 12000us:kill:dn1, with one of these: {faults}")
        };
        let mut parts = text.splitn(3, ':');
        let (at, fault, who) = (parts.next(), parts.next(), parts.next());
        let at = at.and_then(|at| at.strip_suffix("us")?.parse().ok());
        let fault = fault.and_then(|name| FAULTS.iter().find(|(known, _)| *known == name));
        let who = who.and_then(|who| who.parse::<demos::ProcessId>().ok());
        let (Some(at), Some((_, fault)), Some(who)) = (at, fault, who) else {
            return Err(expected());
        };
        let who = match who {
            demos::ProcessId::Node(number) => ProcessId::Node(usize::from(number) - 1),
            demos::ProcessId::Coord(number) => ProcessId::Coordinator(usize::from(number) - 1),
            demos::ProcessId::Gateway(number) => ProcessId::Gateway(usize::from(number) - 1),
        };
        Ok(Self {
            at: Duration::from_micros(at),
            fault: *fault,
            who,
        })
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with seed {}", self.script.header.name, self.seed)
    }
}

/// Demos that need real processes: they measure memory, run commands, or use files and
/// settings that the simulated processes do not have.
pub const NOT_HERE: [&str; 16] = [
    "a-bucket-goes-back-in-time",
    "a-fork-copies-nothing",
    "a-feed-never-skips",
    "a-mirror-continues-at-its-cursor",
    "events-wait-for-their-receiver",
    "backups-are-taken-by-themselves",
    "each-body-has-its-own-key",
    "lost-data-is-named",
    "memory-does-not-grow-with-object-size",
    "metadata-come-back-from-a-backup",
    "nodes-come-and-go-by-command",
    "the-disks-are-enough",
    "a-backup-outlives-its-store",
    "two-sites-converge",
    "ask-before-a-server-stops",
    "only-what-shrinks-is-compressed",
];

/// A demo in the list of the lab.
#[derive(Serialize)]
pub struct Entry {
    /// The header of its script.
    #[serde(flatten)]
    pub header: Header,
    /// Whether the demo needs real processes, and so runs only in a terminal.
    pub is_elsewhere: bool,
}

/// Returns all demos, in the recommended order.
pub fn catalog() -> Vec<Entry> {
    let scripts = demos::all().unwrap_or_default().into_iter();
    let entry = |script: Script| Entry {
        is_elsewhere: NOT_HERE.contains(&script.header.name.as_str()),
        header: script.header,
    };
    scripts.map(entry).collect()
}
