// The defect: a load and a store are not one atomic increment.
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

fn take_ticket(next: &AtomicU32) {
    let ticket = next.load(SeqCst);
    next.store(ticket + 1, SeqCst);
}

#[test]
fn counts_both() {
    let next = AtomicU32::new(0);
    std::thread::scope(|scope| {
        scope.spawn(|| take_ticket(&next));
        scope.spawn(|| take_ticket(&next));
    });
    assert_eq!(next.load(SeqCst), 2);
}

#[test]
fn counts_one() {
    let next = AtomicU32::new(0);
    take_ticket(&next);
    assert_eq!(next.load(SeqCst), 1);
}
