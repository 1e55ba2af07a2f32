//! The images that a validator allows.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::lock,
};

use super::guest::{Guest, Measurement};

/// The allowed images. Clones share the list. An empty list admits no peer.
#[derive(Clone, Debug)]
pub struct Images(Arc<Mutex<Allowed>>);

#[derive(Debug)]
struct Allowed {
    images: Arc<[Image]>,
    revision: u64,
}

impl Images {
    /// Allows a guest that runs any of these images.
    pub fn new(images: impl IntoIterator<Item = Image>) -> Self {
        Self(Arc::new(Mutex::new(Allowed {
            images: images.into_iter().collect(),
            revision: 0,
        })))
    }

    /// Replaces the list. Peers of a withdrawn image are disconnected within about a second.
    pub fn replace(&self, images: impl IntoIterator<Item = Image>) {
        let images = images.into_iter().collect();
        let mut allowed = lock(&self.0);
        allowed.images = images;
        allowed.revision += 1;
    }

    pub(super) fn revision(&self) -> u64 {
        lock(&self.0).revision
    }

    /// A refusal names the registers in which the guest differs from the nearest image.
    pub(super) fn check(&self, guest: &Guest) -> Result<(), ErrorText> {
        let images = lock(&self.0).images.clone();
        let differences = images.iter().map(|image| image.differences(guest));
        let why = match differences.min_by_key(Vec::len) {
            Some(nearest) if nearest.is_empty() => return Ok(()),
            Some(nearest) => nearest.join(", "),
            None => "the list of images is empty".into(),
        };
        Err(error_text!("its image is not allowed: {why}"))
    }
}

/// The software that a guest may run.
#[derive(Clone)]
pub struct Image(Rule);

#[derive(Clone)]
enum Rule {
    Registers(Arc<[Measurement; 5]>),
    Closure(Arc<dyn Fn(&Guest) -> bool + Send + Sync>),
}

impl Image {
    /// The image with exactly these registers.
    pub fn new(mrtd: Measurement, rtmrs: [Measurement; 4]) -> Self {
        Self(Rule::Registers(registers(mrtd, rtmrs).into()))
    }

    /// Any image for which `allows` returns true. The closure runs under a lock, so it must not block.
    ///
    /// MRTD usually covers only the firmware. A closure that ignores the RTMRs admits any kernel and any program.
    pub fn matching(allows: impl Fn(&Guest) -> bool + Send + Sync + 'static) -> Self {
        Self(Rule::Closure(Arc::new(allows)))
    }

    fn differences(&self, guest: &Guest) -> Vec<String> {
        const NAMES: [&str; 5] = ["MRTD", "RTMR0", "RTMR1", "RTMR2", "RTMR3"];
        let found = registers(guest.mrtd, guest.rtmrs);
        match &self.0 {
            Rule::Registers(wanted) => (0..NAMES.len())
                .filter(|n| found[*n] != wanted[*n])
                .map(|n| format!("{} is {:.16}…", NAMES[n], found[n]))
                .collect(),
            Rule::Closure(allows) if allows(guest) => Vec::new(),
            Rule::Closure(_) => vec!["the closure refuses it".into()],
        }
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Rule::Registers(registers) => f.debug_tuple("Image").field(registers).finish(),
            Rule::Closure(_) => f.debug_tuple("Image").finish_non_exhaustive(),
        }
    }
}

fn registers(mrtd: Measurement, rtmrs: [Measurement; 4]) -> [Measurement; 5] {
    [mrtd, rtmrs[0], rtmrs[1], rtmrs[2], rtmrs[3]]
}
