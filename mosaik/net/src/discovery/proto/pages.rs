//! Pages: the topics, groups and offers that an entry has no room for.
//!
//! An entry is one signed message of at most 64 KiB. The overflow goes on pages, which are fetched
//! separately. The entry references each page by its digest, so the signature covers the pages too.
//!
//! Page boundaries depend only on the topic names. Adding a topic therefore changes one or two
//! pages, and the other pages need not be fetched again.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::{
    compact::Order as _,
    id::{TopicId, digest},
    wire,
};
use serde::{Deserialize, Serialize};

use super::{
    info::{GroupInfo, Lists, MAX_NAME, TopicInfo},
    offer::Offer,
};

/// Maximum number of produced topics, of consumed topics, and of offers, in the entry itself.
pub(crate) const MAX_TOPICS: usize = 1024;
/// Maximum number of groups in the entry itself.
pub(crate) const MAX_GROUPS: usize = 1024;
/// Maximum number of topics, groups and offers of a peer, including pages.
pub const MAX_LISTED: usize = 32_768;
/// Maximum number of pages of an entry: enough for `MAX_LISTED` with any names.
pub(crate) const MAX_PAGES: usize = 512;
/// A page ends when it has this many bytes: 64 KiB.
const FULL: usize = 64 * 1024;
/// Largest accepted page, in bytes: `FULL` plus one item.
const MAX_PAGE: usize = FULL + 1024;
/// Bytes that a reference takes in an entry.
const REFERENCE: usize = size_of::<PageId>();
/// An upper bound of the bytes that an offer takes beside its name.
const OFFER: usize = 40;
/// Domain separator for page digests.
const CONTEXT: &str = "mosaik/discovery/page/1";

/// The digest of a page.
pub(crate) type PageId = [u8; 32];

/// One topic, group or offer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Item {
    Group(GroupInfo),
    Produces(TopicInfo),
    Consumes(TopicInfo),
    Offer(Offer),
}

impl Item {
    fn name(&self) -> &str {
        match self {
            Self::Group(group) => &group.name,
            Self::Produces(topic) | Self::Consumes(topic) => &topic.name,
            Self::Offer(offer) => offer.name().unwrap_or_default(),
        }
    }

    /// An upper bound of the encoded size, in bytes.
    fn size(&self) -> usize {
        let rest = match self {
            Self::Group(group) => 5 + group.charter.map_or(0, |charter| charter.len()),
            Self::Produces(topic) | Self::Consumes(topic) => {
                4 + topic.fingerprint.map_or(0, |fingerprint| fingerprint.len())
            }
            Self::Offer(_) => OFFER,
        };
        self.name().len() + rest
    }

    /// Whether a page ends after this item. True for one in 256 names on average.
    fn ends_page(&self) -> bool {
        let name = self.name();
        !name.is_empty() && TopicId::from_name(name).as_bytes()[31] == 0
    }
}

/// A page in encoded and decoded form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    id: PageId,
    bytes: Bytes,
    items: Vec<Item>,
}

impl Page {
    fn new(items: Vec<Item>) -> Result<Arc<Self>, wire::EncodeError> {
        let bytes = Bytes::from(wire::encode(&items)?);
        let id = digest(CONTEXT, &bytes);
        Ok(Arc::new(Self { id, bytes, items }))
    }

    /// Decodes a page. Returns `None` if the bytes are invalid or their digest is not `id`.
    pub(crate) fn read(id: &PageId, bytes: Bytes) -> Option<Arc<Self>> {
        if bytes.len() > MAX_PAGE || digest(CONTEXT, &bytes) != *id {
            return None;
        }
        let items: Vec<Item> = wire::decode(&bytes).ok()?;
        let is_valid = |item: &Item| {
            let name = item.name();
            name.len() <= MAX_NAME && !name.chars().any(char::is_control)
        };
        let id = *id;
        let is_page = items.iter().all(is_valid);
        is_page.then(|| Arc::new(Self { id, bytes, items }))
    }

