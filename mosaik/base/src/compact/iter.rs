//! The iterators of a sorted vector of pairs.

use std::{slice, vec};

/// Defines an iterator that turns each pair into an item.
macro_rules! projection {
    ($name:ident<$($life:lifetime)?>($pairs:ty) -> $item:ty, $pair:pat => $value:expr) => {
        pub struct $name<$($life,)? K, V>(pub(super) $pairs);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                match self.0.next() {
                    Some($pair) => Some($value),
                    None => None,
                }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                self.0.next_back().map(|$pair| $value)
            }
        }

        impl<$($life,)? K, V> ExactSizeIterator for $name<$($life,)? K, V> {}

        impl<$($life,)? K, V> Clone for $name<$($life,)? K, V>
        where
            $pairs: Clone,
        {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }
    };
}

projection!(Iter<'a>(slice::Iter<'a, (K, V)>) -> (&'a K, &'a V), (key, value) => (key, value));
projection!(IterMut<'a>(slice::IterMut<'a, (K, V)>) -> (&'a K, &'a mut V), (key, value) => (&*key, value));
projection!(Keys<'a>(slice::Iter<'a, (K, V)>) -> &'a K, (key, _) => key);
projection!(Values<'a>(slice::Iter<'a, (K, V)>) -> &'a V, (_, value) => value);
projection!(ValuesMut<'a>(slice::IterMut<'a, (K, V)>) -> &'a mut V, (_, value) => value);
projection!(IntoKeys<>(vec::IntoIter<(K, V)>) -> K, (key, _) => key);
projection!(IntoValues<>(vec::IntoIter<(K, V)>) -> V, (_, value) => value);
