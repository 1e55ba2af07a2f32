//! One round of a trace: a source of samples that records the type requested at each position.

use std::mem;

use serde::de::{Error as _, Unexpected};

use super::{
    Key, Marked, MemberNames, Tracer, Trial,
    aliases::AliasProbe,
    blame::FailedMember,
    is_shared_cell,
    lessons::FieldReader,
    samples::{BOOLS, BYTES, CHARS, Sample, Samples, TEXTS, UNITS, integers},
    search::{Position, has_own_reader},
    trial::RunningTrial,
};
use crate::schema::{
    format::Format,
    leaf::{self, PARSED, WRAPPED},
    lengths::{LONGEST_TUPLE, numbered},
    model::{Body, Ref, Type},
    reader::{
        Container, Empty, Identifier, Layout, Mark, Member, Names, ReadError, RustType, Source,
        TraceError,
    },
};

/// The source of one sample of the root type.
pub(super) struct Round<'a> {
    tracer: &'a mut Tracer,
    /// The current position.
    site: Site,
    /// The containers around the current position, each with its own site, outermost first.
    containers: Vec<(Site, Open)>,
    /// The members around the current position, outermost first. `None` is an unknown field of a trial.
    members: Vec<Option<OpenMember>>,
    /// The Rust type that is being offered a sample, and how many samples there are for it.
    offered: Option<(&'static str, usize)>,
}

/// One position in a value.
#[derive(Clone, Copy)]
enum Site {
    /// Holds the type that was found here.
    Explored(Option<Ref>),
    Visited,
    /// A field of a trial that the reader lacks. Its value is a unit.
    Unknown,
}

/// A container that has begun.
enum Open {
    Some,
    Newtype(Key),
    /// A JSON leaf, for which the named Rust type makes its own sample.
    Json(&'static str),
    Members(Members),
    Enum(Alternative),
    Probe(AliasProbe),
    Trial(RunningTrial),
}

/// The members of a sequence, tuple, struct or map.
struct Members {
    container: Container,
    /// The identity of a struct or a tuple struct.
    key: Option<Key>,
    explore: bool,
    /// The Rust name of the type that has the members.
    owner: &'static str,
    left: usize,
    seen: Vec<Option<Ref>>,
}

/// One variant of an enum.
struct Alternative {
    key: Key,
    names: Names,
    index: u32,
    explore: bool,
    /// The value of `Tracer::incomplete` before the variant.
    incomplete: usize,
    body: Option<Body>,
    probe: Option<AliasProbe>,
}

/// A member that has begun.
struct OpenMember {
    rust_name: &'static str,
    position: Position,
    /// The argument for `Tracer::end_field`, if the member is a named field.
    field: Option<(Option<usize>, bool)>,
    /// Whether an earlier member has required a self-describing format.
    follows_request: bool,
}

impl Site {
    fn new(explore: bool) -> Self {
        match explore {
            true => Self::Explored(None),
            false => Self::Visited,
        }
    }

    fn is_explored(self) -> bool {
        matches!(self, Self::Explored(_))
    }

    fn found(self) -> Option<Ref> {
        match self {
            Self::Explored(found) => found,
            Self::Visited | Self::Unknown => None,
        }
    }
}

impl Members {
    /// The type's name list, if the members are named fields.
    fn names(&self) -> Option<Names> {
        match self.container {
            Container::Struct(_, names) | Container::StructVariant(names) => Some(names),
            _ => None,
        }
    }
}

impl<'a> Round<'a> {
    pub(super) fn new(tracer: &'a mut Tracer) -> Self {
        Self {
            tracer,
            site: Site::Explored(None),
            containers: Vec::new(),
            members: Vec::new(),
            offered: None,
        }
    }

    /// The root type, after the round.
    pub(super) fn root(self) -> Option<Ref> {
        self.site.found()
    }

    /// Records the type of the current position, if the position is explored.
    fn write(&mut self, ty: Option<Type>) {
        if let Site::Explored(found) = &mut self.site {
            *found = ty.map(|ty| self.tracer.intern(ty));
        }
    }

