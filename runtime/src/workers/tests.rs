use super::*;
use tokio::sync::{mpsc, oneshot};

/// Asks a task where it runs.
type WorkerQuery = mpsc::Sender<oneshot::Sender<usize>>;

fn reporter() -> (WorkerQuery, impl Future<Output = ()>) {
    let (query, mut queries): (WorkerQuery, _) = mpsc::channel(1);
    (query, async move {
        while let Some(reply) = queries.recv().await {
            // one poll for each query, however fast they come
            tokio::task::yield_now().await;
            reply.send(current_worker()).unwrap();
        }
    })
}

async fn ask(query: &WorkerQuery) -> usize {
    let (reply, replied) = oneshot::channel();
    query.send(reply).await.unwrap();
    replied.await.unwrap()
}

#[tokio::test]
async fn connections_take_turns_on_the_active_workers() {
    let workers = Workers::start(3, CancellationToken::new()).unwrap();
    for (active, expected) in [(3, [0, 1, 2, 0]), (2, [0, 1, 0, 1])] {
        workers.set_active(active).unwrap();
        for (turn, expected) in expected.into_iter().enumerate() {
            let (query, task) = reporter();
            workers.place(turn).spawn(task);
            assert_eq!(ask(&query).await, expected);
        }
    }
    workers.stop().await;
}

#[tokio::test]
async fn related_tasks_move_together_unless_they_are_fixed_or_too_heavy() {
    let workers = Workers::start(2, CancellationToken::new()).unwrap();
    let [light, heavy, fixed] = [true, true, false].map(|may_move| {
        let (parent, parent_task) = reporter();
        let (child, child_task) = reporter();
        workers.place(0).spawn(async move {
            if may_move {
                allow_moves();
            }
            spawn_in_place(child_task);
            parent_task.await;
        });
        [parent, child]
    });
    for query in light.iter().chain(&fixed).chain(heavy.iter().cycle().take(100)) {
        assert_eq!(ask(query).await, 0);
    }
    workers.shift_load(0, 1, 50);
    for (tasks, worker) in [(&heavy, 0), (&fixed, 0), (&light, 1)] {
        assert_eq!([ask(&tasks[0]).await, ask(&tasks[1]).await], [worker; 2]);
    }
    assert_eq!(workers.metrics.worker_moves.get(), 1);
    // a retired worker gives them back
    workers.set_active(1).unwrap();
    workers.shift_load(0, 0, 0);
    assert_eq!([ask(&light[0]).await, ask(&light[1]).await], [0; 2]);
    workers.stop().await;
}
