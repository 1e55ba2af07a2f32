//! Named commands and queries, sent by the handles that `#[mosaik::group]` generates.

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::wire::{Encodable, Rules};
use mosaik_groups::machine::MAX_COMMANDS;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    caller::{Call, Caller, append_arguments, decode_all, too_many},
    group::Group,
    group_client::GroupClient,
};
use crate::groups::GroupError;

/// The bytes that are reserved for an encoded call, so that a short call never reallocates.
const SHORT_CALL: usize = 56;

/// Commands to apply together. Each is encoded as its number, followed by its arguments.
#[derive(Debug, Default)]
struct Calls {
    count: u32,
    bytes: Vec<u8>,
}

impl Calls {
    fn push(
        &mut self,
        rules: &Rules,
        number: u64,
        arguments: &dyn Encodable,
    ) -> Result<(), GroupError> {
        if self.count >= MAX_COMMANDS {
            return Err(too_many(self.count as usize + 1));
        }
        let bytes = std::mem::take(&mut self.bytes);
        self.bytes = append_call(rules, bytes, number, arguments)?;
        self.count += 1;
        Ok(())
    }
}

fn append_call(
    rules: &Rules,
    mut bytes: Vec<u8>,
    number: u64,
    arguments: &dyn Encodable,
) -> Result<Vec<u8>, GroupError> {
    bytes.extend_from_slice(&number.to_le_bytes());
    append_arguments(rules, bytes, number, arguments)
}

impl Caller {
    /// Encodes the number of a command or a query, followed by its arguments.
    pub(crate) fn encode_call(
        &self,
        number: u64,
        arguments: &dyn Encodable,
    ) -> Result<Bytes, GroupError> {
        let bytes = Vec::with_capacity(SHORT_CALL);
        append_call(self.rules(), bytes, number, arguments).map(Bytes::from)
    }

    /// Encodes one command.
    fn call(self, number: u64, arguments: &dyn Encodable) -> Call {
        self.call_if(number, arguments, &|_| Ok(()))
    }

    /// Like `call`, but `may` can reject the encoded size of the arguments.
    fn call_if(
        self,
        number: u64,
        arguments: &dyn Encodable,
        may: &dyn Fn(usize) -> Result<(), GroupError>,
    ) -> Call {
        let commands = self.encode_call(number, arguments).and_then(|command| {
            may(command.len() - size_of_val(&number))?;
            Ok(command)
        });
        Call {
            caller: self,
            count: 1,
            commands,
        }
    }

    /// Applies one command, unless `may` rejects the encoded size of its arguments. The command is
    /// encoded before this returns. `finish` decodes the output, even if it arrives after a
    /// timeout.
    pub(crate) fn run_if<A: Serialize, T: Send + 'static, F>(
        self,
        number: u64,
        arguments: &A,
        may: &dyn Fn(usize) -> Result<(), GroupError>,
        finish: F,
    ) -> impl Future<Output = Result<T, GroupError>> + Send + use<A, T, F>
    where
        F: FnOnce(&[u8]) -> Result<T, GroupError> + Send + 'static,
    {
        self.call_if(number, arguments, may).run(finish)
    }

    /// Makes one command of arguments that are encoded already.
    fn call_encoded(self, number: u64, arguments: &[u8]) -> Call {
        let command = [&number.to_le_bytes(), arguments].concat();
        Call {
            caller: self,
            count: 1,
            commands: Ok(command.into()),
        }
    }

    /// Encodes a query at once. The future returns the encoded answer.
    fn ask(self, number: u64, arguments: &dyn Encodable) -> Answer {
        let query = self.encode_call(number, arguments);
        Box::pin(async move { self.answer(&query?).await })
    }

    fn call_many<A: Serialize, T: DeserializeOwned + Send + 'static>(
        self,
        number: u64,
        arguments: impl IntoIterator<Item = A>,
    ) -> BoxFuture<'static, Result<Vec<T>, GroupError>> {
        let mut calls = Calls::default();
        for each in arguments {
            if let Err(error) = calls.push(self.rules(), number, &each) {
                return std::future::ready(Err(error)).boxed();
            }
        }
        if calls.count == 0 {
            return std::future::ready(Ok(Vec::new())).boxed();
        }
        self.run_all(calls.count, calls.bytes.into()).boxed()
    }

    fn begin<'a, M>(self) -> Batch<'a, M> {
        Batch {
            caller: self,
            calls: Ok(Calls::default()),
            outputs: PhantomData,
        }
    }
}