    /// Records a marker for the current position, if the trace looks for formats and the value has one.
    fn mark(&mut self, visited: &str) {
        if self.tracer.markers.is_some()
            && let Some(Some(member)) = self.members.last()
            && let Some(format) = Format::of(visited, member.rust_name)
        {
            self.write_marker(Marked::Format(format));
        }
    }

    fn write_marker(&mut self, marked: Marked) {
        if let Some(markers) = &mut self.tracer.markers {
            // No Rust name has a space.
            let name = format!("as {marked:?}");
            let marker = Type::Struct {
                name,
                body: Body::Unit,
            };
            markers.insert(marker.clone(), marked);
            self.write(Some(marker));
        }
    }

    /// Registers an occurrence of a named type. Also returns whether to explore the type.
    fn meet(&mut self, name: &'static str, members: MemberNames, ty: &RustType) -> (Key, bool) {
        let key = Key {
            name,
            rust_name: ty.name,
            size: ty.size,
            members,
        };
        let (at, explore) = self.tracer.meet(key, self.site.is_explored());
        if let Site::Explored(found) = &mut self.site {
            *found = Some(at);
        }
        (key, explore)
    }

    /// Fails if a type expects more than a unit from an unknown field.
    fn check_known(&self, rust_name: &str) -> Result<(), ReadError> {
        match self.site {
            Site::Unknown => Err(ReadError::invalid_type(Unexpected::Unit, &rust_name)),
            Site::Explored(_) | Site::Visited => Ok(()),
        }
    }

    /// Offers a sample. If the type rejects it, the next round offers the next sample.
    fn leaf<S: Sample>(
        &mut self,
        ty: Type,
        samples: &Samples<S>,
        rust_name: &'static str,
    ) -> Result<S, ReadError> {
        self.check_known(rust_name)?;
        self.tracer.count()?;
        let pick = self.tracer.pick();
        let (sample, fixed) = match &mut self.tracer.search {
            Some(search) => search.sample(samples, samples.get(pick, 0)),
            None => {
                let refused = self.tracer.refused.get(rust_name).copied();
                self.offered = Some((rust_name, samples.count(self.tracer.choice)));
                (samples.get(pick, refused.unwrap_or(0)), None)
            }
        };
        if let (Type::Str, Some(read)) = (&ty, &mut self.tracer.read) {
            read.begin_text();
        }
        let number = self.taped_place().and_then(|(path, member)| {
            self.tracer
                .tape
                .as_mut()?
                .begin_leaf(path, &ty, member, sample)
        });
        let is_bytes = ty == Type::Bytes;
        self.write(Some(number.map(numbered).or(fixed).unwrap_or(ty)));
        if is_bytes {
            self.mark(rust_name);
        }
        self.tracer.put(&sample);
        Ok(sample)
    }

    /// If a tape records this position: the path from here to the innermost named type, and the member's Rust name.
    fn taped_place(&mut self) -> Option<(Vec<usize>, &'static str)> {
        if self.tracer.tape.is_none() || !self.site.is_explored() {
            return None;
        }
        let member = self.members.last()?.as_ref()?.rust_name;
        let mut path = Vec::new();
        for (_, open) in self.containers.iter().rev() {
            let (index, key) = match open {
                Open::Members(members) => match members.container {
                    // The first item stands for all items of an array.
                    Container::Tuple(len) if len > LONGEST_TUPLE as usize => (0, None),
                    _ => (members.seen.len(), members.key),
                },
                Open::Enum(variant) => (variant.index as usize, Some(variant.key)),
                Open::Newtype(key) => (0, Some(*key)),
                Open::Some | Open::Json(_) | Open::Probe(_) | Open::Trial(_) => (0, None),
            };
            path.push(index);
            if let Some(key) = key {
                path.push(self.tracer.named(key).at as usize);
                return Some((path, member));
            }
        }
        path.push(usize::MAX);
        Some((path, member))
    }

