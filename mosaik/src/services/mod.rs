//! Typed remote procedure calls (RPC), with load balancing, deadlines and retries.
//!
//! Use a service for requests that need no consensus, such as pricing an order. Any number of nodes
//! serve it, and a client discovers them and picks one for each call. Declare a service with
//! [`#[mosaik::service]`](macro@crate::service), whose page also shows how to retry safely, or at
//! run time with [`Services`].
//!
//! # Examples
//!
//! ```
//! # #[tokio::main] async fn main() -> anyhow::Result<()> {
//! # let network = mosaik::Network::builder(mosaik::NetworkId::random()).no_env().offline().build().await?;
//! struct Greeter;
//!
//! #[mosaik::service(name = "greeter", timeout = "2s")]
//! impl Greeter {
//!     #[call(idempotent)]
//!     async fn greet(&self, name: String) -> String {
//!         format!("hello, {name}")
//!     }
//! }
//!
//! let serving = Greeter.serve(&network);
//! // On any node of the network:
//! let greeter = Greeter::client(&network);
//! assert_eq!(greeter.greet("Ada".into()).await?, "hello, Ada");
//! serving.close().await;
//! # Ok(()) }
//! ```
//!
//! # Guarantees
//!
//! - Each [`CallError`] has an [`Outcome`]: the call did not run, may have run, or ran.
//! - A call that is not idempotent runs at most once. Its handler runs to its end when the caller goes away,
//!   unless it has a [time limit](ServerBuilder::handler_timeout).
//! - A call that did not run moves to another server. A call that may have run is repeated only if both
//!   sides declare its method idempotent.
//! - [`Serving::close`] fails no call that ends within the server's grace period.
//! - A server past its limits refuses calls at once, as [`Cause::Busy`].

pub use mosaik_services::{
    Answers, Call, CallEnd, CallError, CallInfo, CallRefusal, Caller, Cause, Client, ClientBuilder,
    Condition, Hook, MAX_MESSAGE, MAX_METADATA, Message, Metadata, Method, Outcome, Replies,
    ServerBuilder, ServiceExplanation, Services, Serving, When, WithMetadata, WriteError,
};
#[doc(hidden)]
pub use mosaik_services::{Items, ListedService, ServiceListing};

#[cfg(test)]
mod tests;