/// Implements the command methods that `Group` and `GroupClient` share.
macro_rules! calls {
    ($handle:ident) => {
        impl<M: Send + Sync> $handle<M> {
            /// Applies one command, which is encoded before this returns.
            #[doc(hidden)]
            pub fn call<A: Serialize, T: DeserializeOwned + Send + 'static>(
                &self,
                number: u64,
                arguments: &A,
            ) -> impl Future<Output = Result<T, GroupError>> + Send + use<M, A, T> {
                self.caller().call(number, arguments).run(decode_all)
            }

            /// Applies one command for each set of arguments, all in one entry. The commands are
            /// encoded before this returns. If `arguments` is empty, nothing is sent.
            #[doc(hidden)]
            pub fn call_many<A: Serialize, T: DeserializeOwned + Send + 'static>(
                &self,
                number: u64,
                arguments: impl IntoIterator<Item = A>,
            ) -> BoxFuture<'_, Result<Vec<T>, GroupError>> {
                self.caller().call_many(number, arguments)
            }

            /// Begins a batch.
            #[doc(hidden)]
            pub fn begin(&self) -> Batch<'_, M> {
                self.caller().begin()
            }
        }
    };
}

impl Group<()> {
    /// Applies one command, whose arguments are encoded already.
    pub(crate) fn call_encoded<T: DeserializeOwned + Send + 'static>(
        &self,
        number: u64,
        arguments: &[u8],
    ) -> impl Future<Output = Result<T, GroupError>> + Send + use<T> {
        self.caller()
            .call_encoded(number, arguments)
            .run(decode_all)
    }
}

calls!(Group);
calls!(GroupClient);

impl<M: Send + Sync> GroupClient<M> {
    /// Sends one query, which is encoded before this returns.
    #[doc(hidden)]
    pub fn ask<A: Serialize, T: DeserializeOwned + Send + 'static>(
        &self,
        number: u64,
        arguments: &A,
    ) -> impl Future<Output = Result<T, GroupError>> + Send + use<M, A, T> {
        decode_answer(self.caller().ask(number, arguments))
    }
}

type Answer = BoxFuture<'static, Result<Bytes, GroupError>>;

async fn decode_answer<T: DeserializeOwned>(answer: Answer) -> Result<T, GroupError> {
    decode_all(&answer.await?)
}

/// Commands collected for one log entry. `Outputs` is the tuple of their return types.
pub struct Batch<'a, M, Outputs = ()> {
    caller: Caller,
    calls: Result<Calls, GroupError>,
    outputs: PhantomData<fn(&'a M) -> Outputs>,
}

impl<'a, M: Send + Sync, Outputs> Batch<'a, M, Outputs> {
    /// Adds a command.
    pub fn push<A: Serialize, T>(
        self,
        number: u64,
        arguments: &A,
    ) -> Batch<'a, M, Outputs::Extended>
    where
        Outputs: BatchOfAtMostTwelve<T>,
    {
        let calls = self.calls.and_then(|mut calls| {
            calls.push(self.caller.rules(), number, arguments)?;
            Ok(calls)
        });
        Batch {
            caller: self.caller,
            calls,
            outputs: PhantomData,
        }
    }

    /// Applies the commands; nothing is sent if there are none.
    pub fn send(self) -> BoxFuture<'a, Result<Outputs, GroupError>>
    where
        Outputs: DeserializeOwned + Send + 'static,
    {
        let Self { caller, calls, .. } = self;
        async move {
            let calls = calls?;
            match calls.count {
                0 => decode_all(&[]),
                count => caller.run(count, calls.bytes.into(), decode_all).await,
            }
        }
        .boxed()
    }
}

impl<M, Outputs> fmt::Debug for Batch<'_, M, Outputs> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.calls.as_ref().map(|calls| calls.count).ok();
        f.debug_struct("Batch")
            .field("group", &self.caller)
            .field("commands", &count)
            .finish()
    }
}

/// A tuple that can hold one more output.
#[diagnostic::on_unimplemented(
    message = "a batch holds at most 12 commands",
    note = "send several batches, or use `_many` for many commands of one kind"
)]
pub trait BatchOfAtMostTwelve<T> {
    /// The tuple with `T` appended.
    type Extended;
}

macro_rules! extend {
    ($($output:ident)*) => {
        impl<T, $($output),*> BatchOfAtMostTwelve<T> for ($($output,)*) {
            type Extended = ($($output,)* T,);
        }
    };
}

extend!();
extend!(A);
extend!(A B);
extend!(A B C);
extend!(A B C D);
extend!(A B C D E);
extend!(A B C D E F);
extend!(A B C D E F G);
extend!(A B C D E F G H);
extend!(A B C D E F G H I);
extend!(A B C D E F G H I J);
extend!(A B C D E F G H I J K);