    pub(crate) fn id(&self) -> &PageId {
        &self.id
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

/// The inline lists of an entry, and the pages that they reference.
pub(crate) type SplitLists = (Lists, Vec<Arc<Page>>);

/// Splits `lists` into pages and an inline part of at most `room` bytes, including the references to
/// the pages. Returns `None` if the lists are too long.
pub(crate) fn split(lists: &Lists, room: usize) -> Result<Option<SplitLists>, wire::EncodeError> {
    if lists.len() > MAX_LISTED {
        return Ok(None);
    }
    // References displace inline items, so try the smallest reservation first.
    for references in [0, 16, 128, MAX_PAGES] {
        let (kept, rest) = keep(lists, room, references);
        let pages = pages(rest)?;
        if pages.len() <= references {
            return Ok(Some((kept, pages)));
        }
    }
    Ok(None)
}

/// Returns the items that stay inline next to `references` page references, and the overflow.
///
/// Groups have priority. Consumed topics come last, because no subscription depends on them.
fn keep(lists: &Lists, room: usize, references: usize) -> (Lists, Vec<Item>) {
    let mut room = room.saturating_sub(references * REFERENCE);
    let mut kept = Lists::default();
    let mut rest = Vec::new();
    let groups = lists.groups.iter().cloned().map(Item::Group);
    let produced = lists.produces.iter().cloned().map(Item::Produces);
    let consumed = lists.consumes.iter().cloned().map(Item::Consumes);
    let offers = lists.offers.iter().cloned().map(Item::Offer);
    for item in groups.chain(produced).chain(offers).chain(consumed) {
        let count = match item {
            Item::Group(_) => MAX_GROUPS - kept.groups.len(),
            Item::Produces(_) => MAX_TOPICS - kept.produces.len(),
            Item::Offer(_) => MAX_TOPICS - kept.offers.len(),
            Item::Consumes(_) => MAX_TOPICS - kept.consumes.len(),
        };
        if count == 0 || item.size() > room {
            rest.push(item);
        } else {
            room -= item.size();
            kept.push(item);
        }
    }
    (kept, rest)
}

fn pages(items: Vec<Item>) -> Result<Vec<Arc<Page>>, wire::EncodeError> {
    let mut pages = Vec::new();
    let mut page = Vec::new();
    let mut size = 0;
    for item in items {
        size += item.size();
        let is_last = size >= FULL || item.ends_page();
        page.push(item);
        if is_last {
            pages.push(Page::new(std::mem::take(&mut page))?);
            size = 0;
        }
    }
    if !page.is_empty() {
        pages.push(Page::new(page)?);
    }
    Ok(pages)
}

impl Lists {
    pub(crate) fn add(&mut self, page: &Page) {
        page.items.iter().cloned().for_each(|item| self.push(item));
    }

    /// Removes items with duplicate names or keys.
    pub(crate) fn dedup(&mut self) {
        self.groups.order();
        self.groups.dedup_by(|a, b| a.name == b.name);
        for topics in [&mut self.produces, &mut self.consumes] {
            topics.order();
            topics.dedup_by(|a, b| a.name == b.name);
        }
        self.offers.order();
        self.offers.dedup_by(|a, b| a.key() == b.key());
    }

    fn push(&mut self, item: Item) {
        match item {
            Item::Group(group) => self.groups.push(group),
            Item::Produces(topic) => self.produces.push(topic),
            Item::Consumes(topic) => self.consumes.push(topic),
            Item::Offer(offer) => self.offers.push(offer),
        }
    }
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("discovery/page of an entry": Vec<Item>);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::entry::{Body, EntryError, MAX_ENTRY, Record, SignedEntry, tests::*},
        *,
    };

    fn topic(name: String) -> TopicInfo {
        TopicInfo {
            name,
            fingerprint: Some([1; 32]),
        }
    }

    fn topics(count: usize) -> Vec<TopicInfo> {
        let name = |i| {
            topic(format!(
                "md.orderbook.l2.binance-futures.SYM{i:04}-USDT-PERP"
            ))
        };
        (0..count).map(name).collect()
    }

    fn sign(lists: Lists) -> Result<Record, EntryError> {
        let body = record(1, 5, 2, false).body().clone();
        let body = Body {
            groups: lists.groups,
            produces: lists.produces,
            consumes: lists.consumes,
            offers: lists.offers,
            ..body
        };
        Record::sign(body, &key(1))
    }

    /// Returns the entry as a receiver sees it before any page arrives.
    fn received(record: &Record) -> Record {
        let bytes = record.signed().to_bytes();
        assert!(bytes.len() <= MAX_ENTRY, "{}", bytes.len());
        let signed = SignedEntry::from_bytes(&bytes).unwrap();
        Record::verify(signed, &NETWORK).unwrap()
    }

    fn sorted(record: &Record) -> Lists {
        let body = record.body();
        let mut lists = Lists {
            groups: body.groups.clone(),
            produces: body.produces.clone(),
            consumes: body.consumes.clone(),
            offers: body.offers.clone(),
        };
        lists.groups.sort();
        lists.produces.sort();
        lists.consumes.sort();
        lists.offers.sort();
        lists
    }

    #[test]
    fn entry_with_few_topics_has_no_pages() {
        let produces = topics(700);
        let signed = sign(Lists {
            produces,
            ..Lists::default()
        });
        let signed = signed.unwrap();
        assert!(signed.pages().is_empty());
        assert_eq!(received(&signed).body(), signed.body());
    }

    #[test]
    fn added_topic_changes_few_pages_and_hides_none() {
        let lists = |count| Lists {
            produces: topics(count),
            ..Lists::default()
        };
        let before = sign(lists(5000)).unwrap();
        let after = sign(lists(5001)).unwrap();
        let known = received(&before).with_pages(before.pages());
        assert_eq!(sorted(&known), sorted(&before));
        let changed = received(&after).with_pages(known.pages());
        let missing = changed.missing().len();
        assert!((1..=2).contains(&missing), "{missing}");
        for topic in &before.body().produces {
            let id = TopicId::from_name(&topic.name);
            assert_eq!(changed.produces(id), Some(topic));
        }
        assert_eq!(sorted(&changed.with_pages(after.pages())), sorted(&after));
    }

    #[test]
    fn too_many_topics_are_refused() {
        let produces = topics(MAX_LISTED + 1);
        let refused = sign(Lists {
            produces,
            ..Lists::default()
        });
        let limit = MAX_LISTED;
        let expected = EntryError::TooMany {
            what: "topics and groups",
            count: limit + 1,
            limit,
        };
        assert_eq!(refused, Err(expected));
    }

    #[test]
    fn invalid_page_is_refused() {
        let page = Page::new(vec![Item::Produces(topic("t".into()))]).unwrap();
        assert_eq!(
            Page::read(page.id(), page.bytes().clone()),
            Some(page.clone())
        );
        assert_eq!(Page::read(&[0; 32], page.bytes().clone()), None);
        for item in ["x".repeat(MAX_NAME + 1), "a\nb".into()] {
            let bad = Page::new(vec![Item::Produces(topic(item))]).unwrap();
            assert_eq!(Page::read(bad.id(), bad.bytes().clone()), None);
        }
        let junk = Bytes::from_static(b"\xff\xff");
        assert_eq!(Page::read(&digest(CONTEXT, &junk), junk), None);
    }

    fn names() -> impl Strategy<Value = Vec<String>> {
        let length = prop_oneof![1usize..8, 40usize..60, 400..MAX_NAME];
        (0usize..1500, length).prop_map(|(count, length)| {
            let name = |i| format!("{i:05}{}", "x".repeat(length.saturating_sub(5)));
            (0..count).map(name).collect()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn topics_and_groups_round_trip_with_any_names(
            groups in names(),
            produces in names(),
            consumes in names(),
            jobs in names(),
        ) {
            let group = |name| GroupInfo { name, writer: true, charter: Some([1; 16]) };
            let signed = sign(Lists {
                groups: groups.into_iter().map(group).collect(),
                produces: produces.into_iter().map(topic).collect(),
                consumes: consumes.into_iter().map(topic).collect(),
                offers: jobs.into_iter().map(topic).map(Offer::OpenJobs).collect(),
            });
            let signed = signed.unwrap();
            let arrived = received(&signed);
            prop_assert_eq!(arrived.missing().len(), signed.pages().len());
            prop_assert!(signed.pages().iter().all(|page| page.bytes().len() <= MAX_PAGE));
            let complete = arrived.with_pages(signed.pages());
            prop_assert!(complete.missing().is_empty());
            prop_assert_eq!(sorted(&complete), sorted(&signed));
            for offer in &signed.body().offers {
                prop_assert_eq!(complete.offer(offer.key()), Some(offer));
            }
        }
    }
}
