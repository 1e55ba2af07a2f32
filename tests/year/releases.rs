//! The releases of the year, each as an edit of the release before.

use std::time::Duration;

use mosaik::groups::{Durability, Options};

use super::books::{self, Book, Open, Visit};

/// The declarations of a release, and the nodes that run it.
pub(super) struct Program {
    pub(super) nodes: usize,
    pub(super) has_disks: bool,
    /// The options of all groups, stores and topics.
    pub(super) options: Options,
    pub(super) till: Open,
    pub(super) visit_till: Visit,
    pub(super) stock: Open,
    pub(super) clicks: Option<Open>,
    pub(super) parcels: Option<Open>,
    pub(super) tenants: Option<Open>,
}

pub(super) struct Release {
    pub(super) name: &'static str,
    edit: fn(&mut Program),
    /// The new groups. They need three nodes with this release, so no node waits for them to be ready.
    pub(super) founds: &'static [&'static str],
    /// The group that the release drops. It loses its quorum during the deployment.
    pub(super) drops: Option<&'static str>,
    /// Whether the release can be rolled back. A seed rolls back every second release of this kind.
    pub(super) is_reversible: bool,
    pub(super) before: &'static [Step],
    /// The steps between the first deployment and its rollback, if any.
    pub(super) on_trial: &'static [Step],
    /// The steps once the release is there to stay.
    pub(super) after: &'static [Step],
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Runs the `mosaik` command, with the key of the groups.
    Run(&'static str),
    /// Runs `mosaik delete`, which takes no key.
    Delete(&'static str),
    /// Adds a book to the load.
    Use(Book),
    /// Takes a book out of the load and the checks.
    Abandon(Book),
    /// Waits until the writes to a book have this result, which shows that its group has switched.
    Await(Book, u64),
    /// Moves the items of the store to its new collection.
    MoveStock,
    /// Sends a parcel that its worker postpones beyond the end of the year.
    PostponeParcel,
}

const PLAIN: Release = Release {
    name: "",
    edit: |_| {},
    founds: &[],
    drops: None,
    is_reversible: false,
    before: &[],
    on_trial: &[],
    after: &[],
};

pub(super) const RELEASES: &[Release] = &[
    Release {
        name: "one node, in memory, without a key",
        after: &[Step::Use(Book::Till), Step::Use(Book::Stock)],
        ..PLAIN
    },
    Release {
        name: "three nodes and three founders",
        edit: |program| {
            program.nodes = 3;
            program.options.founders = Some(3);
            program.options.voters = 3;
            program.options.evict_after = Duration::from_secs(4);
        },
        ..PLAIN
    },
    Release {
        name: "data directories, and an operator's secret",
        edit: |program| program.has_disks = true,
        ..PLAIN
    },
    Release {
        name: "another timing",
        edit: |program| {
            program.options.durable = Durability::Required;
            program.options.heartbeat = Some(Duration::from_millis(400));
            program.options.election_timeout =
                Some((Duration::from_secs(1), Duration::from_millis(1500)));
            program.options.evict_after = Duration::from_secs(5);
            program.options.upgrade_after = Duration::from_secs(1);
        },
        is_reversible: true,
        ..PLAIN
    },
    Release {
        name: "a durable topic; a first key is accepted",
        edit: |program| {
            program.clicks = Some(books::clicks);
            program.set_keys(None, Some("spring"));
        },
        founds: &["topic:clicks"],
        after: &[Step::Use(Book::Clicks)],
        ..PLAIN
    },
    Release {
        name: "the store gains a collection; the key is used",
        edit: |program| {
            program.stock = books::moving_stock::open;
            program.set_keys(Some("spring"), Some(""));
        },
        is_reversible: true,
        before: &[Step::Run("group upgrade stock --hold")],
        after: &[
            Step::Run("group upgrade stock --release"),
            Step::Await(Book::Stock, 2),
            Step::MoveStock,
        ],
        ..PLAIN
    },
    Release {
        name: "the store retires a collection and renames one; the key is demanded",
        edit: |program| {
            program.stock = books::moved_stock::open;
            program.set_keys(Some("spring"), None);
        },
        after: &[Step::Run("group upgrade stock")],
        ..PLAIN
    },
    Release {
        name: "a new revision",
        edit: |program| {
            program.till = books::revised_till::open;
            program.visit_till = books::revised_till::visit;
        },
        is_reversible: true,
        before: &[Step::Run("group upgrade till --hold")],
        after: &[
            Step::Run("group upgrade till --release"),
            Step::Await(Book::Till, 2),
        ],
        ..PLAIN
    },
    Release {
        name: "a queue and tenants; a second key is accepted",
        edit: |program| {
            program.parcels = Some(books::parcels);
            program.tenants = Some(books::first_tenant::open);
            program.set_keys(Some("spring"), Some("autumn"));
        },
        founds: &["topic:parcels", "keys:tenant", "tenant/*"],
        after: &[
            Step::Use(Book::Parcels),
            Step::PostponeParcel,
            // All later drills meet a tenant that was deleted and created again.
            Step::Run("keyed create tenant/1"),
            Step::Run("keyed delete tenant/1"),
            Step::Run("keyed forget tenant/1"),
            Step::Run("keyed create tenant/1"),
            Step::Use(Book::Tenant(1)),
        ],
        ..PLAIN
    },
    Release {
        name: "the tenants gain a field; the second key is used",
        edit: |program| {
            program.tenants = Some(books::wider_tenant::open);
            program.set_keys(Some("autumn"), Some("spring"));
        },
        is_reversible: true,
        before: &[Step::Run("group upgrade tenant --hold")],
        on_trial: &[
            Step::Run("keyed create tenant/2"),
            Step::Use(Book::Tenant(2)),
        ],
        after: &[
            Step::Run("group upgrade tenant --release"),
            Step::Await(Book::Tenant(1), 2),
            Step::Await(Book::Tenant(2), 2),
        ],
        ..PLAIN
    },
    Release {
        name: "the topic is deleted; the first key is withdrawn",
        edit: |program| {
            program.clicks = None;
            program.set_keys(Some("autumn"), None);
        },
        drops: Some("topic:clicks"),
        before: &[Step::Abandon(Book::Clicks)],
        after: &[Step::Delete("clicks")],
        ..PLAIN
    },
    Release {
        name: "five nodes and five voters; the old revision is gone",
        edit: |program| {
            program.nodes = 5;
            program.options.voters = 5;
            program.till = books::last_till::open;
            program.visit_till = books::last_till::visit;
        },
        ..PLAIN
    },
];

impl Program {
    /// Returns the program of the release with this index.
    pub(super) fn of(release: usize) -> Self {
        let mut program = Self {
            nodes: 1,
            has_disks: false,
            options: Options::default(),
            till: books::first_till::open,
            visit_till: books::first_till::visit,
            stock: books::first_stock::open,
            clicks: None,
            parcels: None,
            tenants: None,
        };
        for release in &RELEASES[..=release] {
            (release.edit)(&mut program);
        }
        program
    }

    /// Whether the groups have a key, but still admit nodes without one.
    pub(super) fn is_adding_key(&self) -> bool {
        let also_accepted = self.options.also_accept_key.as_deref();
        also_accepted.is_some_and(|key| key.is_empty() || self.options.key.is_none())
    }

    fn set_keys(&mut self, key: Option<&str>, also_accepted: Option<&str>) {
        self.options.key = key.map(String::from);
        self.options.also_accept_key = also_accepted.map(String::from);
    }
}
