//! Records the histories of concurrent clients and checks them for linearizability.
//!
//! Each invocation is recorded before the call and each outcome after it, in one order across all
//! clients. A linearization must respect this order. A call with an unknown outcome stays open to
//! the end of the history: it may take effect at any time after its invocation, or never. Histories
//! are kept per key, because a history is linearizable if each key's history is.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// One call.
#[derive(Clone, Debug)]
pub struct Call<O> {
    /// The client that made it, for diagnostics.
    pub client: String,
    /// The operation, including its outcome once known.
    pub operation: O,
    /// When it was invoked, since the recording began.
    pub invoked: Duration,
    /// The position of the invocation in the global event order.
    start: usize,
    /// The time and position of the response. `None` if the outcome is unknown.
    returned: Option<(Duration, usize)>,
}

/// Identifies a recorded call.
#[derive(Clone, Copy, Debug)]
pub struct CallId(usize);

/// The calls for one key.
#[derive(Clone, Debug)]
pub struct Calls<O>(Vec<Call<O>>);

/// Records the calls of concurrent clients by key.
#[derive(Debug)]
pub struct Recorder<O> {
    began: Instant,
    state: Mutex<State<O>>,
}

#[derive(Debug)]
struct State<O> {
    events: usize,
    /// `None` marks a discarded call.
    calls: BTreeMap<String, Vec<Option<Call<O>>>>,
}

impl<O> Default for Recorder<O> {
    fn default() -> Self {
        let state = State { events: 0, calls: BTreeMap::new() };
        Self { began: Instant::now(), state: Mutex::new(state) }
    }
}

impl<O: Clone> Recorder<O> {
    /// Records an invocation. `operation` represents the call while its outcome is unknown.
    pub fn invoke(&self, key: &str, client: &str, operation: O) -> CallId {
        let mut state = self.locked();
        let start = state.next();
        let calls = state.calls.entry(key.to_owned()).or_default();
        let client = client.to_owned();
        let invoked = self.began.elapsed();
        calls.push(Some(Call { client, operation, invoked, start, returned: None }));
        CallId(calls.len() - 1)
    }

    /// Records a response. `operation` includes the outcome.
    pub fn complete(&self, key: &str, id: CallId, operation: O) {
        let mut state = self.locked();
        let at = state.next();
        let call = state
            .calls
            .get_mut(key)
            .and_then(|calls| calls[id.0].as_mut())
            .expect("a call that was invoked");
        call.operation = operation;
        call.returned = Some((self.began.elapsed(), at));
    }

    /// Discards a call that changed nothing and returned no data, such as a refused write or a
    /// failed read.
    pub fn forget(&self, key: &str, id: CallId) {
        let mut state = self.locked();
        state.calls.get_mut(key).expect("a key that was invoked")[id.0] = None;
    }

    /// What was recorded, by key.
    pub fn histories(&self) -> BTreeMap<String, Calls<O>> {
        let state = self.locked();
        state
            .calls
            .iter()
            .map(|(key, calls)| (key.clone(), Calls(calls.iter().flatten().cloned().collect())))
            .collect()
    }

    fn locked(&self) -> MutexGuard<'_, State<O>> {
        self.state.lock().unwrap()
    }
}

impl<O> State<O> {
    fn next(&mut self) -> usize {
        self.events += 1;
        self.events
    }
}

impl<O: Clone + Debug> Calls<O> {
    /// How many calls there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no calls.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many of them have no known outcome.
    pub fn open(&self) -> usize {
        self.0.iter().filter(|call| call.returned.is_none()).count()
    }

    /// Mutable access to the operations, so a test of the checker can corrupt a valid history.
    pub fn operations(&mut self) -> impl DoubleEndedIterator<Item = &mut O> {
        self.0.iter_mut().map(|call| &mut call.operation)
    }

    /// Whether the calls can be ordered, each between its invocation and its response, so that `S`
    /// produces the same results.
    pub fn is_linearizable<S: Specification<Operation = O>>(&self) -> bool {
        // The checker rejects an empty history.
        self.is_empty() || WGLChecker::<S>::is_linearizable(History::from_actions(self.actions()))
    }

    /// The history as text, for debugging.
    pub fn text(&self) -> String {
        let ms = |time: Duration| format!("{:9.1}", time.as_secs_f64() * 1e3);
        let lines = self.0.iter().map(|call| {
            let end = call.returned.map_or_else(|| "        ?".to_owned(), |(end, _)| ms(end));
            format!("{} {end} ms  {:<12} {:?}\n", ms(call.invoked), call.client, call.operation)
        });
        lines.collect()
    }

    /// The events in order, with one process per call. Open calls return at the end.
    fn actions(&self) -> Vec<(usize, Action<O>)> {
        let mut events = Vec::with_capacity(self.0.len() * 2);
        for (process, call) in self.0.iter().enumerate() {
            let end = call.returned.map_or(usize::MAX, |(_, at)| at);
            events.push((call.start, process, Action::Call(call.operation.clone())));
            events.push((end, process, Action::Response(call.operation.clone())));
        }
        events.sort_by_key(|(at, process, _)| (*at, *process));
        events.into_iter().map(|(_, process, action)| (process, action)).collect()
    }
}
