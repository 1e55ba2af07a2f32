//! Reads the samples in `tests/formats`, and appends new ones. No function here rewrites a file.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;

/// The file that holds a digest of the samples of each released version.
const RELEASED: &str = "released.txt";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    pub bytes: Vec<u8>,
    /// The decoded value with the names of its fields. Only a postcard sample has it.
    pub meaning: Option<String>,
}

/// A sample that the files lack.
pub struct Missing {
    /// The variant or field that needs the sample.
    pub part: String,
    pub sample: Sample,
}

/// A sample in a file.
pub struct Pinned {
    pub label: String,
    /// The version that has added the sample.
    pub version: String,
    /// The file and the line.
    pub place: String,
    pub sample: Sample,
}

/// A folder with the layout of `tests/formats`.
pub struct Folder(pub PathBuf);

impl Folder {
    pub fn of_repository() -> Self {
        Self(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/formats"))
    }

    pub fn samples(&self) -> Vec<Pinned> {
        let mut samples = Vec::new();
        for folder in entries(&self.0).into_iter().filter(|path| path.is_dir()) {
            for file in entries(&folder) {
                if file.extension().is_some_and(|extension| extension == "txt") {
                    parse(&name_of(&folder), &file, &mut samples);
                }
            }
        }
        samples
    }

    pub fn append(&self, version: &str, label: &str, samples: &[Missing]) {
        let (file, name) = label.split_once('/').expect("a label is `file/name`");
        let mut text = format!("format {name}\n\n");
        for Missing { sample, .. } in samples {
            text += &match (&sample.meaning, as_text(&sample.bytes)) {
                (Some(meaning), _) => {
                    let digits = HEXLOWER.encode(&sample.bytes);
                    format!("bytes {digits}\nmeans {meaning}\n\n")
                }
                (None, Some(line)) => format!("text {line}\n\n"),
                (None, None) => format!("bytes {}\n\n", HEXLOWER.encode(&sample.bytes)),
            };
        }
        let folder = self.0.join(version);
        fs::create_dir_all(&folder).unwrap();
        append_to(&folder.join(format!("{file}.txt")), &text);
    }

    /// The released versions, each with the digest that its samples had at the release.
    pub fn released(&self) -> Vec<(String, String)> {
        self.table(RELEASED)
    }

    pub fn is_released(&self, version: &str) -> bool {
        let released = self.released();
        released.iter().any(|(known, _)| known == version)
    }

    pub fn release(&self, version: &str) {
        let line = format!("{version} {}\n", self.digest(version));
        append_to(&self.0.join(RELEASED), &line);
    }

    /// Covers only the bytes, so that labels, files and the names of fields may change.
    pub fn digest(&self, version: &str) -> String {
        let mut samples = self.samples();
        samples.retain(|pinned| pinned.version == version);
        samples.sort_by(|left, right| left.sample.bytes.cmp(&right.sample.bytes));
        let mut hasher = blake3::Hasher::new();
        for pinned in samples {
            hasher.update(blake3::hash(&pinned.sample.bytes).as_bytes());
        }
        hasher.finalize().to_string()
    }

    /// The first word and the rest of each line of a file, without comments.
    pub fn table(&self, name: &str) -> Vec<(String, String)> {
        let text = read(&self.0.join(name));
        let mut rows = Vec::new();
        for line in text.lines().filter(|line| has_content(line)) {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            rows.push((word.into(), rest.trim().into()));
        }
        rows
    }
}

fn parse(version: &str, file: &Path, samples: &mut Vec<Pinned>) {
    let file_name = name_of(file);
    let stem = file_name.trim_end_matches(".txt");
    let mut label = None;
    let text = read(file);
    for (index, line) in text.lines().enumerate() {
        if !has_content(line) {
            continue;
        }
        let place = format!("tests/formats/{version}/{file_name}:{}", index + 1);
        let bytes = match line.split_once(' ') {
            Some(("format", name)) => {
                label = Some(format!("{stem}/{name}"));
                continue;
            }
            Some(("means", meaning)) => {
                let last = samples.last_mut().map(|pinned| &mut pinned.sample);
                let last = last.filter(|sample| sample.meaning.is_none());
                let sample = last.unwrap_or_else(|| panic!("{place}: `means` must follow `bytes`"));
                sample.meaning = Some(meaning.into());
                continue;
            }
            Some(("text", text)) => text.as_bytes().to_vec(),
            Some(("bytes", digits)) => HEXLOWER
                .decode(digits.as_bytes())
                .unwrap_or_else(|error| panic!("{place}: {error}")),
            _ => panic!("{place}: a line begins with `format`, `bytes`, `means` or `text`"),
        };
        let Some(label) = label.clone() else {
            panic!("{place}: a `format` line must precede the first sample");
        };
        samples.push(Pinned {
            label,
            version: version.into(),
            place,
            sample: Sample {
                bytes,
                meaning: None,
            },
        });
    }
}

fn has_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.starts_with('#')
}

/// The bytes as a line, if an editor would leave that line as it is.
fn as_text(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let is_printable = bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
    (is_printable && text.trim() == text).then_some(text)
}

fn append_to(file: &Path, text: &str) {
    let opened = fs::File::options().create(true).append(true).open(file);
    opened.unwrap().write_all(text.as_bytes()).unwrap();
}

pub fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// The files and folders in `folder`, sorted by name.
pub fn entries(folder: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(folder);
    let listed = listed.unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = listed.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

pub fn name_of(path: &Path) -> String {
    path.file_name().unwrap().to_string_lossy().into_owned()
}
