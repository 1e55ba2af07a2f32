//! The types that can be the key of a timer.

use crate::proto::timers::AnyKey;

/// The argument of a `#[timer]` method: an integer or a `String`.
///
/// Do not implement this trait by hand. Its items are not part of the public API.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a timer",
    label = "not an integer or a `String`",
    note = "keep this value in the state, and give the timer its id"
)]
pub trait TimerKey: Sized {
    /// The name of the type in a group's schema.
    #[doc(hidden)]
    const KEY_TYPE: &'static str;

    /// Erases the type, and keeps the order.
    #[doc(hidden)]
    fn into_any_key(self) -> AnyKey;

    /// Returns `None` for a key of another type.
    #[doc(hidden)]
    fn from_any_key(key: &AnyKey) -> Option<Self>;
}

#[diagnostic::do_not_recommend]
impl TimerKey for () {
    const KEY_TYPE: &'static str = "";

    fn into_any_key(self) -> AnyKey {
        AnyKey::NONE
    }

    fn from_any_key(_: &AnyKey) -> Option<Self> {
        Some(())
    }
}

#[diagnostic::do_not_recommend]
impl TimerKey for String {
    const KEY_TYPE: &'static str = "String";

    fn into_any_key(self) -> AnyKey {
        AnyKey::Text(self.into())
    }

    fn from_any_key(key: &AnyKey) -> Option<Self> {
        match key {
            AnyKey::Text(text) => Some(text.to_string()),
            AnyKey::Number(_) => None,
        }
    }
}

/// `$stored` is the type whose least value is the origin. It is the same on all platforms.
macro_rules! integer_keys {
    ($($ty:ident as $stored:ident),*) => {$(
        #[diagnostic::do_not_recommend]
        #[allow(clippy::unnecessary_cast, clippy::useless_conversion)]
        impl TimerKey for $ty {
            const KEY_TYPE: &'static str = stringify!($ty);

            fn into_any_key(self) -> AnyKey {
                of_distance((self as $stored).abs_diff($stored::MIN).into())
            }

            fn from_any_key(key: &AnyKey) -> Option<Self> {
                $stored::MIN.wrapping_add(distance(key)? as $stored).try_into().ok()
            }
        }
    )*};
}

integer_keys!(
    u8 as u64,
    u16 as u64,
    u32 as u64,
    u64 as u64,
    usize as u64,
    u128 as u128
);
integer_keys!(
    i8 as i64,
    i16 as i64,
    i32 as i64,
    i64 as i64,
    isize as i64,
    i128 as i128
);

/// Writes a key of the named type as JSON. Returns `None` if the method takes no key.
pub fn key_text(key_type: &str, key: &AnyKey) -> Option<String> {
    Some(match key_type {
        "" => return None,
        "String" => serde_json::Value::from(String::from_any_key(key)?).to_string(),
        "i128" => i128::from_any_key(key)?.to_string(),
        _ if key_type.starts_with('i') => i64::from_any_key(key)?.to_string(),
        _ => distance(key)?.to_string(),
    })
}

fn of_distance(distance: u128) -> AnyKey {
    let wide = |_| AnyKey::Text(format!("{distance:032x}").into());
    distance.try_into().map_or_else(wide, AnyKey::Number)
}

fn distance(key: &AnyKey) -> Option<u128> {
    match key {
        AnyKey::Number(number) => Some((*number).into()),
        AnyKey::Text(text) => u128::from_str_radix(text, 16).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check<K: TimerKey + Clone + PartialEq + std::fmt::Debug>(ascending: [K; 4]) {
        let keys = ascending.clone().map(K::into_any_key);
        assert!(keys.is_sorted(), "{keys:?}");
        for (key, typed) in keys.iter().zip(&ascending) {
            assert_eq!(key_text(K::KEY_TYPE, key), Some(format!("{typed:?}")));
        }
        assert_eq!(keys.each_ref().map(K::from_any_key), ascending.map(Some));
    }

    #[test]
    fn keys_keep_value_and_order() {
        check([0, 1, 2, u64::MAX]);
        check([i8::MIN, -1, 0, i8::MAX]);
        check([i64::MIN, -1, 0, i64::MAX]);
        check([0, u64::MAX.into(), 1 << 64, u128::MAX]);
        check([i128::MIN, -1, 0, i128::MAX]);
        check(["", "10", "9", "é"].map(String::from));
    }
}
