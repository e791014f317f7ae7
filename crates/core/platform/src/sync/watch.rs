//! A value that tasks read, and whose changes they wait for.
//!
//! Tokio's `watch` lends its value through the guard of a read lock, and a temporary guard lives
//! until the end of its statement. So `(view.borrow().clone(), width())` can deadlock if `width`
//! reads the view too. This channel only returns clones. Put a large value into an `Arc`.

use std::sync::Arc;

use tokio::sync::watch as signal;

use super::RwLock;

/// Returns both ends of a channel.
pub fn channel<T: Clone>(first: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(first);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// All senders are gone, so the value cannot change again.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("channel closed")]
pub struct Closed;

/// Changes the value.
#[derive(Clone, Debug, Default)]
pub struct Sender<T> {
    value: Arc<RwLock<T>>,
    changes: signal::Sender<()>,
}

impl<T: Clone> Sender<T> {
    /// Returns a channel without receivers.
    pub fn new(first: T) -> Self {
        Self {
            value: Arc::new(RwLock::new(first)),
            changes: signal::Sender::new(()),
        }
    }

    /// Returns the current value.
    pub fn get(&self) -> T {
        self.value.read().clone()
    }

    /// Returns a receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver {
            value: self.value.clone(),
            changes: self.changes.subscribe(),
        }
    }

    /// Returns the number of receivers that were not dropped.
    pub fn receiver_count(&self) -> usize {
        self.changes.receiver_count()
    }

    /// Sets the value, and returns the former one.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }

    /// Changes the value. `modify` runs under the lock.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Runs `modify` under the lock, and wakes the receivers if it returns `true`.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = modify(&mut self.value.write());
        if is_modified {
            self.changes.send_replace(());
        }
        is_modified
    }
}

/// Reads the value, and remembers which change it has seen.
#[derive(Clone, Debug)]
pub struct Receiver<T> {
    value: Arc<RwLock<T>>,
    changes: signal::Receiver<()>,
}

impl<T: Clone> Receiver<T> {
    /// Returns the current value.
    pub fn get(&self) -> T {
        self.value.read().clone()
    }

    /// Returns the current value, and marks it as seen.
    pub fn get_and_update(&mut self) -> T {
        // Mark first, then read. A change in between is then reported again later. In the other
        // order, it would be marked as seen without having been read.
        self.mark_unchanged();
        self.get()
    }

    /// Marks the current value as seen.
    pub fn mark_unchanged(&mut self) {
        self.changes.mark_unchanged();
    }

    /// Returns whether there is a change that was not seen.
    pub fn has_changed(&self) -> Result<bool, Closed> {
        self.changes.has_changed().map_err(|_| Closed)
    }

    /// Waits for a change that was not seen, and marks it as seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.changes.changed().await.map_err(|_| Closed)
    }

    /// Waits for a value for which `is_wanted` returns `true`. `is_wanted` runs without the lock.
    pub async fn wait_for(&mut self, mut is_wanted: impl FnMut(&T) -> bool) -> Result<T, Closed> {
        loop {
            if let Some(value) = Some(self.get_and_update()).filter(&mut is_wanted) {
                return Ok(value);
            }
            self.changed().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readers_hold_no_lock() {
        let (sender, mut receiver) = channel(1);
        assert_eq!((receiver.get(), sender.send_replace(2)), (1, 1));

        let found = receiver.wait_for(|value| sender.send_replace(value + 1) == 4);
        assert_eq!(found.await.unwrap(), 4);
    }

    #[tokio::test]
    async fn last_value_arrives_before_the_end() {
        let (sender, mut receiver) = channel(1);
        let last = async move { sender.send_replace(2) };
        let (found, _) = tokio::join!(biased; receiver.wait_for(|value| *value == 2), last);
        assert_eq!(found.unwrap(), 2);
        assert!(receiver.wait_for(|value| *value == 3).await.is_err());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "cycle")]
    fn read_during_a_change_panics() {
        let sender = Sender::new(1);
        sender.send_modify(|value| *value = sender.get());
    }
}
