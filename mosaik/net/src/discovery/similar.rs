//! Names that are probably meant to be the same.

/// Shortest name, in bytes, in which one wrong byte counts as a typo.
const MIN_LEN: usize = 4;

/// Whether two different names probably mean the same.
///
/// Names are similar if they differ only in case, in punctuation, or before the last `/` or `:`.
/// Names are also similar if one byte is wrong, missing or extra. A digit is not a typo: `trades-1`
/// and `trades-2` are two topics.
pub fn is_similar(one: &str, other: &str) -> bool {
    if one == other {
        return false;
    }
    let same_word = word(one).next().is_some() && word(one).eq(word(other));
    same_word || is_typo(one.as_bytes(), other.as_bytes())
}

/// Whether a tag was probably meant as `needed`. Also covers two swapped letters, and a list with a wrong separator.
pub(crate) fn is_similar_tag(tag: &str, needed: &str) -> bool {
    // `zone-a` and `zone-b` are two tags.
    let [stem, needed_stem] = [tag, needed].map(|text| {
        text.strip_suffix(char::is_alphabetic)
            .filter(|stem| !stem.ends_with(char::is_alphabetic))
    });
    if stem.is_some() && stem == needed_stem {
        return tag.eq_ignore_ascii_case(needed);
    }
    let is_word = tag.len() >= MIN_LEN && !tag.contains(char::is_numeric);
    let is_swap = is_word && tag.len() == needed.len() && edit_distance(tag, needed) == 1;
    is_swap || is_similar(tag, needed) || tag.split([' ', ';', ',']).any(|word| word == needed)
}

/// The number of wrong, missing, extra and swapped bytes: the optimal string alignment distance.
pub fn edit_distance(one: &str, other: &str) -> usize {
    let one = one.as_bytes();
    let other = other.as_bytes();
    let mut older = Vec::<usize>::new();
    let mut last = Vec::from_iter(0..=other.len());
    for (i, a) in one.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, b) in other.iter().enumerate() {
            let mut best = (last[j] + usize::from(a != b)).min(last[j + 1].min(row[j]) + 1);
            if i > 0 && j > 0 && *a == other[j - 1] && *b == one[i - 1] {
                best = best.min(older[j - 1] + 1);
            }
            row.push(best);
        }
        (older, last) = (last, row);
    }
    last[other.len()]
}

/// The letters and digits of the last part of a name, in lower case.
fn word(name: &str) -> impl Iterator<Item = char> + '_ {
    let last = name.rsplit(['/', ':']).next().unwrap_or(name);
    let letters = last.chars().filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase)
}

fn is_typo(one: &[u8], other: &[u8]) -> bool {
    let shorter = one.len().min(other.len());
    if shorter < MIN_LEN {
        return false;
    }
    let same = |(a, b): &(&u8, &u8)| a == b;
    let before = one.iter().zip(other).take_while(same).count();
    let behind = one.iter().rev().zip(other.iter().rev());
    let behind = behind.take(shorter - before).take_while(same).count();
    let one = &one[before..one.len() - behind];
    let other = &other[before..other.len() - behind];
    one.len().max(other.len()) == 1 && !one.iter().chain(other).any(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(one: &str, other: &str, expected: bool) {
        assert_eq!(is_similar(one, other), expected, "{one} and {other}");
        assert_eq!(is_similar(other, one), expected, "{other} and {one}");
    }

    #[test]
    fn name_of_another_package_or_spelling_is_similar() {
        check("first/Price", "second/Price", true);
        check("first::Price", "second/Price", true);
        check("Bank", "bank", true);
        check("order_book", "OrderBook", true);
        check("prices", "price", true);
        check("oracle.price", "oracle.prise", true);
        check("price", "", false);
        check("a/", "b/", false);
    }

    #[test]
    fn other_letter_as_suffix_is_another_tag() {
        assert!(!is_similar_tag("zone-b", "zone-a") && !is_similar_tag("east-1b", "east-1a"));
        assert!(is_similar_tag("zone-A", "zone-a") && is_similar_tag("zome-a", "zone-a"));
    }

    #[test]
    fn unrelated_name_is_not_similar() {
        check("prices", "prices", false);
        check("prices", "orders", false);
        check("trades-1", "trades-2", false);
        check("trades", "trades1", false);
        check("md.BTC", "md.ETH", false);
        check("btc", "eth", false);
        check("ab", "ac", false);
    }
}
