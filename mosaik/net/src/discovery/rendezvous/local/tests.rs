//! Tests of the rendezvous directory and its files.

use std::{
    cell::Cell,
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    time::UNIX_EPOCH,
};

use mosaik_base::id::PeerAddr;

use super::{
    files::{Files, MAX_FILES},
    post::{Board, Post, TakeDown, is_at},
    *,
};
use crate::discovery::proto::entry::{MAX_ENTRY, Record, tests::*};

fn names(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn posted(dir: &Path, own: &Record) -> Option<Post> {
    let mut post = None;
    Post::keep(&mut post, dir, own).unwrap();
    post
}

/// Returns the addresses that a first scan of `dir` finds.
fn seen(dir: &Path, me: PeerId) -> Vec<PeerAddr> {
    Files::default()
        .scan(dir, |peer| *peer == me, verify)
        .unwrap()
}

fn verify(entry: SignedEntry) -> Option<PeerAddr> {
    let record = Record::verify(entry, &NETWORK).ok()?;
    Some(record.body().addr.clone())
}

#[test]
fn scan_finds_live_peers_and_removes_dead_files() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(&root.path().join("mosaik"), "net").unwrap();
    let me = record(1, 1, 0, false);
    let other = record(2, 1, 0, false);
    let post = posted(&dir, &other);
    assert_eq!(seen(&dir, me.peer()), [other.body().addr.clone()]);
    assert!(seen(&dir, other.peer()).is_empty());
    // A crash releases the lock but leaves the file.
    let dead = dir.join(record(3, 1, 0, false).peer().to_string());
    fs::write(&dead, other.signed().to_bytes()).unwrap();
    assert_eq!(seen(&dir, me.peer()).len(), 1);
    assert!(!dead.exists());
    drop(post);
    assert_eq!(names(&dir), [marker(&other)]);
}

fn marker(of: &Record) -> String {
    format!(".{:016x}.ended", of.body().boot)
}

/// Leaves the file of a process that has crashed.
fn leave_unlocked(dir: &Path, own: &Record) {
    fs::write(dir.join(own.peer().to_string()), own.signed().to_bytes()).unwrap();
}

/// Returns the ended incarnations that a running node knows, after its next listings.
fn ended_in(dir: &Path, files: &mut Files) -> Vec<u64> {
    for _ in 0..50 {
        files.scan(dir, |_| false, verify).unwrap();
    }
    files.ended().collect()
}

#[test]
fn crash_is_proven_after_another_node_removes_the_file() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let mut files = Files::default();
    assert!(ended_in(&dir, &mut files).is_empty());
    let crashed = record(2, 1, 0, false);
    leave_unlocked(&dir, &crashed);

    // To a node that starts now, the file may be part of a copied disk.
    assert!(ended_in(&dir, &mut Files::default()).is_empty());
    assert_eq!(names(&dir), [marker(&crashed)]);
    assert_eq!(ended_in(&dir, &mut files), [crashed.body().boot]);
}

#[test]
fn missing_or_replaced_file_proves_no_end() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let own = record(2, 1, 0, false);
    let mut post = posted(&dir, &own);
    let mut files = Files::default();
    assert!(ended_in(&dir, &mut files).is_empty());
    fs::remove_file(dir.join(own.peer().to_string())).unwrap();
    assert!(ended_in(&dir, &mut files).is_empty());
    Post::keep(&mut post, &dir, &own).unwrap();
    assert!(ended_in(&dir, &mut files).is_empty());
}

#[test]
fn garbage_is_ignored() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    fs::write(dir.join("notes.txt"), "mine").unwrap();
    let garbage = File::create_new(dir.join(key(4).peer().to_string())).unwrap();
    garbage.try_lock().unwrap();
    (&garbage).write_all(&[0xff; MAX_ENTRY + 9]).unwrap();
    assert!(seen(&dir, key(1).peer()).is_empty());
    assert_eq!(names(&dir).len(), 2);
}

#[test]
fn missing_or_stale_file_is_rewritten() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let own = record(1, 1, 0, false);
    let mut post = posted(&dir, &own);
    let at = |post: &Option<Post>| {
        let post = post.as_ref().unwrap();
        is_at(&post.file, &post.path)
    };
    fs::remove_file(&post.as_ref().unwrap().path).unwrap();
    Post::keep(&mut post, &dir, &own).unwrap();
    assert!(at(&post));
    let mut body = own.body().clone();
    body.addr = body.addr.with_ip("127.0.0.1:2".parse().unwrap());
    let moved = Record::sign(body, &key(1)).unwrap();
    Post::keep(&mut post, &dir, &moved).unwrap();
    assert!(at(&post));
    assert_eq!(seen(&dir, key(2).peer()), [moved.body().addr.clone()]);
    // The old file stays if it cannot be replaced.
    assert!(Post::keep(&mut post, &dir.join("none"), &own).is_err());
    assert!(at(&post));
}

