//! The source of quotes, against a temporary folder that plays the kernel.

use std::{fs, process::Command, thread};

use mosaik::tickets::tdx::{Attester, ConfigFs, QuoteSource as _};
use mosaik_tests::{loopback, unique};
use tempfile::TempDir;

use super::{authority::GOOD, fails};

/// Makes an entry whose blobs are pipes. A thread answers one request, and counts `writes` writes.
fn kernel(writes: u64, answer: fn(&[u8; 64]) -> Vec<u8>) -> TempDir {
    let entry = TempDir::new().unwrap();
    let [provider, generation, inblob, outblob] =
        ["provider", "generation", "inblob", "outblob"].map(|name| entry.path().join(name));
    fs::write(provider, "tdx_guest\n").unwrap();
    fs::write(&generation, "7\n").unwrap();
    assert!(
        Command::new("mkfifo")
            .args([&inblob, &outblob])
            .status()
            .unwrap()
            .success()
    );
    thread::spawn(move || {
        let request = fs::read(inblob).unwrap().try_into();
        fs::write(generation, format!("{}\n", 7 + writes)).unwrap();
        fs::write(outblob, request.as_ref().map(answer).unwrap_or_default()).unwrap();
    });
    entry
}

#[tokio::test]
async fn node_gets_its_ticket_from_the_folder() {
    let entry = kernel(1, |data| GOOD.quote(data).unwrap());
    let attester = Attester::new(ConfigFs::at(entry.path()));
    let node = loopback(&unique("configfs"))
        .attest(attester)
        .build()
        .await
        .unwrap();
    assert_eq!(node.discovery().me().tickets()[0].class, "tdx");
    node.shutdown().await;
}

#[test]
fn faults_of_the_kernel_are_named() {
    let quote =
        |folder: &TempDir, entry: &str| ConfigFs::at(folder.path().join(entry)).quote(&[1; 64]);
    fails(
        quote(&kernel(2, |data| data.to_vec()), ""),
        "another program",
    );
    fails(quote(&kernel(1, |_| Vec::new()), ""), "quoting service");
    let folder = TempDir::new().unwrap();
    fails(quote(&folder, "report/entry"), "configfs mounted");
    fails(quote(&folder, "entry"), "entry/provider");
    assert!(!folder.path().join("entry").exists());
    fs::write(folder.path().join("provider"), "sev_guest\n").unwrap();
    fails(quote(&folder, ""), "`sev_guest` is not `tdx_guest`");
}
