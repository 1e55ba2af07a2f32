//! Runs several futures in one task, each with a waker of its own.
//!
//! The small tasks of one Raft pass every entry back and forth. Between tokio's tasks, each such hand-over takes a trip through
//! the scheduler, and often wakes another thread. In a bundle, it only adds the woken future to a queue that the running task
//! works off. A future that blocks its thread would hold up all others, so it doesn't belong in a bundle.
//!
//! Gain in `tests/compare`, row `write-client-p50`: 940 µs with a bundle for each Raft, and 1,110 without.

use std::{
    collections::VecDeque,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use futures::{
    FutureExt as _,
    future::BoxFuture,
    task::{ArcWake, waker_ref},
};
use tokio::{sync::oneshot, task::coop::has_budget_remaining};

use super::{Tasks, lock};

/// The most polls before a bundle yields to other tasks, even if they have not used up tokio's budget.
const MAX_POLLS: usize = 64;

/// A handle to a task that polls many futures, in the order of their wake-ups. Clones share the task.
#[derive(Clone)]
pub struct Bundle(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    ready: VecDeque<Ready>,
    /// Set only while the task waits, so that a wake-up during its poll doesn't schedule it again.
    task: Option<Waker>,
    is_closed: bool,
}

/// A future that needs a poll.
enum Ready {
    New(BoxFuture<'static, ()>),
    /// The future in this slot.
    Woken(usize),
}

impl Bundle {
    /// Starts an empty bundle, whose futures are dropped when `tasks` is cancelled.
    pub fn start(tasks: &Tasks) -> Self {
        let bundle = Self(Arc::default());
        tasks.spawn(BundleTask {
            bundle: bundle.clone(),
            slots: Vec::new(),
            tasks: tasks.clone(),
        });
        bundle
    }

    /// Runs `future` until it ends or the bundle is cancelled. Its panic ends no other future.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(future));
    }

    /// Like [`spawn`](Self::spawn), without a second box.
    pub fn spawn_boxed(&self, future: BoxFuture<'static, ()>) {
        self.push(Ready::New(future));
    }

    /// Awaits `future` in the bundle, and cancels it when dropped. Returns `None` if the bundle is cancelled first.
    ///
    /// # Panics
    /// Propagates a panic of `future`.
    pub async fn run<T: Send + 'static>(&self, future: BoxFuture<'static, T>) -> Option<T> {
        let (mut done, result) = oneshot::channel();
        self.spawn(async move {
            let outcome = tokio::select! {
                biased;
                () = done.closed() => return,
                outcome = AssertUnwindSafe(future).catch_unwind() => outcome,
            };
            // If the caller was cancelled just now, the result is discarded.
            drop(done.send(outcome));
        });
        let outcome = result.await.ok()?;
        Some(outcome.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    fn push(&self, ready: Ready) {
        let mut queue = lock(&self.0);
        if queue.is_closed {
            // The destructor of a future may wake another future, which takes this lock.
            drop(queue);
            return;
        }
        queue.ready.push_back(ready);
        let task = queue.task.take();
        drop(queue);
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Takes the next future that needs a poll. If there is none, the next one wakes `task`.
    fn pop(&self, task: &Waker) -> Option<Ready> {
        let mut queue = lock(&self.0);
        let ready = queue.ready.pop_front();
        queue.task = ready.is_none().then(|| task.clone());
        ready
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bundle").finish_non_exhaustive()
    }
}

/// Owns the futures. Their wakers don't, because a future may hold its own waker.
struct BundleTask {
    bundle: Bundle,
    slots: Vec<Option<Child>>,
    tasks: Tasks,
}

struct Child {
    future: BoxFuture<'static, ()>,
    waker: Arc<ChildWaker>,
}

struct ChildWaker {
    bundle: Bundle,
    slot: usize,
    is_queued: AtomicBool,
}

impl ArcWake for ChildWaker {
    fn wake_by_ref(waker: &Arc<Self>) {
        if !waker.is_queued.swap(true, Ordering::AcqRel) {
            waker.bundle.push(Ready::Woken(waker.slot));
        }
    }
}

impl Future for BundleTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..MAX_POLLS {
            let slot = match self.bundle.pop(cx.waker()) {
                Some(Ready::New(future)) => self.insert(future),
                Some(Ready::Woken(slot)) => slot,
                None => return Poll::Pending,
            };
            self.poll_child(slot);
            // The next future could do nothing now. It keeps its place, so that one busy future cannot starve it.
            if !has_budget_remaining() {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl BundleTask {
    fn insert(&mut self, future: BoxFuture<'static, ()>) -> usize {
        let free = self.slots.iter().position(Option::is_none);
        let slot = free.unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let waker = Arc::new(ChildWaker {
            bundle: self.bundle.clone(),
            slot,
            is_queued: AtomicBool::new(false),
        });
        self.slots[slot] = Some(Child { future, waker });
        slot
    }

    fn poll_child(&mut self, slot: usize) {
        // A waker can outlive its future. If the slot has a new future by then, that one gets a harmless poll.
        let Some(Child { future, waker }) = &mut self.slots[slot] else {
            return;
        };
        // Unlike a store, the swap also acquires what a waker has written before it found the flag set.
        waker.is_queued.swap(false, Ordering::AcqRel);
        // Unwind safety: a future that has panicked is never polled again.
        let polled = catch_unwind(AssertUnwindSafe(|| {
            future.poll_unpin(&mut Context::from_waker(&waker_ref(waker)))
        }));
        match polled {
            Ok(Poll::Pending) if has_budget_remaining() => return,
            // tokio postpones the wake-up of a future without budget until this thread is idle, and the thread's next task
            // may block it.
            Ok(Poll::Pending) => return ArcWake::wake_by_ref(waker),
            Ok(Poll::Ready(())) => {}
            // A simulation fails on the panic of a task, so the panic goes on in a task of its own.
            Err(panic) => self.tasks.spawn(async move { resume_unwind(panic) }),
        }
        self.slots[slot] = None;
    }
}

impl Drop for BundleTask {
    fn drop(&mut self) {
        let mut queue = lock(&self.bundle.0);
        queue.is_closed = true;
        let unstarted = std::mem::take(&mut queue.ready);
        queue.task = None;
        drop(queue);
        drop(unstarted);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};

    use tokio::{sync::mpsc, task::coop::consume_budget};

    use super::*;

    fn start() -> (Bundle, Tasks) {
        let tasks = Tasks::new(tracing::Span::none());
        (Bundle::start(&tasks), tasks)
    }

    #[tokio::test]
    async fn futures_answer_each_other_before_another_task_runs() {
        let (bundle, tasks) = start();
        let (ask, mut questions) = mpsc::channel(1);
        let (answer, mut answers) = mpsc::channel(1);
        bundle.spawn(async move {
            while let Some(number) = questions.recv().await {
                answer.send(number).await.unwrap();
            }
        });
        let asking = async move {
            let (ran, mut has_run) = oneshot::channel();
            tasks.spawn(async move { ran.send(()).unwrap() });
            for number in 0..10 {
                ask.send(number).await.unwrap();
                assert_eq!(answers.recv().await, Some(number));
            }
            assert!(has_run.try_recv().is_err());
            has_run.await.unwrap();
        };
        bundle.run(asking.boxed()).await.unwrap();
    }

    #[tokio::test]
    async fn busy_futures_starve_nobody() {
        let (bundle, _tasks) = start();
        bundle.spawn(async {
            loop {
                consume_budget().await;
            }
        });
        bundle.spawn(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        let work = async {
            for _ in 0..1000 {
                consume_budget().await;
            }
        };
        assert_eq!(bundle.run(work.boxed()).await, Some(()));
    }

    #[tokio::test]
    async fn future_without_budget_keeps_the_bundle_runnable() {
        let (bundle, tasks) = start();
        let turns = Arc::new(Mutex::new(0));
        let counted = turns.clone();
        tasks.spawn(poll_fn(move |cx| {
            *lock(&counted) += 1;
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        // The work takes eight budgets, and the other task gets one turn between two of them.
        let work = async move {
            let before = *lock(&turns);
            for _ in 0..1000 {
                consume_budget().await;
            }
            *lock(&turns) - before
        };
        let turns = bundle.run(work.boxed()).await.unwrap();
        assert!(turns <= 8, "the other task had {turns} turns");
    }

    #[tokio::test]
    async fn panic_ends_only_its_future() {
        let (bundle, _tasks) = start();
        bundle.spawn(async { panic!("unheard") });
        let heard = bundle.run::<()>(async { panic!("heard") }.boxed());
        assert!(AssertUnwindSafe(heard).catch_unwind().await.is_err());
        assert_eq!(bundle.run(async { 7 }.boxed()).await, Some(7));
    }

    #[tokio::test]
    async fn future_is_dropped_with_its_caller_or_its_set() {
        let (bundle, tasks) = start();
        let endless = || {
            let (alive, dropped) = oneshot::channel::<()>();
            let future = async move {
                let _alive = alive;
                pending::<()>().await;
            };
            (future.boxed(), dropped)
        };
        let (future, dropped) = endless();
        assert_eq!(bundle.run(future).now_or_never(), None);
        dropped.await.unwrap_err();

        let (future, started) = endless();
        bundle.spawn_boxed(future);
        bundle.run(async {}.boxed()).await.unwrap();
        let (future, unstarted) = endless();
        bundle.spawn_boxed(future);
        tasks.cancel();
        tasks.wait().await;
        for dropped in [started, unstarted] {
            assert!(dropped.now_or_never().is_some());
        }
        assert_eq!(bundle.run(endless().0).await, None);
    }
}
