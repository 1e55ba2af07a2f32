//! Awaits many futures at once.

use std::pin::Pin;

use futures::future::maybe_done;

/// Polls all futures concurrently, and returns their outputs in order.
///
/// The function of this name in `futures` compiles some 140 functions for each type of future. Here it sees one type.
pub fn join_all<F: Future<Output: Send> + Send>(
    futures: impl IntoIterator<Item = F>,
) -> impl Future<Output = Vec<F::Output>> {
    let mut slots = Vec::new();
    for future in futures {
        slots.push(Box::pin(maybe_done(future)));
    }
    async move {
        let mut erased: Vec<Pin<&mut (dyn Future<Output = ()> + Send)>> = Vec::new();
        for slot in &mut slots {
            erased.push(slot.as_mut());
        }
        futures::future::join_all(erased).await;
        let mut outputs = Vec::with_capacity(slots.len());
        for slot in &mut slots {
            outputs.push(slot.as_mut().take_output().expect("all futures have ended"));
        }
        outputs
    }
}
