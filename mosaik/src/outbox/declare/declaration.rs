//! Collects the fields and commands of one type of state.

use std::{
    any::{Any, TypeId},
    fmt,
    marker::PhantomData,
};

use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use mosaik_base::compact::VecMap;

use super::{
    commands::{
        Deliver, Finish, HasInbox, OtherwiseMethod, Receives, Remembers, ReturnMethod, Then, Value,
        cast, cast_mut,
    },
    destination::locate,
    effect::{Pace, Run},
    once::{Comparing, Memo, Once, Plain},
};
use crate::{
    groups::{
        Application, Ctx, GroupError, decode_all,
        layer::{Caller, Layer, MAX_ITEM, Setting, TABLE},
        number,
    },
    key::KeyedGroup,
    outbox::{
        failure::{FailureCommand, GiveUpCommand},
        fields::{
            Address, Delivery, DeliveryError, Field, Fields, Otherwise, OutboxField, Receiver,
            Target,
        },
        hooks::{Command, Hooks, Orders},
        message::{FAILURE, GIVE_UP, LAST_ERROR, ORDER, OTHERWISE},
        state::{
            binding::Label,
            inbox::Inbox,
            lanes::{KeyedOutbox, Lanes},
            queue::{Outbox, Queue, check_size, size},
            retries::GivenUp,
            seen::{Compared, Seen, Table},
        },
    },
};

/// The backlog of all lanes of an outbox at which the group is full. Tiny messages then take about 200 MB.
const MAX_IN_LANES: usize = 4_000_000;

/// The largest message for a group. The command that delivers it needs some room for the link's name and positions.
const MAX_MESSAGE: usize = MAX_ITEM - 4096;

/// A field of type `F` in the state `M`.
#[derive(Debug)]
pub struct Access<M, F> {
    /// The name in the source.
    pub name: &'static str,
    /// The name that serde writes, followed by the aliases.
    pub stored: &'static [&'static str],
    /// Borrows the field.
    pub get: fn(&M) -> &F,
    /// Borrows the field mutably.
    pub get_mut: fn(&mut M) -> &mut F,
}

impl<M: 'static, F: 'static> Access<M, F> {
    fn erased<P: ?Sized + 'static>(
        self,
        kind: &str,
        values: Vec<u64>,
        erase: fn(&F) -> &P,
        erase_mut: fn(&mut F) -> &mut P,
    ) -> Field<P> {
        let Self {
            name,
            stored,
            get,
            get_mut,
        } = self;
        let names = stored.iter().map(|name| (*name).into()).collect();
        let setting = Setting {
            kind: kind.into(),
            names,
            values,
        };
        Field {
            label: Label {
                name,
                setting: setting.id(),
                check: None,
            },
            setting,
            get: Box::new(move |state| erase(get(cast(state)))),
            get_mut: Box::new(move |state| erase_mut(get_mut(cast_mut(state)))),
        }
    }
}

/// The layer of the state `M`, while it is declared. The attribute on the state adds the fields, and then the attribute on its
/// `impl` block adds the commands.
pub struct Declaration<M> {
    fields: Fields,
    commands: VecMap<u64, Box<dyn Command>>,
    /// The type of each command. A generic `then` could give one name two types.
    types: VecMap<u64, TypeId>,
    state: PhantomData<M>,
}

impl<M: Application> Declaration<M> {
    /// Builds the layer with the fields that `declare` adds.
    pub fn build(declare: fn(&mut Self)) -> Box<dyn Layer> {
        let mut all = Self {
            fields: Fields::default(),
            commands: VecMap::new(),
            types: VecMap::new(),
            state: PhantomData,
        };
        all.add(ORDER, Orders);
        declare(&mut all);
        M::declare_layer_commands(&mut all);
        Box::new(Hooks {
            fields: all.fields,
            commands: all.commands,
            skip: |bytes| Some(M::decode(bytes).ok()?.1),
        })
    }
}

