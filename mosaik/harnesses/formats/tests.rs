//! Holds the library to its pinned samples, and checks that the samples notice typical mistakes.

use std::{collections::BTreeSet, fs};

use mosaik_base::fuzz::formats::{
    Encoding, Format, JsonType, PostcardType,
    files::{Folder, Missing, Pinned, Sample},
};
use serde::{Deserialize, Serialize};

use super::sources;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Without one of these features, the library lacks some formats that have samples.
const HAS_ALL_FORMATS: bool = cfg!(all(feature = "cli", feature = "dht", feature = "lan"));

/// Stored formats that released versions wrote, and that this build neither reads nor writes.
const RETIRED: [&str; 2] = ["metadata/runs", "metadata/builds that panic"];

const CHANGED: &str = "\
    A pinned format has changed, so released peers or stored data would be misread. Undo the change, \
    and append a variant or add a new type instead. If you only renamed a field or a variant, rename \
    it in the `means` lines too. See tests/formats/README.md.";

const UNPINNED: &str = "\
    These parts have no sample yet. Add the samples with `MOSAIK_FORMATS=bless cargo unit formats`, \
    and commit them. See tests/formats/README.md.";

#[test]
fn each_format_matches_its_samples_and_has_one_for_each_variant() {
    let folder = Folder::of_repository();
    let formats = registered();
    if HAS_ALL_FORMATS {
        assert_no_sample_is_orphaned(&folder, &formats);
    }
    let outcome = match is_requested("bless") {
        true => bless(&folder, &formats, VERSION),
        false => verify(&folder, &formats),
    };
    if let Err(report) = outcome {
        panic!("{report}");
    }
}

#[test]
fn released_samples_are_unchanged() {
    let folder = Folder::of_repository();
    if is_requested("release") && !folder.is_released(VERSION) {
        folder.release(VERSION);
    }
    for (version, digest) in folder.released() {
        assert_eq!(
            folder.digest(&version),
            digest,
            "The samples in tests/formats/{version} differ from those that were released. Restore \
             their `bytes` and `text` lines from git, unless you have only deleted messages of an \
             earlier protocol number. See tests/formats/README.md."
        );
    }
}

#[test]
#[cfg_attr(
    not(all(feature = "cli", feature = "dht", feature = "lan")),
    ignore = "needs the features of `cargo unit`"
)]
fn each_serde_type_is_pinned_or_exempt() {
    let mut unreached = sources::serde_types();
    for format in registered() {
        let completed = match &format.encoding {
            Encoding::Postcard(ty) => ty.complete(&[]),
            Encoding::Json(ty) => ty.complete(&[]),
            Encoding::Layout(_) => continue,
        };
        let (_, findings) = completed.unwrap_or_else(|why| panic!("{}: {why}", format.label));
        for rust_name in findings.rust_names {
            for path in sources::library_types(rust_name) {
                unreached.remove(path);
            }
        }
    }

    let mut needless = Vec::new();
    for (pattern, reason) in Folder::of_repository().table("exempt.txt") {
        assert!(!reason.is_empty(), "say why `{pattern}` is exempt");
        let before = unreached.len();
        unreached.retain(|path| match pattern.strip_suffix('*') {
            Some(module) => !path.starts_with(module),
            None => *path != pattern,
        });
        if unreached.len() == before {
            needless.push(pattern);
        }
    }
    assert!(
        unreached.is_empty(),
        "No pinned format contains these serde types. If a type travels or is stored, register it \
         with `pin_types!`. Otherwise list it in tests/formats/exempt.txt with the reason. See \
         tests/formats/README.md.\n{unreached:#?}"
    );
    assert!(
        needless.is_empty(),
        "These lines of tests/formats/exempt.txt exempt no type. Remove or correct them.\n{needless:#?}"
    );
}

fn is_requested(action: &str) -> bool {
    std::env::var("MOSAIK_FORMATS").is_ok_and(|value| value == action)
}

fn registered() -> Vec<&'static Format> {
    let mut formats: Vec<_> = inventory::iter::<Format>.into_iter().collect();
    formats.sort_by_key(|format| format.label);
    for pair in formats.windows(2) {
        assert_ne!(pair[0].label, pair[1].label, "two formats have one label");
    }
    formats
}

