//! Collects the examples in the docs of the crates below `mosaik`, so that they run as doctests of this package.
//!
//! Those examples use `mosaik`, as users do. With it as a dev-dependency, a lower crate could run them itself, but its
//! unit tests would then build all crates above it.

use std::{env, error::Error, fmt::Write as _, fs, path::Path};

const CRATES: [&str; 5] = ["base", "net", "streams", "services", "groups"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut modules = String::new();
    for name in CRATES {
        let folder = format!("../mosaik/{name}/src");
        println!("cargo::rerun-if-changed={folder}");
        collect(Path::new(&folder), name, &mut modules)?;
    }
    fs::write(
        Path::new(&env::var("OUT_DIR")?).join("api_examples.rs"),
        modules,
    )?;
    Ok(())
}

/// Appends an empty module for each doc comment with an example. Its name tells the file and the line of the comment.
fn collect(path: &Path, name: &str, modules: &mut String) -> Result<(), Box<dyn Error>> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            let path = entry?.path();
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            collect(&path, &format!("{name}_{stem}"), modules)?;
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let mut docs = String::new();
        for (at, line) in fs::read_to_string(path)?.lines().enumerate() {
            let line = line.trim_start();
            if let Some(text) = line.strip_prefix("///").or(line.strip_prefix("//!")) {
                writeln!(docs, "{}", text.strip_prefix(' ').unwrap_or(text))?;
                continue;
            }
            if docs.contains("```") {
                writeln!(modules, "#[doc = {docs:?}] mod {name}_line_{at} {{}}")?;
            }
            docs.clear();
        }
    }
    Ok(())
}