    /// Enters a container. `explore` applies to the content of an option or a newtype.
    fn push(&mut self, open: Open, explore: bool) -> Layout {
        let layout = match open {
            Open::Json(_) | Open::Probe(_) | Open::Trial(_) => Layout::ByName,
            _ => Layout::InOrder,
        };
        let own = mem::replace(&mut self.site, Site::new(explore));
        self.containers.push((own, open));
        layout
    }

    /// The variant whose content is at the current position.
    fn alternative(&mut self) -> Result<&mut Alternative, ReadError> {
        match self.containers.last_mut() {
            Some((_, Open::Enum(alternative))) => Ok(alternative),
            _ => Err(TraceError::unseen().into()),
        }
    }

    fn begin_option(&mut self) -> Result<Layout, ReadError> {
        let is_some = self.tracer.fill(self.site.is_explored());
        self.tracer.put(&is_some);
        if !is_some {
            // A trace that leaves options empty produces no schema, so any type will do.
            self.write(Some(Type::Unit));
            return Ok(Layout::Absent);
        }
        self.tracer.enter()?;
        Ok(self.push(Open::Some, true))
    }

    fn begin_enum(
        &mut self,
        name: &'static str,
        names: Names,
        ty: &RustType,
    ) -> Result<Layout, ReadError> {
        let (key, explore) = self.meet(name, MemberNames::Variants(names), ty);
        self.tracer.enter()?;
        let alternative = Alternative {
            key,
            names,
            index: self.tracer.open(key, names, explore)?,
            explore,
            incomplete: self.tracer.incomplete,
            body: None,
            probe: None,
        };
        Ok(self.push(Open::Enum(alternative), explore))
    }

    /// The probe or the trial that takes the place of a struct in this round.
    fn question(&mut self, name: &str, variant: Option<u32>, names: Names) -> Option<Open> {
        let probe = AliasProbe::next(self.tracer, names).map(Open::Probe);
        probe.or_else(|| Trial::next(self.tracer, name, variant, names).map(Open::Trial))
    }

    fn end_members(&mut self, members: Members) -> Result<(), ReadError> {
        let names = members.names();
        let seen: Option<Vec<Ref>> = members.seen.into_iter().collect();
        match members.container {
            Container::Seq | Container::Map => {
                self.tracer.end_collection(members.owner);
                self.tracer.filled(members.explore);
                self.write(match (members.container, seen.as_deref()) {
                    _ if !members.explore => Some(Type::Unit),
                    (Container::Seq, Some(&[item])) => Some(Type::Seq(item)),
                    (Container::Map, Some(&[key, value])) => Some(Type::Map { key, value }),
                    _ => None,
                });
            }
            Container::Tuple(_) => self.write(seen.map(Type::tuple)),
            Container::Struct(..) | Container::TupleStruct(..) if !members.explore => {}
            _ => {
                let body = seen.map(|types| match names {
                    Some(names) => self.tracer.fields(names, types),
                    None => Body::Tuple(types),
                });
                match members.key {
                    Some(key) => self
                        .tracer
                        .define(key, body.ok_or_else(TraceError::unseen)?)?,
                    None => self.alternative()?.body = body,
                }
            }
        }
        Ok(())
    }

