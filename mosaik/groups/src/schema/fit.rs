//! Decides whether a program can hold a replica of a group that writes another schema.
//!
//! A replica must give the same answers as the older replicas, and must lose nothing that they
//! wrote. So these rules are stricter than the rules for a client or a consumer.

use mosaik_base::error_text::{ErrorText, error_text};

use super::{
    model::{GroupSchema, Part, Role},
    revision::Revisions,
};

/// The type that applies the commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    Current,
    /// The type that the declaration names as `previous`.
    Previous,
}

impl Runs {
    /// Checks that this type can run the revision `written`, and that the switch would not lower the revision.
    pub(super) fn in_revision(
        self,
        current: Revisions,
        previous: Option<Revisions>,
        written: u32,
    ) -> Result<Self, ErrorText> {
        match previous {
            Some(previous) if self == Self::Previous && written <= current.newest => {
                previous.check("the `previous` type", written)?;
            }
            _ => current.check("this program", written)?,
        }
        Ok(self)
    }
}

/// Chooses the type for a group that writes `written`. An error says why neither type fits.
///
/// The choice ignores revisions, which [`Runs::in_revision`] checks.
pub(crate) fn runs(
    current: &GroupSchema,
    previous: Option<&GroupSchema>,
    written: &GroupSchema,
) -> Result<Runs, ErrorText> {
    if (current.is_named, current.is_store()) != (written.is_named, written.is_store()) {
        return Err(error_text!(
            "this program has {}, and the group {}",
            kind(current),
            kind(written)
        ));
    }
    current.check_slots(written)?;
    // Members tell two programs apart by digests, so a changed length alone cannot start a conversion.
    let mut changes = current.replicated_differences(written);
    let timers = current.timers();
    let written_timers = written.timers();
    let has_other_types = current.clauses_besides_revision() != written.clauses_besides_revision()
        || changes.any(|(_, new, old)| new.full.schema != old.full.schema);
    if has_other_types && previous.is_some_and(|old| !old.differs_besides_revision(written)) {
        return Ok(Runs::Previous);
    }
    if let Some(lost) = written_timers.iter().find(|timer| !timer.is_among(&timers)) {
        let lost = lost.clause();
        return Err(error_text!(
            "this program lacks the group's {}; only `previous` can remove a timer or change its key",
            lost.escape_debug()
        ));
    }
    let settings = current.settings();
    if let Some(lost) = written
        .settings()
        .iter()
        .find(|setting| setting.among(&settings).is_none())
    {
        return Err(error_text!(
            "this program lacks the group's `{} {}`; only `previous` can remove or change that declaration",
            lost.kind.escape_debug(),
            lost.names[0].escape_debug()
        ));
    }
    for ((role, _), new, old) in current.replicated_differences(written) {
        check(written, role, old, new)
            .map_err(|why| format!("{}: {why}{}", new.what, current.store_advice(written)))?;
    }
    Ok(Runs::Current)
}

fn check(written: &GroupSchema, role: Role, old: &Part, new: &Part) -> Result<(), ErrorText> {
    if written.never_writes(old) {
        return Ok(());
    }
    if role == Role::Keys {
        let difference = written.key_difference(&old.full.schema, &new.full.schema);
        return difference.map_or(Ok(()), |why| {
            Err(error_text!("they cannot change, and {why}"))
        });
    }
    let forward = written.transcoder(role, &old.full, &new.full)?;
    let changes = forward.changes();
    if let Some(lost) = changes
        .lost_fields
        .first()
        .or(changes.lost_variants.first())
    {
        return Err(error_text!(
            "this program lacks `{lost}`, so it would lose values"
        ));
    }
    if let Some(narrowed) = &changes.narrowed {
        return Err(narrowed.clone().into());
    }
    let is_computed = role != Role::Arguments && !written.is_store();
    if let Some(widened) = changes.widened.as_ref().filter(|_| is_computed) {
        return Err(error_text!(
            "{widened}, so only the older members would overflow"
        ));
    }
    if changes.rewrites
        && written
            .state()
            .is_some_and(|state| state.schema.is_stated())
    {
        return Err("it has changed, and the state's schema is stated by hand".into());
    }
    if changes.rewrites && role == Role::Output && old.full.is_irregular {
        return Err("it has changed, and the older type skips a variant or a value".into());
    }
    written.transcoder(role, &new.full, &old.full).map(drop)
}

fn kind(schema: &GroupSchema) -> String {
    let name =
        |command: &String| format!("`{}`", command.trim_end_matches(".write").escape_debug());
    let names: Vec<_> = schema.store_commands().iter().map(name).collect();
    match (schema.is_store(), schema.is_named) {
        (true, _) => format!("the collections {}", names.join(", ")),
        (false, true) => "named commands".into(),
        (false, false) => "a hand-written state machine".into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mosaik_base::schema::{FullSchema, Schema};
    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::schema::ProgramSchema;

    macro_rules! types {
        ($($item:item)+) => {$(
            #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)] $item
        )+};
    }

    types! {
        struct Order { id: u8, size: u8 }
        struct Swapped { size: u8, id: u8 }
        struct Memo { id: u8, size: u8, memo: Option<u8> }
        struct Unaliased { id: u8, #[serde(default)] amount: u8 }
        enum Side { Buy }
        #[serde(rename = "Side")]
        enum Sides { Buy, Sell }
    }

    fn schema<T: Serialize + DeserializeOwned>(role: Role) -> GroupSchema {
        let (schema, rules) = Schema::trace_written::<T>(false);
        let mut program = ProgramSchema::default();
        program.add(
            (role, 0),
            "it".into(),
            FullSchema::of::<T>(&schema.unwrap(), &rules),
        );
        program.schema_mut().clone()
    }

    #[track_caller]
    fn check<Old: Serialize + DeserializeOwned, New: Serialize + DeserializeOwned>(
        role: Role,
        words: &str,
    ) {
        let old = schema::<Old>(role);
        let new = schema::<New>(role);
        let verdict = runs(&new, None, &old).err().unwrap_or("fits".into());
        assert!(verdict.contains(words), "{verdict}");
        assert_eq!(runs(&new, Some(&old), &old), Ok(Runs::Previous));
        assert_eq!(runs(&new, Some(&old), &new), Ok(Runs::Current));
    }

    #[test]
    fn replica_fits_only_if_it_loses_nothing() {
        check::<Order, Memo>(Role::State, "fits");
        check::<Order, Swapped>(Role::State, "fits");
        check::<Side, Sides>(Role::Keys, "fits");
        check::<u32, u64>(Role::Arguments, "fits");
        check::<u32, u64>(Role::State, "overflow");
        check::<u32, u64>(Role::Output, "overflow");
        check::<u64, u32>(Role::Arguments, "changes from");
        check::<Memo, Order>(Role::State, "lacks `Memo.memo`");
        check::<Order, Unaliased>(Role::State, "lacks `Order.size`");
        check::<Sides, Side>(Role::Arguments, "lacks `Side::Sell`");
        check::<Order, Swapped>(Role::Keys, "cannot change");
        check::<BTreeMap<Order, u8>, BTreeMap<Memo, u8>>(Role::State, "map key");
        check::<(u8,), (u8, Option<u8>)>(Role::Arguments, "changes from");
    }
}
