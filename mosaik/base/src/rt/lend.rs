//! Runs blocking work that must finish even if all threads of the runtime wait for it.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex},
    thread,
};

use tokio::runtime::Handle;

use super::lock;

/// The stack of the thread: 64 MiB. The work may run user code, for which the runtime has large stacks.
pub(super) const STACK: usize = 64 * 1024 * 1024;

/// Runs `work` on another thread, while `stand_in` takes the place of `value`.
///
/// After the first poll, the work needs nothing of the runtime. Dropping the future waits for the work.
pub async fn lend<T: Send + 'static, R: Send + 'static>(
    value: &mut T,
    stand_in: T,
    work: impl FnOnce(&mut T) -> R + Send + 'static,
) -> R {
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = super::Machine::current() {
        let result = work(value);
        super::sleep(machine.disk().take_cost()).await;
        return result;
    }
    let runtime = Handle::current();
    let span = tracing::Span::current();
    let loan = Arc::new(Mutex::new(Loan {
        value: mem::replace(value, stand_in),
        work: Some(Box::new(move |value: &mut T| {
            let _entered = runtime.enter();
            span.in_scope(|| work(value))
        })),
        result: None,
    }));
    let lender = Lender {
        place: value,
        loan: loan.clone(),
    };
    let finish = move || lock(&loan).finish();
    // The blocking pool alone is not enough, because all of its threads may be waiting.
    let thread = thread::Builder::new().stack_size(STACK);
    if let Err(error) = thread.spawn(finish.clone()) {
        tracing::warn!(%error, "cannot start a thread, so its work blocks the runtime");
        finish();
    }
    // Unlike a channel, this wait keeps a paused clock from advancing.
    super::blocking(finish).await;
    let result = lock(&lender.loan).result.take();
    result
        .expect("the work has finished")
        .unwrap_or_else(|panic| resume_unwind(panic))
}

type Work<T, R> = Box<dyn FnOnce(&mut T) -> R + Send>;

struct Loan<T, R> {
    value: T,
    work: Option<Work<T, R>>,
    result: Option<thread::Result<R>>,
}

impl<T, R> Loan<T, R> {
    /// The first caller does the work.
    fn finish(&mut self) {
        if let Some(work) = self.work.take() {
            self.result = Some(catch_unwind(AssertUnwindSafe(|| work(&mut self.value))));
        }
    }
}

/// Puts the value back when dropped.
struct Lender<'a, T, R> {
    place: &'a mut T,
    loan: Arc<Mutex<Loan<T, R>>>,
}

impl<T, R> Drop for Lender<'_, T, R> {
    fn drop(&mut self) {
        let mut loan = lock(&self.loan);
        loan.finish();
        mem::swap(self.place, &mut loan.value);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    #[tokio::test]
    async fn dropped_future_returns_the_finished_value() {
        let mut value = 1;
        super::lend(&mut value, 0, |value| *value += 1).now_or_never();
        assert_eq!(value, 2);
    }
}
