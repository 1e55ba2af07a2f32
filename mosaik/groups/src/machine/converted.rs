//! Shows the state of a `previous` type to readers of the current type.

use std::{
    any::Any,
    sync::{Arc, Mutex},
};

use mosaik_base::{error_text::ErrorText, rt::lock};

use super::layer::Look;
use crate::schema::{Runs, Selector};

/// Converts the previous state. Returns `None` if that state cannot be read now. An error has the text of a panic.
type Convert = Box<dyn Fn() -> Result<Option<Box<dyn Any + Send + Sync>>, ErrorText> + Send>;

/// A converted copy of the previous state. The first read after each change makes a new copy.
pub(super) struct Converted(Mutex<Cache>);

struct Cache {
    schemas: Arc<Selector>,
    source: Arc<Look>,
    convert: Convert,
    copy: Option<Arc<dyn Any + Send + Sync>>,
    /// The text of the panic that has ended the last conversion.
    panic: Option<String>,
}

impl Converted {
    pub(super) fn new(schemas: Arc<Selector>, source: Arc<Look>, convert: Convert) -> Self {
        Self(Mutex::new(Cache {
            schemas,
            source,
            convert,
            copy: None,
            panic: None,
        }))
    }

    /// Read access to the previous state itself.
    pub(super) fn source(&self) -> Arc<Look> {
        lock(&self.0).source.clone()
    }

    /// Returns `None` if the current type runs, and `Some(None)` if the state cannot be read now.
    pub(super) fn get(&self) -> Option<Option<Arc<dyn Any + Send + Sync>>> {
        let mut cache = lock(&self.0);
        cache.panic = None;
        if cache.schemas.get().runs != Ok(Runs::Previous) {
            return None;
        }
        if cache.copy.is_none() {
            match (cache.convert)() {
                Ok(copy) => cache.copy = copy.map(Arc::from),
                Err(why) => {
                    tracing::error!(?why, "converting the previous state panicked");
                    cache.panic = Some(why.into());
                }
            }
        }
        Some(cache.copy.clone())
    }

    /// Passes a panic of the last conversion on to a reader that can return no error.
    pub(super) fn resume_panic(&self) {
        let panic = lock(&self.0).panic.clone();
        if let Some(why) = panic {
            panic!("the conversion from the `previous` type has panicked: {why}");
        }
    }

    /// Drops the copy. Waits for a conversion that is in progress.
    pub(super) fn invalidate(&self) {
        lock(&self.0).copy = None;
    }
}
