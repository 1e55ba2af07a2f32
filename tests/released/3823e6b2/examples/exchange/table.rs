//! A file that stands in for a table of a database.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::Result;

/// Several processes can append to one table.
pub(crate) struct Table(PathBuf);

impl Table {
    pub(crate) fn open(dir: &str, name: &str) -> Result<Self> {
        let path = Path::new(dir).join(name);
        File::options().create(true).append(true).open(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn append(&self, row: &str) -> Result<()> {
        tokio::task::block_in_place(|| {
            let mut file = File::options().append(true).open(&self.0)?;
            file.write_all(format!("\n{row};").as_bytes())?;
            Ok(file.sync_data()?)
        })
    }

    /// Skips the rows that a crash has torn.
    pub(crate) fn rows(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(&self.0)?;
        let whole = text.lines().filter_map(|it| it.strip_suffix(';'));
        Ok(whole.map(String::from).collect())
    }
}