    fn end_enum(&mut self, variant: Alternative) -> Result<(), TraceError> {
        self.tracer.close(variant.key);
        if !variant.explore {
            return Ok(());
        }
        let complete = self.tracer.incomplete == variant.incomplete;
        self.tracer
            .explored(variant.key, variant.index, variant.body, complete)
    }
}

macro_rules! leaves {
    ($($read:ident -> $value:ty = $ty:ident: $samples:expr;)+) => {$(
        fn $read(&mut self, rust_name: &'static str) -> Result<$value, ReadError> {
            self.leaf(Type::$ty, $samples, rust_name)
        }
    )+};
}

impl Source<'static> for Round<'_> {
    leaves! {
        read_bool -> bool = Bool: &BOOLS;
        read_i8 -> i8 = I8: integers!(i8, 100);
        read_i16 -> i16 = I16: integers!(i16, 100);
        read_i32 -> i32 = I32: integers!(i32, 100);
        read_i64 -> i64 = I64: integers!(i64, 100);
        read_i128 -> i128 = I128: integers!(i128, 100);
        read_u8 -> u8 = U8: integers!(u8, 200);
        read_u16 -> u16 = U16: integers!(u16, 200);
        read_u32 -> u32 = U32: integers!(u32, 200);
        read_u64 -> u64 = U64: integers!(u64, 200);
        read_u128 -> u128 = U128: integers!(u128, 200);
        read_f32 -> f32 = F32: &Samples { pairs: &[[0.0, 1.5], [1.0, 2.0]], odd: &[] };
        read_f64 -> f64 = F64: &Samples { pairs: &[[0.0, 1.5], [1.0, 2.0]], odd: &[] };
        read_char -> char = Char: &CHARS;
        read_str -> &'static str = Str: &TEXTS;
        read_bytes -> &'static [u8] = Bytes: &BYTES;
    }

    fn read_empty(&mut self, empty: Empty, rust_name: &'static str) -> Result<(), ReadError> {
        let ty = match empty {
            _ if matches!(self.site, Site::Unknown) => return Ok(()),
            Empty::Unit => Type::Unit,
            Empty::Struct(name) => Type::Struct {
                name: name.into(),
                body: Body::Unit,
            },
            Empty::Ignored | Empty::Any => {
                self.tracer.has_asked = true;
                return Err(TraceError::SelfDescribing.into());
            }
        };
        self.leaf(ty, &UNITS, rust_name)
    }

    fn end_leaf(&mut self, is_accepted: bool) {
        let Some((rust_name, count)) = self.offered.take() else {
            return;
        };
        self.tracer.took_sample = is_accepted.then_some((rust_name, count));
        if !is_accepted {
            let refused = self.tracer.refused.entry(rust_name).or_default();
            *refused += 1;
            self.tracer.retry = *refused < count;
        }
    }

    fn parsed(&mut self, variant: Mark, rust_name: &'static str) {
        // A sender can hold an empty `String` or `ArrayString`, even if no reader makes one.
        if let Some(read) = &mut self.tracer.read
            && is_optional_scalar(rust_name)
            && variant.is_none()
        {
            read.fold_text();
        }
    }

    fn begin(&mut self, container: &Container, ty: &RustType) -> Result<Layout, ReadError> {
        if let (Site::Unknown, Container::Option) = (self.site, container) {
            return Ok(Layout::Absent);
        }
        self.check_known(ty.name)?;
        let (key, explore, left) = match *container {
            Container::Option => return self.begin_option(),
            Container::Enum(name, names) => return self.begin_enum(name, names, ty),
            Container::Newtype(PARSED) => {
                self.tracer.enter()?;
                return Ok(self.push(Open::Json(ty.name), false));
            }
            Container::Newtype(name) => {
                let (key, explore) = self.meet(name, MemberNames::Unnamed(1), ty);
                self.tracer.enter()?;
                return Ok(self.push(Open::Newtype(key), explore));
            }
            Container::Seq | Container::Map => {
                let is_filled = self.tracer.fill(self.site.is_explored());
                let len = usize::from(is_filled);
                self.tracer.put(&len);
                (None, is_filled, len * members_per_item(container))
            }
            Container::Tuple(len) => (None, self.site.is_explored(), len),
            Container::TupleStruct(name, len) => {
                let (key, explore) = self.meet(name, MemberNames::Unnamed(len), ty);
                (Some(key), explore, len)
            }
            Container::Struct(name, names) => {
                if let Some(question) = self.question(name, None, names) {
                    return Ok(self.push(question, false));
                }
                let (key, explore) = self.meet(name, MemberNames::Fields(names), ty);
                (Some(key), explore, names.len())
            }
            Container::TupleVariant(len) => (None, self.alternative()?.explore, len),
            Container::StructVariant(names) => {
                let Alternative { key, index, .. } = *self.alternative()?;
                if let Some(question) = self.question(key.name, Some(index), names) {
                    return Ok(self.push(question, false));
                }
                (None, self.alternative()?.explore, names.len())
            }
        };
        self.tracer.enter()?;
        let members = Members {
            container: *container,
            key,
            explore,
            owner: ty.name,
            left,
            seen: Vec::new(),
        };
        Ok(self.push(Open::Members(members), explore))
    }

