//! Orders the work of the tasks on one thread.

use std::future::poll_fn;
use std::task::Poll;

/// Lets the tasks that are ready run first. Unlike tokio's `yield_now`, it makes no system call.
///
/// Tasks that call it before a write make their writes in a row. The reading process then wakes up
/// once for all of them, and a wakeup costs more than a small write.
pub fn after_ready_tasks() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_ready_tasks_prepare_before_the_first_writes() {
        let (steps, mut seen) = tokio::sync::mpsc::channel(4);
        for steps in [steps.clone(), steps] {
            tokio::spawn(async move {
                steps.try_send("prepare").unwrap();
                after_ready_tasks().await;
                steps.try_send("write").unwrap();
            });
        }
        for expected in ["prepare", "prepare", "write", "write"] {
            assert_eq!(seen.recv().await, Some(expected));
        }
    }
}
