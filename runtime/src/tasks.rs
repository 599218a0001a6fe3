//! Named, tracked tasks that are cancelled together.
//!
//! Panics are always logged with the task's name. If a critical task fails, panics or exits early,
//! all tasks are cancelled and the cause is recorded, so a process never keeps running half broken.

use crate::workers::WorkerPlacement;
use futures_util::FutureExt;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// A group of tasks. Clones are handles to the same group.
#[derive(Clone)]
pub struct Tasks {
    group: Arc<TaskGroup>,
}

/// The failure that cancelled all tasks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{task} failed: {reason}")]
pub struct TaskFailure {
    /// The task that failed.
    pub task: String,
    /// Its error, its panic message, or a note that it exited early.
    pub reason: String,
}

/// The output of a task: `()`, `!`, or a `Result` whose error is logged under the task's name.
pub trait TaskOutput {
    /// The error message, if the task failed.
    fn error(self) -> Option<String>;
}

impl TaskOutput for () {
    fn error(self) -> Option<String> {
        None
    }
}

impl<T, E: fmt::Display> TaskOutput for Result<T, E> {
    fn error(self) -> Option<String> {
        self.err().map(|error| error.to_string())
    }
}

#[expect(private_interfaces, reason = "`FnReturn` only names the type `!`, which is not private")]
impl TaskOutput for Never {
    fn error(self) -> Option<String> {
        match self {}
    }
}

/// The never type. Stable Rust only allows `!` as a function's return type.
type Never = <fn() -> ! as FnReturn>::Value;

/// The return type of a function pointer.
trait FnReturn {
    type Value;
}

impl<T> FnReturn for fn() -> T {
    type Value = T;
}

struct TaskGroup {
    parent: Option<Arc<TaskGroup>>,
    token: CancellationToken,
    tracker: TaskTracker,
    alive: Mutex<TaskNames>,
    root: Arc<TaskRoot>,
}

#[derive(Default)]
struct TaskNames {
    next: u64,
    by_id: BTreeMap<u64, Arc<str>>,
}

struct TaskRoot {
    token: CancellationToken,
    failure: OnceLock<TaskFailure>,
}

/// Registers a running task in its group and all ancestor groups until dropped.
struct TaskRegistration {
    group: Arc<TaskGroup>,
    id: u64,
    _tracked: TaskTrackerToken,
    _parent: Option<Box<TaskRegistration>>,
}

impl TaskRegistration {
    fn new(group: &Arc<TaskGroup>, name: &Arc<str>) -> Self {
        let above = group.parent.as_ref().map(|parent| Box::new(Self::new(parent, name)));
        let tracked = group.tracker.token();
        let mut names = group.names();
        let id = names.next;
        names.next += 1;
        names.by_id.insert(id, name.clone());
        drop(names);
        Self { group: group.clone(), id, _tracked: tracked, _parent: above }
    }
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        self.group.names().by_id.remove(&self.id);
    }
}

impl TaskGroup {
    fn names(&self) -> MutexGuard<'_, TaskNames> {
        self.alive.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

impl Tasks {
    /// Creates an empty group with its own token.
    pub fn new() -> Self {
        let token = CancellationToken::new();
        let root = Arc::new(TaskRoot { token: token.clone(), failure: OnceLock::new() });
        Self::group(None, token, root)
    }

    fn group(
        parent: Option<Arc<TaskGroup>>,
        token: CancellationToken,
        root: Arc<TaskRoot>,
    ) -> Self {
        let group =
            TaskGroup { parent, token, tracker: TaskTracker::new(), alive: Mutex::default(), root };
        Self { group: Arc::new(group) }
    }

    /// Creates a child group. It is cancelled and awaited with this group, but can also shut down
    /// on its own. A critical failure in it still cancels all groups.
    pub fn child(&self) -> Self {
        Self::group(
            Some(self.group.clone()),
            self.group.token.child_token(),
            self.group.root.clone(),
        )
    }

    /// The token that is cancelled on shutdown. Every task should exit soon afterward.
    pub fn token(&self) -> CancellationToken {
        self.group.token.clone()
    }

    /// Resolves when the group is cancelled.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + Sync + 'static {
        self.token().cancelled_owned()
    }

    /// Cancels the group without waiting.
    pub fn cancel(&self) {
        self.group.token.cancel();
    }