    fn end(&mut self, _: &Container, error: Option<&ReadError>) -> Result<(), ReadError> {
        let (own, open) = self.containers.pop().ok_or_else(TraceError::unseen)?;
        let content = mem::replace(&mut self.site, own);
        if error.is_none() && !matches!(open, Open::Probe(_) | Open::Trial(_)) {
            self.tracer.leave();
        }
        let visited = match &open {
            Open::Newtype(key) | Open::Enum(Alternative { key, .. }) => Some(key.rust_name),
            Open::Members(members) => Some(members.owner),
            _ => None,
        };
        let is_leaf = matches!(
            open,
            Open::Json(_) | Open::Newtype(Key { name: WRAPPED, .. })
        );
        match open {
            Open::Probe(_) => return Err(AliasProbe::end(self.tracer).into()),
            Open::Trial(trial) => trial.end(self.tracer, error.map(ReadError::cause))?,
            Open::Json(_) if error.is_some() => {
                self.tracer.has_asked = true;
                return Err(TraceError::SelfDescribing.into());
            }
            _ if error.is_some() => {}
            Open::Json(rust_name) => {
                self.tracer
                    .put(&leaf::guessed(rust_name).ok_or_else(TraceError::unseen)?);
                let text = self.tracer.intern(Type::Str);
                self.write(Some(Type::parsed_json(text)));
            }
            Open::Some => {
                self.write(content.found().map(Type::Option));
                self.tracer.filled(true);
            }
            Open::Newtype(key) if content.is_explored() => {
                let item = content.found().ok_or_else(TraceError::unseen)?;
                self.tracer.define(key, Body::NewType(item))?;
            }
            Open::Newtype(_) => {}
            Open::Members(members) => self.end_members(members)?,
            Open::Enum(variant) => self.end_enum(variant)?,
        }
        if is_leaf && let Some(content) = leaf::take_content() {
            self.write_marker(Marked::Json(content));
        } else if let Some(visited) = visited {
            self.mark(visited);
        }
        Ok(())
    }

    fn begin_member(&mut self, _: Member, rust_name: &'static str) -> Result<bool, ReadError> {
        let mut position = Position::default();
        let explore = match self.containers.last_mut().map(|(_, open)| open) {
            None => true,
            Some(Open::Members(members)) if members.left > 0 => {
                members.left -= 1;
                position.owner = members.owner;
                position.names = members.names();
                position.index = members.seen.len();
                members.explore
            }
            Some(Open::Enum(variant)) => {
                position.owner = variant.key.rust_name;
                position.index = variant.index as usize;
                variant.explore
            }
            Some(Open::Trial(trial)) if trial.is_known => {
                position.index = trial.fields_left();
                // An explored position gets the samples of the first trace, which the type has accepted.
                true
            }
            Some(Open::Trial(_)) => {
                self.site = Site::Unknown;
                self.members.push(None);
                return Ok(true);
            }
            Some(_) => return Ok(false),
        };
        self.site = Site::new(explore);
        let field = position.names.map(|names| (names, position.index));
        let field = field.map(|field| self.tracer.begin_field(field));
        self.tracer.has_shared_cells |= is_shared_cell(rust_name);
        self.tracer.begin_member(position, rust_name);
        self.members.push(Some(OpenMember {
            rust_name,
            position,
            field,
            follows_request: self.tracer.has_asked,
        }));
        Ok(true)
    }

