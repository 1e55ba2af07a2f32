//! The signatures of effects, and the encoding of their outputs.

use std::{
    any::{TypeId, type_name},
    fmt,
    time::Duration,
};

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use mosaik_base::{
    error_text::ErrorText,
    schema::{Dropped, FullSchema, Schema, Transcoder},
    wire,
};
use serde::{Serialize, de::DeserializeOwned};

use super::commands::{Value, cast};
use crate::{
    groups::{Resources, append},
    outbox::{
        fields::{self, Needs},
        state::{ledger::Kept, position::EffectKey, queue::Outbox, retries::Retries},
    },
};

/// A function that `run` can name. `R` lists the types of its resources.
#[diagnostic::on_unimplemented(
    message = "this function cannot be the effect of this outbox",
    label = "wrong signature",
    note = "write `async fn(EffectKey, Message, &Resource, …) -> Result<(), E>`, with at most four resources and a future that is `Send`",
    note = "with `batch`, it takes a `Vec<(EffectKey, Message)>` in place of the first two arguments",
    note = "with `then`, it returns the output in place of `()`, or a `Vec` with one output for each message of a batch"
)]
pub trait Effect<'a, Input, Output, R>: Copy + Send + Sync + 'static {
    /// The resources.
    fn needs() -> Vec<(TypeId, &'static str)>;

    /// Calls the function, and keeps only the text of an error.
    fn start(self, input: Input, resources: &'a Resources)
    -> BoxFuture<'a, Result<Output, String>>;
}

macro_rules! effect {
    ($($resource:ident)*) => {
        effect!([key: EffectKey, message: T] $($resource)*);
        effect!([batch: Vec<(EffectKey, T)>] $($resource)*);
    };
    ([$($name:ident: $ty:ty),*] $($resource:ident)*) => {
        #[diagnostic::do_not_recommend]
        impl<'a, F, Running, T, O, E, $($resource: 'static),*> Effect<'a, ($($ty,)*), O, ($($resource,)*)> for F
        where
            F: Fn($($ty,)* $(&'a $resource),*) -> Running + Copy + Send + Sync + 'static,
            Running: Future<Output = Result<O, E>> + Send + 'a,
            E: fmt::Display,
        {
            fn needs() -> Needs {
                vec![$((TypeId::of::<$resource>(), type_name::<$resource>())),*]
            }

            fn start(self, ($($name,)*): ($($ty,)*), _resources: &'a Resources) -> BoxFuture<'a, Result<O, String>> {
                let running = self($($name,)* $(_resources.declared::<$resource>()),*);
                running.map_err(|error| format!("{error:#}")).boxed()
            }
        }
    };
}

effect!();
effect!(A);
effect!(A B);
effect!(A B C);
effect!(A B C D);

/// The options of an effect.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The most messages in one call.
    pub batch: usize,
    /// The most calls at a time.
    pub concurrency: usize,
    /// The time for one call, in milliseconds.
    pub timeout: u64,
    /// The limits and the back-off.
    pub retries: Retries,
}

type Start<T, O> = dyn Fn(Vec<(EffectKey, T)>, Resources) -> BoxFuture<'static, Result<Vec<O>, ErrorText>>
    + Send
    + Sync;

/// An effect that has an output `O` for each message `T`. The user's function is first called when the future is polled.
pub struct Run<T, O>(Needs, Box<Start<T, O>>);

impl<T: Send + 'static, O: Send + 'static> Run<T, O> {
    /// An effect that takes one message.
    pub fn single<R, F: for<'a> Effect<'a, (EffectKey, T), O, R>>(effect: F) -> Self {
        Self(
            F::needs(),
            Box::new(move |mut batch, resources| {
                Box::pin(async move { Ok(vec![effect.start(batch.remove(0), &resources).await?]) })
            }),
        )
    }

    /// An effect that takes a batch, and returns the outputs.
    pub fn batch_with_outputs<R, F: for<'a> Effect<'a, (Vec<(EffectKey, T)>,), Vec<O>, R>>(
        effect: F,
    ) -> Self {
        Self(
            F::needs(),
            Box::new(move |batch, resources| {
                Box::pin(async move { Ok(effect.start((batch,), &resources).await?) })
            }),
        )
    }
}

impl<T: Send + 'static> Run<T, ()> {
    /// An effect that takes a batch.
    pub fn batch<R, F: for<'a> Effect<'a, (Vec<(EffectKey, T)>,), (), R>>(effect: F) -> Self {
        Self(
            F::needs(),
            Box::new(move |batch, resources| {
                let outputs = vec![(); batch.len()];
                Box::pin(async move {
                    effect.start((batch,), &resources).await?;
                    Ok(outputs)
                })
            }),
        )
    }
}

impl<T: Value + Clone, O: Value> Run<T, O> {
    /// `then` is the number of the command that takes the outputs.
    pub(super) fn erased(self, pace: Pace, then: Option<u64>) -> fields::Effect {
        let Self(needs, start) = self;
        fields::Effect {
            needs,
            batch: pace.batch,
            concurrency: pace.concurrency,
            timeout: Duration::from_millis(pace.timeout),
            retries: pace.retries,
            start: Box::new(move |queue, indices, resources, own| {
                let marks = &queue.ledger().marks;
                let outbox = cast::<Outbox<T>>(queue);
                let copy = |&at: &usize| (marks[at].position.stamp.into(), outbox.get(at).clone());
                let running = start(indices.iter().map(copy).collect(), resources);
                let encode = move |output: O| {
                    readable::<O>(
                        append(own.rules(), Vec::new(), &output)
                            .map_err(|error| format!("its output {error}"))?,
                    )
                };
                Box::pin(async move { running.await?.into_iter().map(encode).collect() })
            }),
            then: then.map(|command| fields::Then {
                command,
                schema: schema::<O>,
                revive: |kept| readable::<O>(converted(kept, &schema::<O>())?),
            }),
        }
    }
}

impl<T, O> fmt::Debug for Run<T, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").finish_non_exhaustive()
    }
}