fn assert_no_sample_is_orphaned(folder: &Folder, formats: &[&Format]) {
    let samples = folder.samples().into_iter();
    let mut labels: BTreeSet<_> = samples.map(|pinned| pinned.label).collect();
    for format in formats {
        labels.remove(format.label);
    }
    for label in RETIRED {
        assert!(
            labels.remove(label),
            "`{label}` is registered, or has no sample"
        );
    }
    assert!(
        labels.is_empty(),
        "These formats have samples, but no code registers them any longer. A released format \
         must stay readable, so register it again under the same label.\n{labels:#?}"
    );
}

fn verify(folder: &Folder, formats: &[&Format]) -> Result<(), String> {
    let mut lines = Vec::new();
    for (label, samples) in missing_samples(folder, formats)? {
        for missing in samples {
            lines.push(format!("  {label}: {}", missing.part));
        }
    }
    match lines.is_empty() {
        true => Ok(()),
        false => Err(format!("{UNPINNED}\n{}", lines.join("\n"))),
    }
}

fn bless(folder: &Folder, formats: &[&Format], version: &str) -> Result<(), String> {
    let missing = missing_samples(folder, formats)?;
    if !missing.is_empty() && folder.is_released(version) {
        return Err(format!(
            "Version {version} is released, so it takes no new samples. Raise the version in Cargo.toml first."
        ));
    }
    for (label, samples) in missing {
        folder.append(version, label, &samples);
    }
    Ok(())
}

/// Returns the samples that each format lacks. Fails if a pinned sample no longer fits, so that a
/// changed format is never blessed.
fn missing_samples(
    folder: &Folder,
    formats: &[&Format],
) -> Result<Vec<(&'static str, Vec<Missing>)>, String> {
    let all = folder.samples();
    let mut changes = Vec::new();
    for format in formats {
        // One mistake can break many samples of a format, and the first one explains it.
        let change = samples_of(format, &all).find_map(|pinned| {
            let why = check(format, &pinned.sample).err()?;
            Some(format!("  {} ({}): {why}", pinned.place, format.label))
        });
        changes.extend(change);
    }
    if !changes.is_empty() {
        return Err(format!("{CHANGED}\n{}", changes.join("\n")));
    }

    let mut missing = Vec::new();
    for format in formats {
        let samples = samples_of(format, &all).map(|pinned| pinned.sample.clone());
        let lacking = complete(format, &samples.collect::<Vec<_>>())
            .map_err(|why| format!("{}: {why}", format.label))?;
        if !lacking.is_empty() {
            missing.push((format.label, lacking));
        }
    }
    Ok(missing)
}

fn samples_of<'a>(format: &Format, all: &'a [Pinned]) -> impl Iterator<Item = &'a Pinned> {
    all.iter().filter(|pinned| pinned.label == format.label)
}

fn check(format: &Format, sample: &Sample) -> Result<(), String> {
    match &format.encoding {
        Encoding::Postcard(ty) => ty.check(sample),
        Encoding::Json(ty) => ty.check(sample),
        Encoding::Layout(write) => {
            let written = write();
            if written == sample.bytes {
                return Ok(());
            }
            let pairs = written.iter().zip(&sample.bytes);
            let offset = pairs.take_while(|(now, pinned)| now == pinned).count();
            Err(format!("the output now differs from byte {offset} on"))
        }
    }
}

fn complete(format: &Format, pinned: &[Sample]) -> Result<Vec<Missing>, String> {
    match &format.encoding {
        Encoding::Postcard(ty) => Ok(ty.complete(pinned)?.0),
        Encoding::Json(ty) => Ok(ty.complete(pinned)?.0),
        Encoding::Layout(_) if !pinned.is_empty() => Ok(Vec::new()),
        Encoding::Layout(write) => Ok(vec![Missing {
            part: "the whole layout".into(),
            sample: Sample {
                bytes: write(),
                meaning: None,
            },
        }]),
    }
}

/// Declares a version of a message, whose enum is hidden in an option inside a list.
macro_rules! message {
    ($module:ident, { $($fields:tt)* }, { $($variants:tt)* }) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Message {
                $($fields)*,
                orders: Vec<Option<Order>>,
            }

            #[derive(Serialize, Deserialize)]
            enum Order { $($variants)* }
        }
    };
}

