//! A thread that repeats something while its guard lives.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

pub(super) struct Background {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Background {
    pub(super) fn repeat(pause: Duration, mut action: impl FnMut() + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&stop);
        let thread = Some(thread::spawn(move || {
            while !is_stopped.load(Ordering::SeqCst) {
                action();
                thread::sleep(pause);
            }
        }));
        Self { stop, thread }
    }
}

/// A thread that has panicked has stopped watching, so the test must not pass.
impl Drop for Background {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        let is_sound = self.thread.take().is_none_or(|it| it.join().is_ok());
        assert!(is_sound || thread::panicking(), "a thread has failed");
    }
}
