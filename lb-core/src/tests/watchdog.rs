//! The watchdog on an embedded engine. Its items are not part of the stable API.

use lb_engine::engine::Watchdog;
use std::sync::{Arc, mpsc};
use std::time::Duration;

#[test]
fn checks_do_not_wait_for_the_locks_of_the_status() {
    let engine = Arc::new(super::start(super::free_address(), "", |_| ()));
    let mut watchdog = Watchdog::new(Arc::clone(&engine));
    let (sender, receiver) = mpsc::channel();
    let must_end = lb_engine::status::with_history(engine.active_plan(), |_| {
        // The third check finds the sampler's queue full.
        std::thread::spawn(move || sender.send((0..3).any(|_| watchdog.check())));
        receiver.recv_timeout(Duration::from_secs(60))
    });
    assert_eq!(must_end, Ok(false));
    engine.stop();
    engine.wait();
}
