//! The source that follows a [`Plan`] through postcard bytes.

use serde::de::{DeserializeOwned, Error as _};

use super::{
    input::Input,
    pairing::StepId,
    path::path,
    plan::{Plan, Step, VariantId},
};
use crate::{
    error_text::{ErrorText, error_text},
    schema::{
        model::{CHANGED, Type},
        reader::{
            Container, Empty, Identifier, Layout, Mark, Member, ReadError, Reader, RustType, Source,
        },
    },
};

impl Plan {
    /// Decodes exactly one value of the type that the plan was made for.
    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, ErrorText> {
        self.decode_with(bytes, |source| Reader::read(source))
    }

    /// Like `decode`, but compiles `T::deserialize` once more, without dynamic calls.
    pub fn decode_message<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, ErrorText> {
        Reader::read(&mut Decoder::new(self, bytes)).map_err(ReadError::into_text)
    }

    pub fn decode_with<T>(
        &self,
        bytes: &[u8],
        read: fn(&mut dyn Source<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ErrorText> {
        read(Decoder::new(self, bytes).erased()).map_err(ReadError::into_text)
    }

    /// Decodes a value and drops it. An error names the rejected field, or one of the `arguments` of a method.
    pub(in crate::schema) fn check(
        &self,
        bytes: &[u8],
        read: fn(&mut dyn Source<'_>) -> Result<(), ReadError>,
        arguments: &[String],
    ) -> Result<(), ErrorText> {
        let mut decoder = Decoder::new(self, bytes);
        let Err(reason) = read(decoder.erased()).map_err(ReadError::into_text) else {
            return Ok(());
        };
        Err(
            match &*path(&self.writer, bytes, decoder.failed, arguments) {
                "" => reason,
                path => error_text!("`{path}`: {reason}"),
            },
        )
    }
}

struct Decoder<'a, 'de> {
    plan: &'a Plan,
    input: Input<'de>,
    /// The step for the current position.
    step: &'a Step,
    /// The members of the innermost container. A flat value thus needs no allocation.
    members: Option<Members<'a>>,
    /// The members of the other containers around the current position, outermost first.
    outer: Vec<Members<'a>>,
    /// After an error, the index of the failed member in each container, innermost first.
    failed: Vec<usize>,
}

/// The items, entries or fields of a container.
struct Members<'a> {
    step: &'a Step,
    next: usize,
    len: usize,
}

impl<'a, 'de> Decoder<'a, 'de> {
    #[inline]
    fn new(plan: &'a Plan, bytes: &'de [u8]) -> Self {
        Self {
            plan,
            input: Input::new(bytes),
            step: &plan.steps[0],
            members: None,
            outer: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// A crate that makes the table of methods itself compiles all inline methods again.
    #[inline(never)]
    fn erased(&mut self) -> &mut dyn Source<'de> {
        self
    }

    /// Moves to a value inside the current value.
    #[inline]
    fn enter(&mut self, step: StepId) -> Result<(), ReadError> {
        self.input.enter()?;
        self.step = &self.plan.steps[step];
        Ok(())
    }

    #[inline]
    fn begin_members(&mut self, container: &Container) -> Result<Layout, ReadError> {
        let (layout, len) = match (container, self.step) {
            (Container::Struct(..) | Container::StructVariant(_), Step::ByName(fields)) => {
                (Layout::ByName, fields.len())
            }
            (Container::Map, Step::Map(_)) => (Layout::InOrder, self.input.take()?),
            (Container::Map, _) => return Err(unplanned()),
            (_, Step::Seq(_)) => (Layout::InOrder, self.input.take()?),
            (_, Step::ByPosition(steps)) => (Layout::InOrder, steps.len()),
            _ => return Err(unplanned()),
        };
        let members = Members {
            step: self.step,
            next: 0,
            len,
        };
        if let Some(outer) = self.members.replace(members) {
            self.outer.push(outer);
        }
        Ok(layout)
    }

    #[cold]
    fn note_failure(&mut self, member: Member) {
        match (member, &self.members) {
            (Member::Value, Some(members)) => self.failed.push(members.next - 1),
            // A path cannot lead into a key, so it ends at the map.
            _ => self.failed.clear(),
        }
    }

    /// The members of the innermost container, unless all of them were read.
    #[inline]
    fn unread(&mut self) -> Option<&mut Members<'a>> {
        let members = self.members.as_mut()?;
        (members.next < members.len).then_some(members)
    }
}

#[cold]
fn unplanned() -> ReadError {
    ReadError::custom("the type deserializes differently than its schema says")
}

#[cold]
fn left_over(extra: usize) -> ReadError {
    ReadError::custom(format_args!("{extra} bytes left over after a value"))
}

macro_rules! integers {
    ($($read:ident -> $value:ty;)+) => {$(
        #[inline]
        fn $read(&mut self, _: &'static str) -> Result<$value, ReadError> {
            match self.step {
                Step::Primitive(written) => Ok(self.input.integer(written)?),
                _ => Err(unplanned()),
            }
        }
    )+};
}

macro_rules! primitives {
    ($($read:ident -> $value:ty = $ty:ident;)+) => {$(
        #[inline]
        fn $read(&mut self, _: &'static str) -> Result<$value, ReadError> {
            match self.step {
                Step::Primitive(Type::$ty) => Ok(self.input.take()?),
                _ => Err(unplanned()),
            }
        }
    )+};
}

impl<'de> Source<'de> for Decoder<'_, 'de> {
    integers! {
        read_i8 -> i8;
        read_i16 -> i16;
        read_i32 -> i32;
        read_i64 -> i64;
        read_i128 -> i128;
        read_u8 -> u8;
        read_u16 -> u16;
        read_u32 -> u32;
        read_u64 -> u64;
        read_u128 -> u128;
    }

    primitives! {
        read_bool -> bool = Bool;
        read_f32 -> f32 = F32;
        read_f64 -> f64 = F64;
        read_char -> char = Char;
        read_str -> &'de str = Str;
        read_bytes -> &'de [u8] = Bytes;
    }

    fn read_empty(&mut self, empty: Empty, _: &'static str) -> Result<(), ReadError> {
        match empty {
            Empty::Any => Err(unplanned()),
            Empty::Unit | Empty::Struct(_) | Empty::Ignored => self.unit_variant(),
        }
    }

    #[inline]
    fn end_leaf(&mut self, _: bool) {}

    #[inline]
    fn begin(&mut self, container: &Container, _: &RustType) -> Result<Layout, ReadError> {
        match (container, self.step) {
            (Container::Option, Step::Option(item)) => match self.input.take()? {
                true => self.enter(*item)?,
                false => return Ok(Layout::Absent),
            },
            (Container::Option, _) => return Err(unplanned()),
            (Container::Newtype(_), _) => {}
            (Container::Enum(..), _) => self.input.enter()?,
            _ => return self.begin_members(container),
        }
        Ok(Layout::InOrder)
    }

    #[inline]
    fn end(&mut self, container: &Container, error: Option<&ReadError>) -> Result<(), ReadError> {
        match container {
            Container::Option | Container::Enum(..) => self.input.leave(),
            Container::Newtype(_) => {}
            _ => {
                let has_unread = self.unread().is_some();
                self.members = self.outer.pop();
                // An unread member would shift all later values.
                if has_unread && error.is_none() {
                    return Err(unplanned());
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn begin_member(&mut self, member: Member, _: &'static str) -> Result<bool, ReadError> {
        if let Member::Root | Member::Content = member {
            return Ok(true);
        }
        let Some(members) = self.unread() else {
            return Ok(false);
        };
        let step = match (member, members.step) {
            (Member::Key, Step::Map([key, _])) => *key,
            (_, Step::Seq(item) | Step::Map([_, item])) => *item,
            (_, Step::ByPosition(steps)) => steps[members.next],
            (_, Step::ByName(fields)) => fields[members.next].1,
            _ => return Err(unplanned()),
        };
        if let Member::Value = member {
            members.next += 1;
        }
        self.enter(step)?;
        Ok(true)
    }

    #[inline]
    fn end_member(&mut self, member: Member, error: Option<&ReadError>) -> Result<(), ReadError> {
        match member {
            Member::Key | Member::Value => {
                self.input.leave();
                if error.is_some() {
                    self.note_failure(member);
                }
            }
            Member::Root if error.is_none() && self.input.len() > 0 => {
                return Err(left_over(self.input.len()));
            }
            Member::Root | Member::Content => {}
        }
        Ok(())
    }

    fn no_member(&self) -> ReadError {
        unplanned()
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        let members = self.members.as_ref()?;
        if let Step::Map(_) = members.step {
            return None;
        }
        // A false length must not cause a large allocation.
        let left = members.len - members.next;
        (left <= self.input.len()).then_some(left)
    }

    #[inline]
    fn field(&mut self) -> Result<Option<&str>, ReadError> {
        let Some(members) = self.unread() else {
            return Ok(None);
        };
        match members.step {
            Step::ByName(fields) => Ok(Some(&fields[members.next].0)),
            _ => Err(unplanned()),
        }
    }

    #[inline]
    fn variant(&mut self) -> Result<Identifier<'_>, ReadError> {
        let Step::Enum(variants) = self.step else {
            return Err(unplanned());
        };
        let (id, body) = self.input.variant(variants)?;
        self.step = &self.plan.steps[*body];
        Ok(match id {
            VariantId::Known(index) => Identifier::Index(*index),
            VariantId::Unknown(name) if name.ends_with(CHANGED) => {
                return Err(ReadError::custom(format!("unknown variant {name}")));
            }
            // serde names the variant in its error, or chooses the `#[serde(other)]` variant.
            VariantId::Unknown(name) => Identifier::Name(name),
        })
    }

    #[inline]
    fn identified(&mut self, _: Option<Mark>, _: &'static str) -> Result<(), ReadError> {
        Ok(())
    }

    fn unit_variant(&mut self) -> Result<(), ReadError> {
        match self.step {
            Step::Primitive(Type::Unit) => Ok(()),
            Step::Skip(types) => Ok(self.input.skip(&self.plan.writer, types.iter().copied())?),
            _ => Err(unplanned()),
        }
    }
}