impl<M: 'static> Declaration<M> {
    /// Recovers the argument of [`Application::declare_layer_commands`].
    pub fn of(declaration: &mut dyn Any) -> &mut Self {
        cast_mut(declaration)
    }

    /// Adds `#[outbox(to = …)]`.
    pub fn link<R: Receives<T, COMMAND>, T: Value, const COMMAND: u64>(
        &mut self,
        field: Access<M, Outbox<T>>,
        limit: usize,
    ) {
        const {
            assert!(
                !R::IS_KEYED,
                "the receiver of this outbox has keys: make the field a `KeyedOutbox<Key, Message>`, and call `send_to`"
            );
        }
        self.link_to(field, limit, receiver::<R, T, COMMAND>());
    }

    /// Adds `#[outbox(to = …)]` on a [`KeyedOutbox`].
    pub fn lanes<R: Receives<T, COMMAND> + KeyedGroup, T: Value, const COMMAND: u64>(
        &mut self,
        field: Access<M, KeyedOutbox<R::Key, T>>,
    ) -> Added<'_, M, T> {
        let get_mut = field.get_mut;
        let trunk = Access { ..field };
        let mut trunk = trunk.erased::<dyn Queue>(
            "outbox",
            Vec::new(),
            |lanes| &lanes.trunk,
            |lanes| &mut lanes.trunk,
        );
        let receiver = receiver::<R, T, COMMAND>();
        trunk.label.check = Some(receiver.check);
        self.fields.outboxes.push(OutboxField {
            field: trunk,
            lanes: Some(field.erased::<dyn Lanes>(
                "outbox",
                Vec::new(),
                |lanes| lanes,
                |lanes| lanes,
            )),
            limit: MAX_IN_LANES,
            target: Target::Group(receiver),
            otherwise: None,
        });
        Added {
            all: self,
            take: Box::new(move |state, key, at| get_mut(state).take(key?, at)),
        }
    }

    pub(crate) fn link_to<T: Value>(
        &mut self,
        field: Access<M, Outbox<T>>,
        limit: usize,
        receiver: Receiver,
    ) {
        self.outbox(field, limit, Target::Group(receiver));
    }

    /// Adds `#[outbox(run = …)]`.
    pub fn effect<T: Value + Clone>(
        &mut self,
        field: Access<M, Outbox<T>>,
        limit: usize,
        pace: Pace,
        run: Run<T, ()>,
    ) {
        self.outbox(field, limit, Target::Effect(run.erased(pace, None)));
    }

    /// Adds `#[outbox(run = …, then = …)]`. `name` is the name of the added command.
    pub fn effect_then<T: Value + Clone, O: Value, Form: 'static>(
        &mut self,
        field: Access<M, Outbox<T>>,
        limit: usize,
        pace: Pace,
        run: Run<T, O>,
        name: &'static str,
        then: impl Then<M, T, O, Form>,
    ) -> Added<'_, M, T> {
        let get_mut = field.get_mut;
        let then = Box::new(then);
        self.add(name, Finish { name, then });
        let effect = run.erased(pace, Some(number(name)));
        self.outbox(field, limit, Target::Effect(effect));
        Added {
            all: self,
            take: Box::new(move |state, _, at| get_mut(state).take(at)),
        }
    }

    /// Adds `#[inbox]`.
    pub fn inbox(&mut self, field: Access<M, Inbox>) {
        self.fields.inbox = Some(field.erased("inbox", Vec::new(), |inbox| inbox, |inbox| inbox));
    }

    /// Adds `#[remember(…)]`.
    pub fn table<K: Ord + 'static, V: 'static>(
        &mut self,
        field: Access<M, Seen<K, V>>,
        millis: u64,
        keys: u64,
    ) {
        self.fields.tables.push(field.erased::<dyn Table>(
            TABLE,
            vec![millis, keys],
            |table| table,
            |table| table,
        ));
    }

    /// Adds `#[command(inbox)]`. `name` is the name of the added command.
    pub fn receive<T: Value>(&mut self, name: &'static str, run: fn(&mut M, &Ctx, T))
    where
        M: HasInbox,
    {
        self.add(name, Deliver { name, run });
    }

    /// Adds `#[command(once = …)]`. `text` is the expression of the key, without spaces.
    pub fn once<A: Value, K: Ord + Clone + 'static, V: Value, const FIELD: u64>(
        &mut self,
        name: &str,
        text: &str,
        key: fn(&A) -> K,
        run: fn(&mut M, &Ctx, A) -> V,
    ) where
        M: Remembers<Seen<K, V>, FIELD>,
    {
        self.add_once(name, text, FIELD, key, run, Plain);
    }

    /// Adds `#[command(once = …, compare = …, mismatch = …)]`. `text` has the expressions of the key and of `compare`.
    pub fn compared_once<A, K, C, V, const FIELD: u64>(
        &mut self,
        name: &str,
        text: &str,
        key: fn(&A) -> K,
        run: fn(&mut M, &Ctx, A) -> V,
        compare: fn(&A) -> C,
        mismatch: fn() -> V,
    ) where
        A: Value,
        K: Ord + Clone + 'static,
        C: PartialEq + 'static,
        V: Value,
        M: Remembers<Seen<K, Compared<C, V>>, FIELD>,
    {
        let comparing = Comparing {
            command: number(name),
            compare,
            mismatch,
        };
        self.add_once(name, text, FIELD, key, run, comparing);
    }

    fn add_once<A: Value, K: Ord + Clone + 'static, V: Value>(
        &mut self,
        name: &str,
        text: &str,
        field: u64,
        key: fn(&A) -> K,
        run: fn(&mut M, &Ctx, A) -> V,
        memo: impl Memo<A, V>,
    ) {
        let table = self
            .fields
            .tables
            .iter()
            .position(|table| number(table.label.name) == field);
        let table = table.expect("the state has each table that it remembers");
        let names = self.fields.tables[table].setting.names.iter();
        let names = names
            .map(|table| format!("{name}:{table}[{text}]"))
            .collect();
        let setting = Setting {
            kind: "once".into(),
            names,
            values: Vec::new(),
        };
        self.add(
            name,
            Once {
                id: setting.id(),
                setting,
                number: number(name),
                table,
                key,
                run,
                memo,
            },
        );
    }

    fn outbox<T: Value>(&mut self, field: Access<M, Outbox<T>>, limit: usize, target: Target) {
        let (kind, check) = match &target {
            Target::Group(receiver) => ("outbox", Some(receiver.check)),
            Target::Effect(_) => ("effect", None),
        };
        let mut field = field.erased::<dyn Queue>(kind, Vec::new(), |queue| queue, |queue| queue);
        field.label.check = check;
        self.fields.outboxes.push(OutboxField {
            field,
            lanes: None,
            limit,
            target,
            otherwise: None,
        });
    }

    fn add<C: Command + 'static>(&mut self, name: &str, command: C) {
        let known = self.types.entry(number(name)).or_insert(TypeId::of::<C>());
        assert!(
            *known == TypeId::of::<C>(),
            "two outboxes use `{name}` with different types: give each its own method"
        );
        self.commands.insert(number(name), Box::new(command));
    }
}