#[test]
fn second_process_with_same_key_posts_nothing() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let own = record(1, 1, 0, false);
    let first = posted(&dir, &own);
    let mut second = None;
    let refused = Post::keep(&mut second, &dir, &own).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ResourceBusy);
    assert!(refused.to_string().contains("secret key"), "{refused}");
    assert_eq!(seen(&dir, key(2).peer()), [own.body().addr.clone()]);
    drop(first);
    Post::keep(&mut second, &dir, &own).unwrap();
    assert!(second.is_some());
}

#[test]
fn crash_leftovers_are_removed_and_hide_no_files() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let old = UNIX_EPOCH + Duration::from_secs(1);
    let left = |name: &str| {
        let file = File::create_new(dir.join(name)).unwrap();
        file.set_modified(old).unwrap();
        file
    };
    for i in 0..MAX_FILES {
        left(&format!(".{i:016x}.tmp"));
    }
    left(".owner-1");
    left(".00000000000000ff.ended");
    left("notes.tmp");
    let held = left(".held.tmp");
    held.try_lock().unwrap();
    File::create_new(dir.join(".young.tmp")).unwrap();
    let other = record(2, 1, 0, false);
    let post = posted(&dir, &other);
    assert_eq!(seen(&dir, key(1).peer()), [other.body().addr.clone()]);
    drop(post);
    directory::open(root.path(), "net").unwrap();
    assert_eq!(names(&dir), [".held.tmp", ".young.tmp", "notes.tmp"]);
}

#[test]
fn post_after_take_down_is_ignored() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let board = Arc::new(Board::default());
    let own = record(1, 1, 0, false);
    let taken_down = TakeDown {
        boards: vec![board.clone()],
        leaving: rt::Tasks::without_runtime(),
    };
    board.post(&dir, &own).unwrap();
    assert_eq!(names(&dir).len(), 1);
    // The node has sent no goodbye.
    drop(taken_down);
    assert_eq!(names(&dir), [marker(&own)]);
    board.post(&dir, &own).unwrap();
    assert_eq!(names(&dir), [marker(&own)]);
}

#[cfg(unix)]
#[test]
fn world_writable_directory_is_refused() {
    use std::os::unix::fs::PermissionsExt as _;

    let root = tempfile::tempdir().unwrap();
    fs::set_permissions(root.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let error = directory::open(root.path(), "net").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    let aside = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    let link = aside.path().join("link");
    std::os::unix::fs::symlink(target.path(), &link).unwrap();
    assert!(directory::open(&link, "net").is_err());
}

#[test]
fn file_is_verified_once_for_each_version() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let other = record(2, 1, 0, false);
    let mut post = posted(&dir, &other);
    let foreign = File::create_new(dir.join(key(3).peer().to_string())).unwrap();
    foreign.try_lock().unwrap();
    let signed = Record::sign(other.body().clone(), &key(2)).unwrap();
    (&foreign).write_all(&signed.signed().to_bytes()).unwrap();
    let mut files = Files::default();
    let verified = Cell::new(0);
    let mut scan = || {
        let counted = |entry| {
            verified.set(verified.get() + 1);
            verify(entry)
        };
        files.scan(&dir, |peer| *peer == key(1).peer(), counted)
    };
    for _ in 0..100 {
        assert_eq!(scan().unwrap().len(), 2);
        // Unrelated changes in the directory cause no verification either.
        fs::write(dir.join("notes.txt"), "mine").unwrap();
        fs::remove_file(dir.join("notes.txt")).unwrap();
    }
    assert_eq!(verified.get(), 2);
    let mut body = other.body().clone();
    body.addr = body.addr.with_ip("127.0.0.1:2".parse().unwrap());
    let moved = Record::sign(body, &key(2)).unwrap();
    Post::keep(&mut post, &dir, &moved).unwrap();
    for _ in 0..100 {
        assert!(scan().unwrap().contains(&moved.body().addr));
    }
    assert_eq!(verified.get(), 3);
}

#[test]
fn crash_is_detected_in_unchanged_directory() {
    let root = tempfile::tempdir().unwrap();
    let dir = directory::open(root.path(), "net").unwrap();
    let other = record(2, 1, 0, false);
    let path = dir.join(other.peer().to_string());
    let file = File::create_new(&path).unwrap();
    file.try_lock().unwrap();
    (&file).write_all(&other.signed().to_bytes()).unwrap();
    let old = UNIX_EPOCH + Duration::from_secs(1);
    File::open(&dir).unwrap().set_modified(old).unwrap();
    let mut files = Files::default();
    let mut scan = || files.scan(&dir, |peer| *peer == key(1).peer(), verify);
    assert_eq!(scan().unwrap().len(), 1);
    drop(file);
    let looks = (1..100).find(|_| scan().unwrap().is_empty());
    assert!(looks.is_some_and(|looks| looks > 1), "{looks:?}");
    assert!(!path.exists());
}
