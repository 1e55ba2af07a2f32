//! Converts commands, queries and their results between a program's types and a group's schema.
//!
//! The two differ during an upgrade: the group keeps writing its old schema until the *switch*, its schema migration.

use std::sync::Arc;

use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    rt,
    schema::{Dropped, Transcoder},
};

use super::{
    model::{GroupSchema, Key, Role, STATE},
    program::{Cursor, Members, ProgramSchema, Slot},
    store::{LEASED, label},
    switch::SchemaTag,
};

/// The conversion of each changed type in one direction, or the reason why there is none.
type Transcoders = VecMap<Key, Result<Arc<Transcoder>, ErrorText>>;

/// The conversions between the local program and one schema of a group.
#[derive(Debug)]
pub(crate) struct Translation {
    tag: SchemaTag,
    program: Arc<ProgramSchema>,
    /// From the group's schema to the program's types.
    inbound: Transcoders,
    /// From the program's types to the group's schema.
    outbound: Transcoders,
    /// The collections of the program's store that the group gains only at the switch.
    gained: Vec<Slot>,
    /// Whether the parts of the schemas that aren't types differ, such as the revision or a setting. Only a replica compares them.
    pub(super) has_other_clauses: bool,
}

/// Converted calls.
#[derive(Debug)]
pub(crate) struct Translated {
    pub(crate) bytes: Vec<u8>,
    /// The method number of each call.
    pub(crate) methods: Vec<u64>,
}

/// A call that cannot be converted.
#[derive(Debug)]
pub(crate) struct Untranslatable {
    pub(crate) method: u64,
    pub(crate) why: String,
}

impl Translation {
    pub(crate) fn new(program: &Arc<ProgramSchema>, group: &GroupSchema, tag: SchemaTag) -> Self {
        let mut inbound = VecMap::new();
        let mut outbound = VecMap::new();
        for (key, own, written) in program.schema.differences(group) {
            let plan = |from, to| {
                group
                    .transcoder(key.0, from, to)
                    .and_then(Transcoder::without_renames)
                    .map(Arc::new)
                    .map_err(|why| error_text!("{}: {why}", own.what))
            };
            inbound.insert(key, plan(&written.full, &own.full));
            outbound.insert(key, plan(&own.full, &written.full));
        }
        let mut gained = Vec::new();
        let slots = program.slots.iter().skip(group.store_commands().len());
        for (slot, command) in slots.zip(program.schema.gained_since(group)) {
            let why = error_text!("the store gains {} at the switch", label(command));
            inbound.insert((Role::Arguments, slot.number), Err(why.clone()));
            outbound.insert((Role::Arguments, slot.number), Err(why));
            gained.push(*slot);
        }
        Self {
            tag,
            program: program.clone(),
            inbound,
            outbound,
            gained,
            has_other_clauses: false,
        }
    }

    pub(crate) fn tag(&self) -> SchemaTag {
        self.tag
    }

    /// Whether no type and no clause differs.
    pub(crate) fn is_identity(&self) -> bool {
        self.inbound.is_empty() && !self.has_other_clauses
    }

    /// Whether every value of the group has the same bytes in the program, as after appending variants.
    pub(crate) fn keeps_bytes(&self) -> bool {
        self.inbound
            .values()
            .all(|plan| plan.as_ref().is_ok_and(|plan| !plan.changes().rewrites))
    }

    /// Lists the reasons why a client cannot call methods.
    pub(crate) fn unusable_methods(&self) -> impl Iterator<Item = &ErrorText> {
        let calls = self
            .outbound
            .iter()
            .filter(|(key, _)| matches!(key.0, Role::Arguments | Role::Query));
        let results = self
            .inbound
            .iter()
            .filter(|(key, _)| matches!(key.0, Role::Output | Role::Answer));
        calls
            .chain(results)
            .filter_map(|(_, plan)| plan.as_ref().err())
    }

    /// The program's fields and variants, and whether the group's schema has them.
    pub(super) fn members(&self, written: &GroupSchema) -> Arc<Members> {
        if self.is_identity() {
            return self.program.members.clone();
        }
        // The fields and variants of a type that the group lacks are in no conversion, so they stay false.
        let mut members: Members = self
            .program
            .members
            .keys()
            .map(|path| (path.clone(), false))
            .collect();
        for (key, part) in &self.program.schema.parts {
            if key.0.is_replicated()
                && written.parts.contains_key(key)
                && !self.outbound.contains_key(key)
            {
                members.extend(part.full.members().into_iter().map(|path| (path, true)));
            }
        }
        let changes = || self.outbound.values().flatten().map(|plan| plan.changes());
        let kept = changes().flat_map(|changes| &changes.kept);
        members.extend(kept.map(|path| (path.clone(), true)));
        let new =
            changes().flat_map(|changes| changes.lost_fields.iter().chain(&changes.lost_variants));
        members.extend(new.map(|path| (path.clone(), false)));
        Arc::new(members)
    }

    /// Converts commands or queries for the group. Fails if a value would be lost, or if the program
    /// could not convert the method's result back.
    pub(crate) fn send(
        &self,
        [call, result]: [Role; 2],
        count: u32,
        bytes: &[u8],
    ) -> Result<Translated, Untranslatable> {
        let sent = self
            .walk(&self.outbound, Dropped::MustBeDefault, bytes)
            .calls(call, count)?;
        for &method in &sent.methods {
            find(&self.inbound, (result, method)).map_err(|why| Untranslatable {
                method,
                why: why.into(),
            })?;
        }
        Ok(sent)
    }

