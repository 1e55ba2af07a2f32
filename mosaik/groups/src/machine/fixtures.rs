//! Small states that tests of several modules replicate.

use std::any::Any;

use mosaik_base::wire::{self, DecodeError, EncodeError};
use mosaik_net::declare::SchemaSource;
use serde::{Deserialize, Serialize};

use super::{
    Application, AskError, Ctx, Here, Interface, Reply, StateMachine, Unencodable, Unknown,
    levels::Levels, number, typed, typed_mut,
};
use crate::proto::level::Level;

/// A state that holds nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Nothing;

impl StateMachine for Nothing {
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, (): ()) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        Self
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

/// A sum. Version 1 can add. Version 2 can also subtract and panic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sum<const VERSION: u8>(u64);

pub enum Step {
    Add(u64),
    Take(u64),
    Fail,
}

impl<const VERSION: u8> Application for Sum<VERSION> {
    type Operation = Step;
    type Image = Self;

    fn interface() -> Interface {
        let mut interface = Interface::of::<u64>(SchemaSource::Stated("1"));
        interface.command::<(u64,), u64>("add");
        if VERSION > 1 {
            interface.command::<(u64,), u64>("take");
            interface.command::<(u64,), u64>("fail");
        }
        interface
    }

    fn decode(bytes: &[u8]) -> Result<(Step, &[u8]), Unknown> {
        let (method, rest) = Unknown::number(bytes)?;
        let step = match method {
            method if method == number("add") => Step::Add,
            method if VERSION > 1 && method == number("take") => Step::Take,
            method if VERSION > 1 && method == number("fail") => |_| Step::Fail,
            method => return Err(Unknown::method(method)),
        };
        let ((amount,), rest) = Unknown::arguments(rest)?;
        Ok((step(amount), rest))
    }

    fn run(&mut self, _: &Ctx, step: Step, reply: &mut Reply) -> Result<(), Unencodable> {
        match step {
            Step::Add(amount) => self.0 += amount,
            Step::Take(amount) => self.0 -= amount,
            Step::Fail => panic!("broken on purpose"),
        }
        reply.put(&self.0)
    }

    fn ask(here: &Here<'_, Self>, _: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let answer = here.look(|state| state.0)?;
        Ok(reply.put(&answer)?)
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn from_image(image: Self) -> Self {
        image
    }
}

pub(crate) const ADD: u64 = number("add");
/// The only command that needs level 5.
pub(crate) const NOTE: u64 = number("note");

/// A sum with a note as its annex. The note 0 is the empty annex.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Noted {
    pub(crate) sum: u64,
    #[serde(skip)]
    pub(crate) note: u64,
}

impl Application for Noted {
    /// The number of a method, and its argument.
    type Operation = (u64, u64);
    type Image = Self;

    const __LEVELS: Option<Levels> = Some(Levels {
        commands: &[(NOTE, Level::V5)],
        store_annex: store_note,
        digest_annex: |image| Ok(Some(typed::<Noted>(image).note).filter(|note| *note != 0)),
        load_annex: load_note,
    });

    fn interface() -> Interface {
        let mut interface = Interface::of::<Self>(SchemaSource::Stated("1"));
        for name in ["add", "note", "fail"] {
            interface.command::<(u64,), u64>(name);
        }
        interface
    }

    fn decode(bytes: &[u8]) -> Result<((u64, u64), &[u8]), Unknown> {
        let (method, rest) = Unknown::number(bytes)?;
        let (argument, rest) = Unknown::arguments::<u64>(rest)?;
        Ok(((method, argument), rest))
    }

    fn run(&mut self, _: &Ctx, call: (u64, u64), reply: &mut Reply) -> Result<(), Unencodable> {
        match call {
            (ADD, amount) => self.sum += amount,
            (NOTE, note) => self.note = note,
            _ => panic!("broken on purpose"),
        }
        reply.put(&self.sum)
    }

    fn ask(here: &Here<'_, Self>, _: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let answer = here.look(|state| state.sum)?;
        Ok(reply.put(&answer)?)
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn from_image(image: Self) -> Self {
        image
    }
}

fn store_note(image: &dyn Any) -> Result<Vec<u8>, EncodeError> {
    match typed::<Noted>(image).note {
        0 => Ok(Vec::new()),
        note => wire::encode(&(Level::V5.number(), note)),
    }
}

fn load_note(image: &mut dyn Any, _: Level, fields: &[u8]) -> Result<(), DecodeError> {
    typed_mut::<Noted>(image).note = wire::decode(fields)?;
    Ok(())
}

/// The state that the tests reach, and its stored forms with and without the note.
pub const NOTED: Noted = Noted { sum: 9, note: 7 };
pub const WITH_ANNEX: &[u8] = &[9, 5, 7];
pub const WITHOUT_ANNEX: &[u8] = &[9];
