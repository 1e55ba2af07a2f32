//! The command that wraps a method with `once`.

use std::any::Any;

use super::commands::{Value, cast, cast_mut};
use crate::{
    groups::{
        Ctx, Interface, Reply, Unencodable, Unknown,
        layer::{Decoded, LayerCommand, Setting, SettingId, Settings, refuse},
    },
    outbox::{
        fields::Fields,
        hooks::{Command, Demand},
        state::seen::{Compared, Seen, Window},
    },
};

/// Runs a command with the arguments `A`, unless a table has the answer for its key.
pub(super) struct Once<M, A, K, V, R> {
    pub(super) setting: Setting,
    pub(super) id: SettingId,
    /// The number of the command.
    pub(super) number: u64,
    pub(super) table: usize,
    pub(super) key: fn(&A) -> K,
    pub(super) run: fn(&mut M, &Ctx, A) -> V,
    pub(super) memo: R,
}

/// The form in which a table keeps a call with the arguments `A` and the answer `V`.
pub(super) trait Memo<A, V>: Send + Sync + 'static {
    /// The part of a call that a repetition must share.
    type Call;
    type Entry: 'static;

    /// Whether the entry decides which calls are equal. Otherwise a digest of all arguments does.
    const COMPARES: bool;

    fn call(&self, arguments: &A) -> Self::Call;

    fn entry(&self, call: Self::Call, answer: V) -> Self::Entry;

    /// Answers a call whose key has the entry `first`.
    fn repeat(
        &self,
        first: &Self::Entry,
        call: Self::Call,
        reply: &mut Reply,
    ) -> Result<(), Unencodable>;
}

/// The table keeps only the answer.
pub(super) struct Plain;

impl<A, V: Value> Memo<A, V> for Plain {
    type Call = ();
    type Entry = V;

    const COMPARES: bool = false;

    fn call(&self, _: &A) {}

    fn entry(&self, (): (), answer: V) -> V {
        answer
    }

    fn repeat(&self, first: &V, (): (), reply: &mut Reply) -> Result<(), Unencodable> {
        reply.put(first)
    }
}

/// Another call with a known key gets the answer `mismatch`.
///
/// The table keeps the compared value itself, so that the `PartialEq` of its type decides.
pub(super) struct Comparing<A, C, V> {
    pub(super) command: u64,
    pub(super) compare: fn(&A) -> C,
    pub(super) mismatch: fn() -> V,
}

impl<A: 'static, C: PartialEq + 'static, V: Value> Memo<A, V> for Comparing<A, C, V> {
    type Call = (u64, C);
    type Entry = Compared<C, V>;

    const COMPARES: bool = true;

    fn call(&self, arguments: &A) -> Self::Call {
        (self.command, (self.compare)(arguments))
    }

    fn entry(&self, call: Self::Call, answer: V) -> Self::Entry {
        Compared {
            call: Some(call),
            answer,
        }
    }

    fn repeat(
        &self,
        first: &Self::Entry,
        call: Self::Call,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        match first.call.as_ref().is_none_or(|known| *known == call) {
            true => reply.put(&first.answer),
            false => reply.put(&(self.mismatch)()),
        }
    }
}

impl<M, A, K, V, R> Once<M, A, K, V, R> {
    /// `None` until the switch that brings `once`.
    fn window(&self, fields: &Fields, settings: Option<&Settings>, now: u64) -> Option<Window> {
        settings?.get(self.id)?;
        fields.tables[self.table].window(settings, now)
    }
}

impl<M, A, K, V, R> Command for Once<M, A, K, V, R>
where
    M: 'static,
    A: Value,
    K: Ord + Clone + 'static,
    V: Value,
    R: Memo<A, V>,
{
    fn declare(&self, interface: &mut Interface) {
        interface.setting(&self.setting);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let encoded = arguments;
        let (arguments, rest) = Unknown::arguments::<A>(encoded)?;
        let encoded = &encoded[..encoded.len() - rest.len()];
        let command = (!R::COMPARES).then(|| [&self.number.to_le_bytes(), encoded].concat());
        let run: LayerCommand = Box::new(move |state, ctx, reply| {
            let Some(window) = self.window(fields, ctx.settings(), ctx.now_millis()) else {
                // The caller counts on the key, and would run the command twice with a retry.
                if ctx.may_refuse() {
                    refuse(format!(
                        "the group remembers the keys of `{}` only from its switch to this release; try again after \
                         the switch, or upgrade the group",
                        self.setting.names[0]
                    ));
                }
                return reply.put(&(self.run)(cast_mut(state), ctx, arguments));
            };
            let table = &fields.tables[self.table];
            let key = (self.key)(&arguments);
            let call = self.memo.call(&arguments);
            let request = ctx.request(command.as_deref());
            let seen = cast_mut::<Seen<K, R::Entry>>((table.get_mut)(state));
            if seen.recall(&key, window).is_some() {
                let known = table
                    .in_annex(ctx)
                    .and_then(|(annex, name)| annex.request(name, seen.newer_than(&key)?));
                // A key from before format level 6 has no digest, and matches any request.
                reply.reuses_key = known.is_some_and(|first| !request.repeats(first));
                return match seen.recall(&key, window) {
                    Some(first) if !reply.reuses_key => self.memo.repeat(first, call, reply),
                    _ => Ok(()),
                };
            }
            let answer = (self.run)(cast_mut(state), ctx, arguments);
            reply.put(&answer)?;
            let seen = cast_mut::<Seen<K, R::Entry>>((table.get_mut)(state));
            seen.insert(key, self.memo.entry(call, answer), window.now);
            if let Some((mut annex, name)) = table.in_annex(ctx) {
                annex.add_request(name, request);
            }
            Ok(())
        });
        Ok((run, rest))
    }

    fn demand(
        &self,
        fields: &Fields,
        state: &dyn Any,
        settings: &Settings,
        arguments: &[u8],
        now: u64,
    ) -> Demand {
        let Some(window) = self.window(fields, Some(settings), now) else {
            return Demand::Messages;
        };
        let Ok((arguments, _)) = Unknown::arguments(arguments) else {
            return Demand::Messages;
        };
        let table = cast::<Seen<K, R::Entry>>(fields.tables[self.table].of(state));
        match table.recall(&(self.key)(&arguments), window) {
            Some(_) => Demand::Nothing,
            None => Demand::Key(self.table),
        }
    }
}