    /// Converts the results of the given methods for the program.
    pub(crate) fn receive(
        &self,
        role: Role,
        methods: &[u64],
        bytes: &[u8],
    ) -> Result<Vec<u8>, ErrorText> {
        let mut walk = self.walk(&self.inbound, Dropped::Ignored, bytes);
        for method in methods {
            walk.convert(role, *method)?;
        }
        Ok(walk.finish())
    }

    /// Converts commands from the log for the program.
    pub(crate) fn read_commands(
        &self,
        count: u32,
        bytes: &[u8],
    ) -> Result<Translated, Untranslatable> {
        self.walk(&self.inbound, Dropped::MustBeDefault, bytes)
            .calls(Role::Arguments, count)
    }

    /// The conversion of a command's output for the group, if the output needs one.
    pub(crate) fn output(&self, method: u64) -> Option<Arc<Transcoder>> {
        let plan = self.outbound.get(&(Role::Output, method))?.as_ref().ok()?;
        // An irregular type, such as an enum with a skipped variant, fits the group's schema only if its bytes stay the same.
        (!plan.target().is_irregular).then(|| plan.clone())
    }

    /// The conversion of the state for the program, if the state needs one.
    pub(crate) fn state_reader(&self) -> Result<Option<&Arc<Transcoder>>, ErrorText> {
        find(&self.inbound, STATE)
    }

    /// The conversion of the state for the group, if the state needs one.
    pub(crate) fn state_writer(&self) -> Result<Option<&Arc<Transcoder>>, ErrorText> {
        find(&self.outbound, STATE)
    }

    /// The number of zero bytes that end the program's state, and that the group's state lacks. The
    /// conversions of the state do not cover them.
    pub(crate) fn gained_len(&self) -> usize {
        self.gained.iter().map(|slot| slot.unused_len).sum()
    }

    fn walk<'a>(
        &'a self,
        transcoders: &'a Transcoders,
        dropped: Dropped,
        rest: &'a [u8],
    ) -> Walk<'a> {
        Walk {
            program: &self.program,
            gained: &self.gained,
            transcoders,
            dropped,
            rest,
            out: Vec::with_capacity(rest.len()),
        }
    }
}

fn find(transcoders: &Transcoders, key: Key) -> Result<Option<&Arc<Transcoder>>, ErrorText> {
    transcoders
        .get(&key)
        .map(Result::as_ref)
        .transpose()
        .map_err(ErrorText::clone)
}

/// One pass over encoded calls or results, which converts each value of a changed type and copies the others.
struct Walk<'a> {
    program: &'a ProgramSchema,
    gained: &'a [Slot],
    transcoders: &'a Transcoders,
    dropped: Dropped,
    rest: &'a [u8],
    out: Vec<u8>,
}

impl Walk<'_> {
    fn calls(mut self, role: Role, count: u32) -> Result<Translated, Untranslatable> {
        let mut methods = Vec::new();
        for _ in 0..count {
            let mut method = 0;
            if self.program.schema.is_named {
                let number = self.rest.first_chunk().copied().map(u64::from_le_bytes);
                // The program's decoder reports an unknown method.
                let Some(number) =
                    number.filter(|number| self.program.skips.contains_key(&(role, *number)))
                else {
                    break;
                };
                method = number;
                self.copy(size_of_val(&number));
            }
            // A transaction's arguments consist of several types, so that command has its own walk.
            let converted = match self.program.compound {
                Some((number, walk)) if number == method => walk(&mut self),
                _ if self.program.schema.is_store_command(method, LEASED) => self.leased(method),
                _ => self.convert(role, method),
            };
            converted.map_err(|why| Untranslatable {
                method,
                why: why.into(),
            })?;
            methods.push(method);
        }
        Ok(Translated {
            bytes: self.finish(),
            methods,
        })
    }

    /// Converts the write that a store's `leased` command wraps. Unlike a transaction, a client without types sends it too.
    fn leased(&mut self, method: u64) -> Result<(), ErrorText> {
        let write = *self.rest.first_chunk().ok_or("the write is missing")?;
        self.copy(size_of::<u64>());
        self.convert(Role::Arguments, u64::from_le_bytes(write))?;
        self.convert(Role::Arguments, method)
    }

    /// Keeps any trailing bytes, so that the decoder reports them.
    fn finish(mut self) -> Vec<u8> {
        self.copy(self.rest.len());
        self.out
    }
}

impl Cursor for Walk<'_> {
    fn rest(&self) -> &[u8] {
        self.rest
    }

    fn copy(&mut self, len: usize) {
        self.out.extend_from_slice(&self.rest[..len]);
        self.rest = &self.rest[len..];
    }

    fn is_gained(&self, number: u64) -> bool {
        self.gained.iter().any(|slot| slot.number == number)
    }

    fn converted(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    fn convert(&mut self, role: Role, number: u64) -> Result<(), ErrorText> {
        if let Some(transcoder) = find(self.transcoders, (role, number))? {
            self.rest = transcoder.convert_first(self.rest, self.dropped, &mut self.out)?;
            return Ok(());
        }
        // The type is unchanged. Decode the value only to find where it ends, and copy its bytes.
        let skip = self
            .program
            .skips
            .get(&(role, number))
            .ok_or("the method is unknown")?;
        let rest = rt::caught(|| skip(self.rest)).map_err(|_| "decoding a value panicked")?;
        self.copy(self.rest.len() - rest.map_err(ErrorText::of)?.len());
        Ok(())
    }
}
