//! Chooses the exports of deleted keys that a host removes.

/// An export's time in milliseconds since 1970, and its size in bytes.
pub(crate) type Saved = (u64, u64);

/// The number of exports to remove from the start of a list that begins with the oldest export.
///
/// The newest export goes only by its age, so that a key above the budget does not lose its export at once.
pub(crate) fn count_expired(exports: &[Saved], written_before: u64, budget: u64) -> usize {
    let mut total: u64 = exports.iter().map(|(_, bytes)| bytes).sum();
    let mut count = 0;
    for (written, bytes) in exports {
        let is_newest = count + 1 == exports.len();
        if *written >= written_before && (total <= budget || is_newest) {
            break;
        }
        total -= bytes;
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_exports_go_by_age_and_by_budget() {
        let exports = [(10, 5), (20, 5), (30, 50)];
        for (written_before, budget, expected) in [
            (10, 60, 0),
            (11, 60, 1),
            (0, 59, 1),
            (21, 55, 2),
            (0, 1, 2),
            (31, 60, 3),
        ] {
            let count = count_expired(&exports, written_before, budget);
            assert_eq!(count, expected, "{written_before} {budget}");
        }
        assert_eq!(count_expired(&[], 99, 0), 0);
    }
}
