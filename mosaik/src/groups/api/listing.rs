//! Describes a group for a file of schemas.

use mosaik_base::error_text::{ErrorText, error_text};
use mosaik_groups::{
    common::options::Options,
    machine::{Application, Program, ProgramType, StateType},
    schema::GroupTypes,
};

/// The name, the types and the options of one group.
#[derive(Debug)]
pub struct Listing {
    pub(crate) name: String,
    pub(crate) types: GroupTypes,
    pub(crate) is_placed: bool,
    /// `None` for a client.
    pub(crate) options: Option<Options>,
    /// `None` without a node.
    pub(crate) has_data_dir: Option<bool>,
    /// Set for a declared store, whose state has a type that a test cannot name.
    pub(crate) state_type: Option<&'static StateType>,
}

impl Listing {
    /// Describes a member without a node. Fails if each node would refuse the types or the options.
    pub(crate) fn of<M: Application>(name: &str, options: Options) -> Result<Self, ErrorText> {
        Self::of_type(const { ProgramType::of::<M>() }, name, options)
            .map_err(|why| error_text!("`{name}`: {why}"))
    }

    fn of_type(of: &ProgramType, name: &str, options: Options) -> Result<Self, ErrorText> {
        let (program, fingerprint) = Program::of_type(of).map_err(ErrorText::of)?;
        let resolved = options.resolve(1, true, fingerprint);
        Ok(Self {
            name: name.into(),
            types: GroupTypes::of(program.schemas()),
            is_placed: false,
            options: Some(resolved.map_err(ErrorText::of)?.options),
            has_data_dir: None,
            state_type: None,
        })
    }
}