    fn end_member(&mut self, member: Member, error: Option<&ReadError>) -> Result<(), ReadError> {
        let Some(OpenMember {
            position,
            rust_name,
            field,
            follows_request,
        }) = self.members.pop().flatten()
        else {
            return Ok(());
        };
        let ended = self
            .tracer
            .end_member(position, error.map(ReadError::cause));
        let has_failed = error.is_some() || ended.is_err();
        // A reader such as `DefaultOnError` hides the failure of its request.
        if !follows_request && (has_failed || self.tracer.has_asked) {
            self.tracer.failed_members.push(FailedMember {
                rust_name,
                owner: position.owner,
                is_key: matches!(member, Member::Key),
                label: position.names.map(|_| position.label()),
            });
        }
        match self.containers.last_mut().map(|(_, open)| open) {
            Some(Open::Trial(trial)) => trial.has_failed_sample |= has_failed,
            _ if has_failed => {}
            Some(Open::Members(members)) => {
                if let Some(begun) = field {
                    let found = self.site.found().map(|at| &self.tracer.types[at as usize]);
                    let reader = match found {
                        _ if !has_own_reader(rust_name) => FieldReader::Derived,
                        Some(Type::Option(_)) => FieldReader::OwnOption,
                        _ => FieldReader::Own,
                    };
                    self.tracer.end_field(begun, reader);
                }
                members.seen.push(self.site.found());
            }
            Some(Open::Enum(variant)) => variant.body = self.site.found().map(Body::NewType),
            _ => {}
        }
        Ok(ended?)
    }

    fn no_member(&self) -> ReadError {
        TraceError::unseen().into()
    }

    fn size_hint(&self) -> Option<usize> {
        let (_, Open::Members(members)) = self.containers.last()? else {
            return None;
        };
        Some(members.left / members_per_item(&members.container))
    }

    fn field(&mut self) -> Result<Option<&str>, ReadError> {
        match self.containers.last_mut() {
            Some((_, Open::Probe(probe))) => Ok(Some(probe.name)),
            Some((_, Open::Trial(trial))) => Ok(trial.next_field()),
            _ => Ok(None),
        }
    }

    fn variant(&mut self) -> Result<Identifier<'_>, ReadError> {
        let names = self.alternative()?.names;
        let probe = AliasProbe::next(self.tracer, names);
        let variant = self.alternative()?;
        variant.probe = probe;
        Ok(match &variant.probe {
            Some(probe) => Identifier::Name(probe.name),
            None => Identifier::Index(variant.index),
        })
    }

    fn identified(&mut self, member: Option<Mark>, _: &'static str) -> Result<(), ReadError> {
        match self.containers.last_mut() {
            Some((_, Open::Probe(probe))) => {
                probe.answer(self.tracer, member);
                return Err(TraceError::unseen().into());
            }
            Some((_, Open::Enum(variant))) => {
                if let Some(probe) = &mut variant.probe {
                    probe.answer(self.tracer, member);
                    return Err(AliasProbe::end(self.tracer).into());
                }
                if member.is_none() {
                    self.tracer.has_no_variant(variant.key, variant.index);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn unit_variant(&mut self) -> Result<(), ReadError> {
        self.alternative()?.body = Some(Body::Unit);
        Ok(())
    }
}

/// An entry of a map has two members: its key and its value.
fn members_per_item(container: &Container) -> usize {
    match container {
        Container::Map => 2,
        _ => 1,
    }
}

/// Whether the type is an `Option` of a primitive or of rust_decimal's `Decimal`. Those never have an empty text.
fn is_optional_scalar(rust_name: &str) -> bool {
    let content = rust_name.strip_prefix("core::option::Option<");
    let Some(content) = content.and_then(|rest| rest.strip_suffix('>')) else {
        return false;
    };
    let is_primitive = content.bytes().all(|letter| letter.is_ascii_alphanumeric());
    is_primitive || content.starts_with("rust_decimal::") && content.ends_with("::Decimal")
}
