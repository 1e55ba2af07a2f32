//! Compares a message with the value that its readers get, in ways that serde does not offer.
//!
//! Only the expansion of `#[stream]` sees the fields of a type, and whether that type has `PartialEq`. It finds out
//! through the methods of [`Pair`], which take precedence over those of [`ListPair`] and [`AnyPair`] wherever they apply.

use std::{
    any::{Any, TypeId},
    ops::Deref,
};

use mosaik_base::schema::leaf::variant_of;

/// The comparisons of one declared type. Each takes the sent value and the read value.
#[derive(Debug)]
pub struct Comparison {
    /// The declared type.
    pub type_id: TypeId,
    /// The type's `==`, or false if it has none.
    ///
    /// Only the result true proves something, because `==` also sees a NaN and the fields that serde skips.
    pub are_equal: fn(&dyn Any, &dyn Any) -> bool,
    /// The first serialized field that holds another variant of an enum.
    pub changed_field: fn(&dyn Any, &dyn Any) -> Option<&'static str>,
}

inventory::collect!(Comparison);

impl Comparison {
    pub(super) fn of(type_id: TypeId) -> Option<&'static Self> {
        inventory::iter::<Self>().find(|comparison| comparison.type_id == type_id)
    }
}

/// Restores the type of an argument of a [`Comparison`].
pub fn compared<T: 'static>(value: &dyn Any) -> &T {
    value
        .downcast_ref()
        .expect("a comparison gets values of its own type")
}

/// A sent value and a read value.
#[derive(Debug)]
pub struct Pair<'a, T>(ListPair<'a, T>);

/// The comparison of lists. Beside that of options in one type, it would add an error to each field whose type is refused.
#[derive(Debug)]
pub struct ListPair<'a, T>(AnyPair<'a, T>);

/// The comparisons that each type has.
#[derive(Debug)]
pub struct AnyPair<'a, T> {
    sent: &'a T,
    read: &'a T,
}

impl<'a, T> Pair<'a, T> {
    /// Pairs two values.
    pub fn new(sent: &'a T, read: &'a T) -> Self {
        Self(ListPair(AnyPair { sent, read }))
    }
}

impl<T: PartialEq> Pair<'_, T> {
    /// Compares with `==`.
    pub fn are_equal(&self) -> bool {
        self.sent == self.read
    }
}

impl<T> Pair<'_, Option<T>> {
    /// Also compares the variants of the contents.
    pub fn have_same_variants(&self) -> bool {
        have_same_variants(self.sent.as_slice(), self.read.as_slice())
    }
}

impl<T> ListPair<'_, Vec<T>> {
    /// Compares the variants of the items.
    pub fn have_same_variants(&self) -> bool {
        have_same_variants(self.sent, self.read)
    }
}

impl<'a, T> Deref for Pair<'a, T> {
    type Target = ListPair<'a, T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, T> Deref for ListPair<'a, T> {
    type Target = AnyPair<'a, T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> AnyPair<'_, T> {
    /// Without `PartialEq`, no values are known to be equal.
    pub fn are_equal(&self) -> bool {
        false
    }

    /// True unless the type is an enum and the variants differ.
    pub fn have_same_variants(&self) -> bool {
        variant_of(self.sent) == variant_of(self.read)
    }
}

fn have_same_variants<T>(sent: &[T], read: &[T]) -> bool {
    // Indices compile to less code for each type than iterators do.
    let mut same = 0;
    while same < sent.len().min(read.len()) && variant_of(&sent[same]) == variant_of(&read[same]) {
        same += 1;
    }
    same == sent.len() && same == read.len()
}
