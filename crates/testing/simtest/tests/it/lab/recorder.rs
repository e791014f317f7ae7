//! The recorder derives the state of each copy from the operations of a disk.

use std::path::Path;

use domain::ChunkId;
use sim::process_id::ProcessId;
use sim::recorder::{CopyState, Recorder, What};

const NODE: ProcessId = ProcessId::Node(0);

fn states(recorder: &Recorder) -> Vec<CopyState> {
    let events = recorder.events().into_iter();
    events
        .filter_map(|event| match event.what {
            What::Copy { state, .. } => Some(state),
            _ => None,
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn copy_is_held_when_its_name_is_durable() {
    let recorder = Recorder::started();
    let chunk = ChunkId::of(b"bytes");
    let hex = chunk.to_hex();
    let dir = format!("/data/dn1/chunks/{}", &hex[..2]);
    let file = format!("{dir}/{}", &hex[2..]);

    recorder.writing(NODE, chunk);
    recorder.renamed(NODE, Path::new(&file));
    recorder.synced(NODE, Path::new("/data/dn1/tmp"));
    recorder.synced(ProcessId::Node(1), Path::new(&dir));
    assert_eq!(states(&recorder), [CopyState::Writing]);

    recorder.synced(NODE, Path::new(&dir));
    recorder.removed(NODE, Path::new(&file));
    let all = [CopyState::Writing, CopyState::Held, CopyState::Gone];
    assert_eq!(states(&recorder), all);
}

#[tokio::test(start_paused = true)]
async fn unfinished_copies_end_with_their_process() {
    let recorder = Recorder::started();
    recorder.writing(NODE, ChunkId::of(b"bytes"));
    recorder.ended(NODE, "no power");
    assert_eq!(states(&recorder), [CopyState::Writing, CopyState::Gone]);
}

#[tokio::test(start_paused = true)]
async fn damaged_copy_stays_damaged_after_a_restart() {
    let recorder = Recorder::started();
    let chunk = ChunkId::of(b"bytes");
    recorder.copy(NODE, chunk, CopyState::Damaged);
    recorder.found(NODE, &[chunk].into());
    assert_eq!(states(&recorder), [CopyState::Damaged]);
}
