//! The methods that all public streams have, so that a program needs no `StreamExt` to read them.

/// The error of `recv` on a stream of events, snapshots, changes or dead letters. The docs of each stream say
/// when it ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream has ended")]
#[non_exhaustive]
pub struct StreamEnded;

/// Lets the crates above make the error, which users cannot.
pub const STREAM_ENDED: StreamEnded = StreamEnded;

/// Generates an inherent `next` in the `impl` block of a stream. The method hides `StreamExt::next`, so it
/// returns the very same future.
#[doc(hidden)]
#[macro_export]
macro_rules! __next_method {
    ($(#[$doc:meta])*) => {
        $(#[$doc])*
        #[expect(clippy::should_implement_trait, reason = "this is the `next` of a stream")]
        pub fn next(&mut self) -> ::futures::stream::Next<'_, Self> {
            ::futures::StreamExt::next(self)
        }
    };
}
pub use __next_method as next_method;

/// Makes a stream of a struct whose field `inner` is a fused stream.
#[doc(hidden)]
#[macro_export]
macro_rules! __wrapped_stream {
    ($Type:ident $(<$T:ident>)?, $Item:ty) => {
        impl<$($T)?> $Type<$($T)?> {
            $crate::rt::next_method! {
                /// The next item, or `None` once the stream has ended. Cancel-safe.
            }

            /// The next item. Cancel-safe.
            ///
            /// # Errors
            /// Fails once the stream has ended.
            pub async fn recv(&mut self) -> Result<$Item, $crate::rt::StreamEnded> {
                self.next().await.ok_or($crate::rt::STREAM_ENDED)
            }
        }

        impl<$($T)?> ::futures::Stream for $Type<$($T)?> {
            type Item = $Item;

            fn poll_next(
                mut self: ::std::pin::Pin<&mut Self>,
                cx: &mut ::std::task::Context<'_>,
            ) -> ::std::task::Poll<Option<$Item>> {
                ::futures::StreamExt::poll_next_unpin(&mut self.inner, cx)
            }
        }

        impl<$($T)?> ::futures::stream::FusedStream for $Type<$($T)?> {
            fn is_terminated(&self) -> bool {
                self.inner.is_done()
            }
        }
    };
}
pub use __wrapped_stream as wrapped_stream;