impl<M> fmt::Debug for Declaration<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Declaration").finish_non_exhaustive()
    }
}

/// Removes the message at an index of an outbox, or of the lane of a key.
type Take<M, T> = dyn Fn(&mut M, Option<&str>, usize) -> Option<T> + Send + Sync;

/// The outbox that was added last.
pub struct Added<'a, M, T> {
    all: &'a mut Declaration<M>,
    take: Box<Take<M, T>>,
}

impl<M, T> fmt::Debug for Added<'_, M, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Added").finish_non_exhaustive()
    }
}

impl<M: 'static, T: Value> Added<'_, M, T> {
    /// Adds `otherwise = …` to a [`KeyedOutbox`].
    pub fn returned<Form>(self, method: impl ReturnMethod<M, T, Form>) {
        self.otherwise::<(Ctx,)>(move |state: &mut M, ctx: &Ctx, message: T, why: GivenUp| {
            method.take_back(state, ctx, message, why);
        });
    }

    /// Adds `otherwise = …` to an effect.
    pub fn otherwise<Form>(self, method: impl OtherwiseMethod<M, T, Form>) {
        let Self { all, take } = self;
        all.add(FAILURE, FailureCommand);
        if method.takes_error() {
            all.add(GIVE_UP, GiveUpCommand);
        }
        let outbox = all.fields.outboxes.last_mut();
        let outbox = outbox.expect("an outbox has just been added");
        let setting = Setting {
            kind: OTHERWISE.into(),
            ..outbox.field.setting.clone()
        };
        let last_error = method.takes_error().then(|| Setting {
            kind: LAST_ERROR.into(),
            ..setting.clone()
        });
        outbox.otherwise = Some(Otherwise {
            id: setting.id(),
            setting,
            last_error,
            call: Box::new(move |state, ctx, key, at, why, error| {
                let state = cast_mut::<M>(state);
                if let Some(message) = take(state, key, at) {
                    method.give_up(state, ctx, message, why, error);
                }
            }),
        });
    }
}

fn receiver<R: Receives<T, COMMAND>, T: Value, const COMMAND: u64>() -> Receiver {
    Receiver {
        address: Address::Group(|| R::declaration().name),
        locate: locate::<R>,
        check: |message| check_size(size(cast::<T>(message)), MAX_MESSAGE),
        deliver: |caller, envelope, queue, indices| {
            let outbox = cast::<Outbox<T>>(queue);
            let messages: Vec<_> = indices.map(|at| outbox.get(at)).collect();
            let command = caller.encode_call(COMMAND, &(envelope, messages));
            submit(caller, command)
        },
    }
}

fn submit(caller: Caller, command: Result<Bytes, GroupError>) -> Delivery {
    let receipt = async move { caller.run(1, command?, decode_all).await };
    receipt.map_err(DeliveryError::Failed).boxed()
}