message!(released, { from: u64, to: u64 }, { Start, Stop });
message!(swapped, { to: u64, from: u64 }, { Start, Stop });
message!(narrowed, { from: u64, to: u32 }, { Start, Stop });
message!(extended, { from: u64, to: u64, #[serde(default)] via: u64 }, { Start, Stop });
message!(renamed, { from: u64, #[serde(default)] until: u64 }, { Start, Stop });
message!(inserted, { from: u64, to: u64 }, { Start, Pause, Stop });
message!(removed, { from: u64, to: u64 }, { Start });
message!(appended, { from: u64, to: u64 }, { Start, Stop, Pause });

/// Releases the format `old`, and checks that `new` fails with a report that has `expected` in it.
/// Then checks that blessing mends only a missing sample, and leaves the released file alone.
#[track_caller]
fn check_edit(old: Encoding, new: Encoding, expected: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let folder = Folder(temporary.path().into());
    fs::write(folder.0.join("released.txt"), "").unwrap();
    let [old, new] = [old, new].map(|encoding| Format {
        label: "file/message",
        encoding,
    });
    bless(&folder, &[&old], "1").unwrap();
    folder.release("1");
    assert_eq!(verify(&folder, &[&old]), Ok(()));
    let file = folder.0.join("1/file.txt");
    let released = fs::read_to_string(&file).unwrap();

    let report = verify(&folder, &[&new]).unwrap_err();
    assert!(report.contains(expected), "{report}");
    assert!(bless(&folder, &[&new], "1").is_err());
    let is_addition = report.starts_with(UNPINNED);
    assert_eq!(bless(&folder, &[&new], "2").is_ok(), is_addition);
    assert_eq!(verify(&folder, &[&new]).is_ok(), is_addition);
    assert_eq!(fs::read_to_string(&file).unwrap(), released);
}

#[test]
fn edit_of_postcard_type_is_reported() {
    let other_meaning = "now mean something else";
    let unreadable = "can no longer be read";
    for (new, expected) in [
        (PostcardType::of::<swapped::Message>(), other_meaning),
        (PostcardType::of::<narrowed::Message>(), other_meaning),
        (PostcardType::of::<inserted::Message>(), other_meaning),
        (PostcardType::of::<extended::Message>(), other_meaning),
        (PostcardType::of::<removed::Message>(), unreadable),
        (PostcardType::of::<appended::Message>(), "`orders.Pause`"),
    ] {
        let old = PostcardType::of::<released::Message>();
        check_edit(Encoding::Postcard(old), Encoding::Postcard(new), expected);
    }
}

#[test]
fn edit_of_json_type_is_reported() {
    for (new, expected) in [
        (JsonType::of::<renamed::Message>(), "`to` no longer keeps"),
        (JsonType::of::<removed::Message>(), "can no longer be read"),
        (JsonType::of::<extended::Message>(), "message: `via`"),
        (JsonType::of::<inserted::Message>(), "`orders.Pause`"),
    ] {
        let old = JsonType::of::<released::Message>();
        check_edit(Encoding::Json(old), Encoding::Json(new), expected);
    }
}

#[test]
fn edit_of_layout_is_reported() {
    let old = Encoding::Layout(|| vec![1, 2, 3]);
    let new = Encoding::Layout(|| vec![1, 3, 2]);
    check_edit(old, new, "differs from byte 1 on");
}

#[test]
fn search_finds_derived_and_implemented_types_outside_tests() {
    let source = "
        /// #[derive(Serialize)]
        #[derive(Debug)]
        struct Plain;
        #[derive(
            Clone, serde::Deserialize,
        )]
        #[serde(transparent)]
        pub(in crate::groups) struct Derived<T>(T);
        pub enum Following {}
        impl<T: Serialize> Serialize for Implemented<T> {}
        impl<T: Serialize> Clone for Bounded<T> {}
        #[cfg(test)]
        mod tests {
            #[derive(Serialize)]
            struct OfTest;
        }";
    assert_eq!(sources::declared_in(source), ["Derived", "Implemented"]);
}
