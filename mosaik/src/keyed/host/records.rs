//! The files with a host's records, one for each key: a BLAKE3 digest, and then the key and its record.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::{
    id::keyed::{RECORD, record_path, records_dir},
    rt::{self, fs},
    wire,
};

use crate::keyed::proto::duty::Record;

#[derive(Clone, Debug)]
pub(super) struct Records(PathBuf);

/// A key with its record, or the path of a damaged file.
pub(super) type Loaded = Result<(String, Record), PathBuf>;

impl Records {
    pub(super) fn new(data_dir: &Path, family: &str) -> Self {
        Self(records_dir(data_dir, family))
    }

    pub(super) async fn load(&self) -> io::Result<Vec<Loaded>> {
        let dir = self.0.clone();
        rt::blocking(move || {
            fs::create_dir_all(&dir)?;
            let files = fs::list(&dir)?.into_iter().filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == RECORD)
            });
            files
                .map(|path| Ok(decode(&fs::read(&path)?).ok_or(path)))
                .collect()
        })
        .await
    }

    /// Replaces or removes the record, and syncs the change.
    pub(super) async fn set(&self, key: &str, record: Option<Record>) -> io::Result<()> {
        let dir = self.0.clone();
        let path = record_path(&dir, key);
        let body = record
            .map(|record| wire::encode(&(key, record)))
            .transpose()
            .map_err(io::Error::other)?;
        rt::blocking(move || match body {
            Some(body) => fs::store(
                &dir,
                &path,
                &[blake3::hash(&body).as_bytes(), &body[..]].concat(),
            ),
            None if fs::exists(&path)? => fs::remove(&path).and_then(|()| fs::sync_dir(&dir)),
            None => fs::sync_dir(&dir),
        })
        .await
    }
}

fn decode(bytes: &[u8]) -> Option<(String, Record)> {
    let (digest, body) = bytes.split_first_chunk::<32>()?;
    (blake3::hash(body) == *digest).then(|| wire::decode(body).ok())?
}
