//! Identifies the running kernel, so that a process can tell a reboot from a restart of its program.

use std::sync::LazyLock;

/// A value that changes each time the machine boots.
///
/// Only Linux is asked for one. Elsewhere the value changes with each process, so that every restart
/// counts as a reboot.
pub(crate) fn kernel_boot_id() -> [u8; 32] {
    static ID: LazyLock<[u8; 32]> =
        LazyLock::new(|| match std::fs::read("/proc/sys/kernel/random/boot_id") {
            Ok(id) if !id.is_empty() => *blake3::hash(&id).as_bytes(),
            _ => super::random_bytes(),
        });
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = super::Machine::current() {
        let id = format!("{} {}", machine.name(), machine.reboots());
        return *blake3::hash(id.as_bytes()).as_bytes();
    }
    *ID
}

/// The name of the machine, if the system reveals it.
pub(crate) fn host_name() -> Option<String> {
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = super::Machine::current() {
        return Some(machine.name().into());
    }
    let name =
        std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
    name.ok()
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
}
