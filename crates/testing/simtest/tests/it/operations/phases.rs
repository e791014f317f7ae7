//! A recovery or a restore can crash in any of its phases, and the repeated command finishes it.
//! The documentation of the crate `recovery` explains the sources, the hosts and the phases.

mod holds;
mod running;
mod stopped;

use std::collections::BTreeMap;
use std::fmt::Debug;

use recovery::{Phase, Source};
use sim::cluster::on_one_thread;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer, fmt};

use super::backups::backed_up::{BackedUp, Moment, generation};
use super::log_replicas::RECOVER;
use super::*;

const RESUME: &str = "kvfs cluster resume";

/// The fields of a line in the log, including its `message`.
pub(super) struct LogLine(BTreeMap<&'static str, String>);

/// Passes each line to a function.
struct Listener<F>(F);

impl LogLine {
    pub(super) fn has(&self, field: &str, value: impl Debug) -> bool {
        self.0.get(field) == Some(&format!("{value:?}"))
    }

    /// Returns the phase that a recovery or a restore has entered with this line.
    fn phase(&self) -> Option<Phase> {
        use Phase::{Committed, Done, Filling, Held, Promised, Staged};
        let mut phases = [Staged, Promised, Committed, Filling, Held, Done].into_iter();
        phases.find(|phase| self.has("phase", phase))
    }
}

impl<S: Subscriber, F: Fn(&LogLine) + 'static> Layer<S> for Listener<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = BTreeMap::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            fields.insert(field.name(), format!("{value:?}"));
        });
        self.0(&LogLine(fields));
    }
}

/// Listens to the log of the crate `recovery`.
fn listen<F: Fn(&LogLine) + Send + Sync + 'static>(listener: F) -> impl Drop + use<F> {
    listen_to("recovery", listener)
}

/// Calls `listener` for each line that the crate `name` logs, until the result is dropped. The code
/// that logs waits meanwhile, so `listener` can cause a fault at exactly that point. Also prints
/// the logs if `KVFS_LOG` is set.
pub(super) fn listen_to<F>(name: &'static str, listener: F) -> impl Drop + use<F>
where
    F: Fn(&LogLine) + Send + Sync + 'static,
{
    let printer = std::env::var("KVFS_LOG").ok().map(|filter| {
        let layer = fmt::layer().with_test_writer().with_ansi(false);
        layer.with_filter(EnvFilter::new(format!("openraft=error,{filter}")))
    });
    let of_crate = Targets::new().with_target(name, Level::INFO);
    let listener = Listener(listener).with_filter(of_crate);
    let registry = tracing_subscriber::registry();
    registry.with(listener).with(printer).set_default()
}

/// Returns the state that the store must have after it has used this source.
fn moment_of(source: Source) -> Moment {
    if source.is_restore() {
        Moment::Earlier
    } else {
        Moment::Later
    }
}

/// Asserts that no hold and no pause remain, and that all servers serve the objects of `moment` and
/// a new one.
async fn assert_done(store: &BackedUp, moment: Moment) {
    let site = &store.site;
    store.assert_at(moment, site.machines.keys().copied()).await;
    assert_eq!(store.hold().await, None);
    assert!(!store.is_paused().await);
    put(site, 0, 20..21).await;
    for server in site.machines.keys() {
        read(site, *server, 20..21).await;
    }
}
