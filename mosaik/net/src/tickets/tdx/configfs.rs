//! Gets quotes from Linux, through the interface in the kernel's `Documentation/ABI/testing/configfs-tsm`.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use mosaik_base::rt;

use super::attester::QuoteSource;

const REPORTS: &str = "/sys/kernel/config/tsm/report";

/// Gets quotes from the configfs of Linux 6.7 or later. This source has not run on TDX hardware.
#[derive(Clone, Debug, Default)]
pub struct ConfigFs {
    entry: Option<PathBuf>,
}

impl ConfigFs {
    /// Makes a folder in `/sys/kernel/config/tsm/report` for each quote, which usually needs root.
    pub fn new() -> Self {
        Self::default()
    }

    /// Uses this folder inside `tsm/report`, such as one that root has prepared for this program. A missing folder is
    /// made for each quote, and removed afterwards.
    pub fn at(entry: impl Into<PathBuf>) -> Self {
        Self {
            entry: Some(entry.into()),
        }
    }
}

impl QuoteSource for ConfigFs {
    fn quote(&self, report_data: &[u8; 64]) -> io::Result<Vec<u8>> {
        let fresh = || Path::new(REPORTS).join(format!("mosaik-{:016x}", rt::random_u64()));
        let entry = self.entry.clone().unwrap_or_else(fresh);
        if entry.is_dir() {
            return request(&entry, report_data);
        }
        fs::create_dir(&entry).map_err(|error| {
            let text = format!(
                "cannot make {}: {error}; run as root in a TDX guest that has configfs mounted",
                entry.display()
            );
            io::Error::new(error.kind(), text)
        })?;
        let quote = request(&entry, report_data);
        if let Err(error) = fs::remove_dir(&entry) {
            tracing::warn!(%error, entry = %entry.display(), "cannot remove the folder of a quote");
        }
        quote
    }
}

fn request(entry: &Path, report_data: &[u8; 64]) -> io::Result<Vec<u8>> {
    attribute(entry, "provider", |path| {
        match fs::read_to_string(path)?.trim() {
            "tdx_guest" => Ok(()),
            other => Err(io::Error::other(format!("`{other}` is not `tdx_guest`"))),
        }
    })?;
    // The kernel counts the writes to an entry.
    let generation = || {
        attribute(entry, "generation", |path| {
            fs::read_to_string(path)?
                .trim()
                .parse::<u64>()
                .map_err(io::Error::other)
        })
    };
    let before = generation()?;
    // The kernel takes the bytes when the file is closed.
    attribute(entry, "inblob", |path| {
        fs::File::options()
            .write(true)
            .open(path)?
            .write_all(report_data)
    })?;
    let quote = attribute(entry, "outblob", |path| fs::read(path))?;
    if generation()? != before.wrapping_add(1) {
        let text = format!("another program writes to {}", entry.display());
        return Err(io::Error::other(text));
    }
    if quote.is_empty() {
        return Err(io::Error::other(
            "the quote is empty; check the host's quoting service",
        ));
    }
    Ok(quote)
}

/// Adds the path to the error of `access`.
fn attribute<T>(
    entry: &Path,
    name: &str,
    access: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let path = entry.join(name);
    access(&path)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}
