//! Each shape arrives equal, as it is or after the one edit that its first error names.

use std::{
    fmt::Write as _,
    fs,
    panic::{self, AssertUnwindSafe},
    sync::LazyLock,
};

use mosaik::{
    declare::{Codec, add_samples},
    json::Json,
};
use mosaik_tests::campaign_seeds;

use crate::{
    carriers::{self, COLUMNS, Pick, Site},
    released,
    shapes::{Any, ROWS},
    values::Dice,
};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../book/src/types.md");

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    None,
    Samples,
    Codec,
    Wrapper,
}

/// Each edit, with its words in an error and in the book.
const EDITS: [(Edit, &str, &str); 3] = [
    (Edit::Samples, "`samples(", "`samples`"),
    (Edit::Codec, "`codec = json`", "`codec`"),
    (Edit::Wrapper, "`mosaik::json::Json<", "`Json`"),
];

/// The first refusal among a sequence of values, or a fault.
type Sent = Result<Option<String>, String>;

/// The result of each unedited shape in each column. Samples serve the whole process, so they are added afterwards.
static UNEDITED: LazyLock<Vec<[Sent; 5]>> = LazyLock::new(|| {
    LazyLock::force(&released::ENCODINGS);
    let rows = (0..ROWS.len()).map(|row| {
        let site = Site::new();
        std::array::from_fn(|column| send(&site, column, Edit::None, &picks(row)))
    });
    let rows = rows.collect();
    add_samples([
        "2026-01-01T00:00:00+00:00[UTC]",
        "5s",
        r#"{"type":"B"}"#,
        "ETH/USD",
        "buy",
        "AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM=",
    ]);
    add_samples([8453]);
    rows
});

#[test]
fn book_shows_the_edit_of_each_shape() {
    let mut faults = String::new();
    let mut groups: Vec<([&str; 5], Vec<&str>)> = Vec::new();
    for (row, shape) in ROWS.iter().enumerate() {
        let site = Site::new();
        let cells = std::array::from_fn(|column| {
            cell(&site, row, column).unwrap_or_else(|fault| {
                writeln!(faults, "{} in a {}: {fault}", shape.name, COLUMNS[column]).unwrap();
                "fault"
            })
        });
        match groups.iter_mut().find(|(known, _)| *known == cells) {
            Some((_, labels)) if labels.contains(&shape.label) => {}
            Some((_, labels)) => labels.push(shape.label),
            None => groups.push((cells, vec![shape.label])),
        }
    }
    let mut table = format!(
        "| types | {} |\n|---|---|---|---|---|---|\n",
        COLUMNS.join(" | ")
    );
    for (cells, labels) in groups {
        writeln!(table, "| {} | {} |", labels.join(", "), cells.join(" | ")).unwrap();
    }
    assert!(faults.is_empty(), "{faults}\n{table}");
    let page = fs::read_to_string(PAGE).unwrap();
    assert!(
        page.contains(&format!("\n{table}\n")),
        "the book must show:\n{table}"
    );
}

#[test]
fn random_values_are_equal_or_refused() {
    LazyLock::force(&UNEDITED);
    let mut faults = String::new();
    for seed in campaign_seeds(0..1) {
        let mut dice = Dice::new(seed);
        for (row, shape) in ROWS.iter().enumerate() {
            let count = (shape.values)(0).len() as u64;
            let picks = [(); 32].map(|()| Pick {
                row,
                seed: dice.below(u64::MAX),
                at: dice.below(count) as usize,
            });
            let site = Site::new();
            for (column, place) in COLUMNS.into_iter().enumerate() {
                let as_json = match place {
                    "stream" | "service" => Edit::Codec,
                    _ => Edit::Wrapper,
                };
                for edit in [Edit::None, as_json] {
                    if let Err(fault) = send(&site, column, edit, &picks) {
                        writeln!(
                            faults,
                            "seed {seed}, {} in a {place}, {edit:?}: {fault}",
                            shape.name
                        )
                        .unwrap();
                    }
                }
            }
        }
    }
    assert!(faults.is_empty(), "{faults}");
}

/// Applies the first of [`EDITS`] that the first error names, and returns the word of the book.
fn cell(site: &Site, row: usize, column: usize) -> Result<&'static str, String> {
    let Some(first) = UNEDITED[row][column].clone()? else {
        return Ok("works");
    };
    let picks = picks(row);
    let named = EDITS
        .into_iter()
        .filter(|(_, words, _)| first.contains(words));
    let fault = match named.min_by_key(|(_, words, _)| first.find(words)) {
        Some((edit, _, word)) => match send(site, column, edit, &picks)? {
            None => return Ok(word),
            Some(second) => format!("after the edit {word}: {second}"),
        },
        None => format!("the error names no edit: {first}"),
    };
    let value = picks[0].value();
    let read = serde_json::to_string(&value).and_then(|text| serde_json::from_str::<Any>(&text));
    match read.is_ok_and(|read| read == value) {
        true => Err(fault),
        false => Ok("refused"),
    }
}

/// All values of a row, for a few seeds.
fn picks(row: usize) -> Vec<Pick> {
    let count = (ROWS[row].values)(0).len();
    let of_seed = |seed| (0..count).map(move |at| Pick { row, seed, at });
    (0..3).flat_map(of_seed).collect()
}

fn send(site: &Site, column: usize, edit: Edit, picks: &[Pick]) -> Sent {
    let own = ROWS[picks[0].row].carriers[column];
    let results = panic::catch_unwind(AssertUnwindSafe(|| match edit {
        Edit::None | Edit::Samples => own(site, Codec::Automatic, picks),
        Edit::Codec => own(site, Codec::Json, picks),
        Edit::Wrapper => carriers::of::<Json<Any>>()[column](site, Codec::Automatic, picks),
    }));
    let results = results.map_err(carriers::reason)?;
    for (pick, result) in picks.iter().zip(&results) {
        let sent = pick.value();
        if let Ok(arrived) = result
            && *arrived != sent
        {
            return Err(format!("{sent:?} arrived as {arrived:?}"));
        }
    }
    Ok(results.into_iter().find_map(Result::err))
}