/// An unreadable command in the log would stop all replicas.
fn readable<O: DeserializeOwned>(bytes: Vec<u8>) -> Result<Vec<u8>, ErrorText> {
    wire::decode::<O>(&bytes)
        .map_err(|error| format!("its output cannot be read back: {error}"))?;
    Ok(bytes)
}

/// Empty for a type that cannot be traced, which only a group with a stated schema can have.
pub(crate) fn schema<O: Serialize + DeserializeOwned>() -> Vec<u8> {
    let (schema, rules) = Schema::trace_written::<O>(false);
    let full = schema
        .ok()
        .map(|schema| FullSchema::of::<O>(&schema, &rules));
    full.map_or_else(Vec::new, |full| {
        wire::encode(&full).expect("postcard can encode every schema")
    })
}

fn converted(kept: &Kept, schema: &[u8]) -> Result<Vec<u8>, ErrorText> {
    if kept.schema == schema {
        return Ok(kept.value.clone());
    }
    let [old, new] =
        [&kept.schema[..], schema].map(|encoded| wire::decode(encoded).map_err(ErrorText::of));
    let transcoder = Transcoder::new(&old?, &new?)?.without_renames()?;
    transcoder.convert(&kept.value, Dropped::Ignored)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::outbox::state::position::Position;

    #[derive(Serialize, Deserialize)]
    struct Receipt {
        id: u8,
        memo: Option<u8>,
    }

    /// Keeps a [`Receipt`], and reads it as the output `O` of a later release.
    fn revived<O: Serialize + DeserializeOwned>() -> Result<O, ErrorText> {
        let kept = Kept {
            position: Position::default(),
            schema: schema::<Receipt>(),
            value: wire::encode(&Receipt {
                id: 1,
                memo: Some(7),
            })
            .unwrap(),
        };
        Ok(wire::decode(&converted(&kept, &schema::<O>())?).unwrap())
    }

    #[test]
    fn kept_output_with_renamed_field_needs_an_alias() {
        #[derive(Debug, Serialize, Deserialize)]
        struct Renamed {
            id: u8,
            note: Option<u8>,
        }
        #[derive(Serialize, Deserialize)]
        struct Aliased {
            id: u8,
            #[serde(alias = "memo")]
            note: Option<u8>,
        }
        let error = revived::<Renamed>().unwrap_err();
        assert!(error.contains(".memo` is written"), "{error}");
        assert_eq!(revived::<Aliased>().unwrap().note, Some(7));
    }
}
