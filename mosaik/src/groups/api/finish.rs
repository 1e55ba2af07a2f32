//! Decodes the outputs of a call for code that does not know their type.

use mosaik_groups::common::{
    error::GroupError,
    pending::{ErasedResult, erase},
};

/// The receiver of a call's outputs. At most one method is called, once.
pub(super) trait Finish: Send {
    /// Decodes the outputs and keeps the value.
    fn finish(&mut self, outputs: &[u8]) -> Result<(), GroupError>;

    /// Takes the decoder, for outputs that arrive after the timeout.
    fn defer(&mut self) -> Deferred;
}

type Deferred = Box<dyn FnOnce(&[u8]) -> ErasedResult + Send>;

/// A decoder, and the place for its value.
pub(super) struct Finisher<T, F> {
    pub(super) decode: Option<F>,
    pub(super) value: Option<T>,
}

impl<T, F> Finisher<T, F> {
    fn take_decoder(&mut self) -> F {
        self.decode.take().expect("a call ends once")
    }
}

impl<T, F> Finish for Finisher<T, F>
where
    T: Send + 'static,
    F: FnOnce(&[u8]) -> Result<T, GroupError> + Send + 'static,
{
    fn finish(&mut self, outputs: &[u8]) -> Result<(), GroupError> {
        self.value = Some(self.take_decoder()(outputs)?);
        Ok(())
    }

    fn defer(&mut self) -> Deferred {
        let decode = self.take_decoder();
        Box::new(move |outputs| erase(decode(outputs)))
    }
}
