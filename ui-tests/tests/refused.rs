//! Programs that the attribute macros reject, with the expected diagnostics.
//!
//! `rustc` checks each program against the libraries that this test was built with, so nothing is built twice.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use serde_json::Value;

/// The crates that the programs may use.
const CRATES: [&str; 5] = ["mosaik", "anyhow", "futures", "rand", "serde"];
/// Parts of notes that trace the library's bounds, list the items of other crates, or name a temporary file.
const UNSTABLE: [&str; 10] = [
    "define an item",
    "used by the derive macros",
    "similarly named trait",
    "required by",
    "required for",
    "the following other types",
    "is implemented for",
    "implements trait",
    "written to",
    "--verbose",
];

#[test]
#[ignore = "long"]
fn programs_that_are_wrong() {
    let mut programs: Vec<_> = entries("fail").flat_map(entries).collect();
    programs.retain(|it| it.extension().is_some_and(|it| it == "rs"));
    assert!(!programs.is_empty());
    let libraries = libraries();
    let run = |first| -> String {
        let half = programs.iter().skip(first).step_by(2);
        half.filter_map(|it| mismatch(it, &libraries)).collect()
    };
    let report = thread::scope(|scope| {
        let other = scope.spawn(|| run(1));
        run(0) + &other.join().unwrap()
    });
    assert!(
        report.is_empty(),
        "{report}`MOSAIK_OVERWRITE=1` writes the expected diagnostics"
    );
}

fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).unwrap().map(|it| it.unwrap().path())
}

/// The arguments that name the libraries. A target directory may hold several builds of each. Cargo's record of
/// this test has the fingerprints of the right ones.
fn libraries() -> Vec<String> {
    let hash = |path: &Path| Some(path.file_stem()?.to_str()?.rsplit_once('-')?.1.to_owned());
    let test = env::current_exe().unwrap();
    let deps = test.parent().unwrap();
    let records = deps.with_file_name(".fingerprint");
    let own = records.join(format!(
        "{}-{}",
        env!("CARGO_PKG_NAME"),
        hash(&test).unwrap()
    ));
    let own = fs::read(own.join("test-integration-test-refused.json"))
        .expect("cargo's record of this test");
    let own: Value = serde_json::from_slice(&own).unwrap();
    let mut arguments = vec![format!("-Ldependency={}", deps.display())];
    for name in CRATES {
        let used = list(&own["deps"]).find(|it| it[1] == name).expect(name);
        let wanted = format!("{:016x}", used[3].as_u64().unwrap().swap_bytes());
        let is_used = |it: &PathBuf| {
            fs::read_to_string(it.join(format!("lib-{name}"))).is_ok_and(|it| it == wanted)
        };
        let hash = hash(&entries(&records).find(is_used).expect(name)).unwrap();
        arguments.push(format!(
            "--extern={name}={}/lib{name}-{hash}.rmeta",
            deps.display()
        ));
    }
    arguments
}

fn mismatch(program: &Path, libraries: &[String]) -> Option<String> {
    let scratch = tempfile::tempdir().unwrap();
    let output = Command::new(env::var_os("RUSTC").unwrap_or("rustc".into()))
        .args([
            "--edition=2024",
            "--emit=metadata",
            "--error-format=json",
            "--diagnostic-width=400",
            "-Adead_code",
        ])
        .args(libraries)
        .arg("--out-dir")
        .args([scratch.path(), program])
        .env("CARGO_PKG_NAME", "refused")
        .output()
        .unwrap();
    let (name, stderr) = (program.display(), String::from_utf8_lossy(&output.stderr));
    if output.status.code() != Some(1) {
        return Some(format!(
            "{name} is not refused ({}):\n{stderr}\n",
            output.status
        ));
    }
    let diagnostics = stderr
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).expect(it));
    // The closing summaries have no place in the source.
    let placed = diagnostics.filter(|it| it["spans"][0].is_object());
    let actual = Vec::from_iter(placed.map(|it| render(&it))).join("\n");
    assert!(!actual.is_empty(), "{name}: {stderr}");
    let file = program.with_extension("stderr");
    if env::var("MOSAIK_OVERWRITE").is_ok_and(|it| it == "1") {
        fs::write(&file, &actual).unwrap();
    }
    let expected = fs::read_to_string(file).unwrap_or_else(|error| error.to_string());
    (actual != expected).then(|| format!("{name} should give:\n{expected}\nbut gives:\n{actual}\n"))
}

/// Prints a diagnostic much as `rustc` does, but leaves out the source of other crates.
fn render(diagnostic: &Value) -> String {
    let code = diagnostic["code"]["code"]
        .as_str()
        .map_or(String::new(), |it| format!("[{it}]"));
    let mut out = format!(
        "{}{code}: {}\n",
        text(&diagnostic["level"]),
        text(&diagnostic["message"])
    );
    out.extend(list(&diagnostic["spans"]).filter_map(excerpt));
    for note in list(&diagnostic["children"]) {
        if !UNSTABLE
            .iter()
            .any(|it| text(&note["message"]).contains(it))
        {
            out += &format!("  = {}: {}\n", text(&note["level"]), text(&note["message"]));
        }
    }
    out
}

/// The first line of a span, if the span or the macro call that it comes from is in the program.
fn excerpt(span: &Value) -> Option<String> {
    let file = span["file_name"].as_str()?.replace('\\', "/");
    if !file.starts_with("fail/") {
        return excerpt(&span["expansion"]["span"]);
    }
    let (line, source) = (span["line_start"].to_string(), &span["text"][0]);
    let (start, end) = (
        source["highlight_start"].as_u64()? as usize,
        source["highlight_end"].as_u64()? as usize,
    );
    let mark = if span["is_primary"] == true { "^" } else { "-" };
    let marks = format!(
        "{:start$}{} {}",
        "",
        mark.repeat(end - start),
        text(&span["label"])
    );
    let (gap, source, marks) = (
        " ".repeat(line.len()),
        text(&source["text"]),
        marks.trim_end(),
    );
    Some(format!(
        "{gap}--> {file}:{line}:{start}\n{gap} |\n{line} | {source}\n{gap} |{marks}\n"
    ))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