    /// Runs `task` on the current runtime. Panics outside a tokio runtime.
    pub fn spawn<F>(&self, name: impl Into<String>, task: F) -> JoinHandle<()>
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        self.spawn_on(&Handle::current(), name, task)
    }

    /// Runs `task` on the runtime of `handle`.
    pub fn spawn_on<F>(&self, handle: &Handle, name: impl Into<String>, task: F) -> JoinHandle<()>
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        handle.spawn(self.supervise(name.into(), Criticality::Normal, task))
    }

    /// Like [`spawn`](Self::spawn), on the worker of `placement`.
    pub fn spawn_placed<F>(&self, placement: WorkerPlacement, name: impl Into<String>, task: F)
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        placement.spawn(self.supervise(name.into(), Criticality::Normal, task));
    }

    /// Runs a task that must last until it is cancelled. If it fails, panics or exits early, all
    /// tasks are cancelled and [`Tasks::failure`] returns the cause.
    pub fn spawn_critical<F>(&self, name: impl Into<String>, task: F) -> JoinHandle<()>
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        self.spawn_critical_on(&Handle::current(), name, task)
    }

    /// [`Tasks::spawn_critical`] on the runtime of `handle`.
    pub fn spawn_critical_on<F>(
        &self,
        handle: &Handle,
        name: impl Into<String>,
        task: F,
    ) -> JoinHandle<()>
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        handle.spawn(self.supervise(name.into(), Criticality::Critical, task))
    }

    /// Runs `body` on its own OS thread as a critical task, see [`Tasks::spawn_critical`].
    ///
    /// # Errors
    /// The thread could not be started because of a thread or memory limit.
    pub fn spawn_critical_thread<F, T>(&self, name: impl Into<String>, body: F) -> io::Result<()>
    where
        F: FnOnce(CancellationToken) -> T + Send + 'static,
        T: TaskOutput,
    {
        let name = name.into();
        let shared: Arc<str> = name.as_str().into();
        let tasks = self.clone();
        let alive = TaskRegistration::new(&self.group, &shared);
        let token = self.token();
        std::thread::Builder::new().name(name).spawn(move || {
            let end = catch_unwind(AssertUnwindSafe(|| body(token).error()));
            tasks.on_task_ended(&shared, Criticality::Critical, end);
            drop(alive);
        })?;
        Ok(())
    }

    /// Records the failure of `task`, unless one is already recorded, and cancels all groups.
    pub fn fail(&self, task: impl Into<String>, reason: impl Into<String>) {
        let failure = TaskFailure { task: task.into(), reason: reason.into() };
        tracing::error!(
            task = failure.task,
            reason = failure.reason,
            "stopping the process because a critical task failed"
        );
        // keep the first failure: later ones are consequences of the shutdown
        let _ = self.group.root.failure.set(failure);
        self.group.root.token.cancel();
    }

    /// The failure that cancelled all tasks, if any.
    pub fn failure(&self) -> Option<TaskFailure> {
        self.group.root.failure.get().cloned()
    }

    /// The names of the running tasks, including those in child groups, in start order.
    pub fn alive(&self) -> Vec<String> {
        self.group.names().by_id.values().map(|name| name.to_string()).collect()
    }

    /// Cancels the group and waits up to `deadline` for its tasks.
    ///
    /// # Errors
    /// The names of the tasks that are still running. They are also logged.
    pub async fn shutdown(&self, deadline: Duration) -> Result<(), Vec<String>> {
        self.cancel();
        self.group.tracker.close();
        if tokio::time::timeout(deadline, self.group.tracker.wait()).await.is_ok() {
            return Ok(());
        }
        let alive = self.alive();
        tracing::error!(
            alive = alive.join(", "),
            ?deadline,
            "tasks are still running after the shutdown deadline"
        );
        Err(alive)
    }

    fn supervise<F>(
        &self,
        name: String,
        criticality: Criticality,
        task: F,
    ) -> impl Future<Output = ()> + Send + 'static
    where
        F: Future<Output: TaskOutput> + Send + 'static,
    {
        let name: Arc<str> = name.into();
        let tasks = self.clone();
        let alive = TaskRegistration::new(&self.group, &name);
        // unwind safety: the task's state is not used after a panic
        AssertUnwindSafe(task).catch_unwind().map(move |end| {
            tasks.on_task_ended(&name, criticality, end.map(TaskOutput::error));
            drop(alive);
        })
    }

    fn on_task_ended(
        &self,
        name: &str,
        criticality: Criticality,
        end: Result<Option<String>, Box<dyn Any + Send>>,
    ) {
        // a failure during shutdown is not its cause
        let critical = criticality == Criticality::Critical && !self.group.token.is_cancelled();
        let reason = match end {
            Ok(None) if critical => "exited unexpectedly".to_owned(),
            Ok(None) => return,
            Ok(Some(error)) => error,
            Err(panic) => format!("panicked: {}", panic_message(&*panic)),
        };
        if critical {
            self.fail(name, reason);
        } else {
            tracing::error!(task = name, reason, "a task failed");
        }
    }
}

/// Whether the end of a task stops its group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Criticality {
    Normal,
    Critical,
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tasks")
            .field("alive", &self.alive())
            .field("failure", &self.failure())
            .finish()
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

#[cfg(test)]
mod tests;
