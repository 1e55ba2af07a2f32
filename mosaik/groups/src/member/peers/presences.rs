//! Which groups a peer takes part in, whether or not this node does.

use std::sync::Arc;

use mosaik_base::{compact::VecMap, id::GroupId};

use crate::{
    message::peer::{Control, Presence},
    proto::versions::Announced,
};

/// Maximum number of groups remembered per peer. Groups shared with this node are remembered even
/// beyond the limit.
const MAX_PRESENCES: usize = 4096;
/// Maximum number of distinct programs remembered for groups that this node is not in. Each program
/// takes at most 12 KiB.
const MAX_PROGRAMS: usize = 64;
/// Maximum size of the ticket classes in a presence that is remembered for such a group, in bytes.
const MAX_CLASS_BYTES: usize = 1024;

/// A peer's groups, remembered in case this node joins one of them later. Takes a few megabytes at
/// most.
#[derive(Debug, Default)]
pub(super) struct Presences {
    groups: VecMap<GroupId, Presence>,
    /// The distinct programs of the groups that this node is not in.
    programs: Vec<Arc<Announced>>,
    forgot: bool,
}

impl Presences {
    /// Records a `Present` or `Absent` message. `takes_part` says whether this node is in the
    /// group.
    pub(super) fn remember(&mut self, message: &Control, takes_part: bool) {
        match message {
            Control::Present(presence, _) => {
                // Remove the old presence first, because it may be the last user of a program.
                let known = self.groups.remove(&presence.group).is_some();
                let mut presence = presence.clone();
                let is_small = presence.declaration.heap_size() <= MAX_CLASS_BYTES;
                let room = is_small && (known || self.groups.len() < MAX_PRESENCES);
                if takes_part || (room && self.share(&mut presence.announced)) {
                    self.groups.insert(presence.group, presence);
                } else {
                    self.forgot = true;
                }
            }
            Control::Absent { group, boot, .. }
                if self.get(group).is_some_and(|known| known.boot == *boot) =>
            {
                self.groups.remove(group);
            }
            _ => {}
        }
    }

    /// Interns a program. Returns `false` if the program is new and the limit is reached.
    fn share(&mut self, program: &mut Arc<Announced>) -> bool {
        if let Some(same) = self.programs.iter().find(|known| *known == program) {
            *program = same.clone();
            return true;
        }
        self.programs.retain(|known| Arc::strong_count(known) > 1);
        let room = self.programs.len() < MAX_PROGRAMS;
        if room {
            self.programs.push(program.clone());
        }
        room
    }

    pub(super) fn get(&self, group: &GroupId) -> Option<&Presence> {
        self.groups.get(group)
    }

    pub(super) fn get_mut(&mut self, group: &GroupId) -> Option<&mut Presence> {
        self.groups.get_mut(group)
    }

    pub(super) fn has(&self, group: &GroupId) -> bool {
        self.groups.contains_key(group)
    }

    /// Whether the peer is a writer in any group.
    pub(super) fn writes(&self) -> bool {
        self.groups.values().any(|presence| presence.writer)
    }

    /// Whether a presence was ever dropped because of a limit.
    pub(super) fn forgot(&self) -> bool {
        self.forgot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        message::peer::Profile,
        proto::{
            declaration::Declaration,
            founding::charter::{Digest, Terms},
            versions::{Methods, Signature},
        },
    };

    fn group(n: usize) -> GroupId {
        GroupId::from_name(&n.to_string())
    }

    /// The peer takes part in a group, with a program that has one command.
    fn present(n: usize, command: usize) -> Control {
        Control::Present(presence(n, command), Profile::default())
    }

    fn presence(n: usize, command: usize) -> Presence {
        let digest = Digest([0; 32]);
        let commands: VecMap<u64, Signature> = [(command as u64, [0; 16])].into();
        Presence {
            group: group(n),
            boot: 1,
            writer: true,
            terms: Terms {
                durable: false,
                timing: digest,
                key_check: digest,
                fingerprint: digest,
                options: digest,
            },
            declaration: Arc::new(Declaration::example()),
            announced: Arc::new(Announced {
                commands: Methods::new(&commands).unwrap(),
                queries: Methods::default(),
            }),
            found: None,
            rolled_back: false,
            proof: [0; 32],
        }
    }

    fn absent(n: usize) -> Control {
        Control::Absent {
            group: group(n),
            boot: 1,
            leave_reason: None,
            last_membership: None,
        }
    }

    #[test]
    fn presences_are_bounded_and_share_program() {
        let mut presences = Presences::default();
        for n in 0..MAX_PRESENCES {
            presences.remember(&present(n, 1), false);
        }
        assert!(!presences.forgot());
        assert_eq!(presences.programs.len(), 1);
        let program = |n| &presences.get(&group(n)).unwrap().announced;
        assert!(Arc::ptr_eq(program(0), program(MAX_PRESENCES - 1)));
        // A known group can be updated, but a new group does not fit.
        presences.remember(&present(0, 2), false);
        assert!(presences.has(&group(0)) && !presences.forgot());
        presences.remember(&present(MAX_PRESENCES, 1), false);
        assert!(!presences.has(&group(MAX_PRESENCES)) && presences.forgot());
        // This node's own groups are exempt from the limit.
        presences.remember(&present(MAX_PRESENCES, 1), true);
        assert!(presences.has(&group(MAX_PRESENCES)));
    }

    #[test]
    fn large_declaration_is_remembered_only_for_own_group() {
        let mut large = presence(0, 1);
        Arc::make_mut(&mut large.declaration).tickets = vec!["c".repeat(MAX_CLASS_BYTES)];
        let message = Control::Present(large, Profile::default());
        for takes_part in [false, true] {
            let mut presences = Presences::default();
            presences.remember(&message, takes_part);
            assert_eq!(presences.has(&group(0)), takes_part);
            assert_eq!(presences.forgot(), !takes_part);
        }
    }

    #[test]
    fn foreign_programs_are_bounded_and_reclaimed() {
        let mut presences = Presences::default();
        for n in 0..MAX_PROGRAMS {
            presences.remember(&present(n, n), false);
        }
        // The programs of this node's own groups are exempt from the limit.
        presences.remember(&present(1000, 1000), true);
        assert!(presences.has(&group(1000)) && !presences.forgot());
        // A replaced or removed program frees its slot.
        presences.remember(&present(0, 2000), false);
        presences.remember(&absent(1), false);
        presences.remember(&present(2001, 2001), false);
        assert!(presences.has(&group(0)) && presences.has(&group(2001)));
        assert!(!presences.forgot() && presences.programs.len() == MAX_PROGRAMS);
        presences.remember(&present(2002, 2002), false);
        assert!(!presences.has(&group(2002)) && presences.forgot());
        assert_eq!(presences.programs.len(), MAX_PROGRAMS);
    }
}
