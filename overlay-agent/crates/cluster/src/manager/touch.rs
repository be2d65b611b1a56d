//! Sends the watchers of a manager that is out of touch to the other managers.

use std::time::Duration;

use tokio::time::sleep;

use super::Manager;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// So many checks in a row take longer than an election.
const OUT_OF_TOUCH: u32 = 5;

impl Manager {
    /// Ends all watches while this manager has not been [current](Self::is_current) for a while. One check serves all
    /// watchers, so that idle ones need no timer. Never ends.
    pub(crate) async fn check_touch(&self) {
        let mut missed = 0;
        loop {
            sleep(CHECK_INTERVAL).await;
            missed = if self.is_current() { 0 } else { missed + 1 };
            if missed >= OUT_OF_TOUCH {
                self.out_of_touch.notify_waiters();
            }
        }
    }
}
