//! Identifies the running kernel, so that a process can tell a reboot from a restart of its program.

use std::{io, sync::OnceLock};

use super::shortage;

static BOOT_ID: OnceLock<[u8; 32]> = OnceLock::new();

/// A value that changes each time the machine boots.
///
/// Only Linux is asked for one. Elsewhere the value changes with each process, so that every restart
/// counts as a reboot.
pub fn kernel_boot_id() -> [u8; 32] {
    #[cfg(any(test, feature = "sim"))]
    if let Some(machine) = super::Machine::current() {
        let id = format!("{} {}", machine.name(), machine.reboots());
        return *blake3::hash(id.as_bytes()).as_bytes();
    }
    *BOOT_ID.get_or_init(|| read_boot_id().unwrap_or_else(|_| super::random_bytes()))
}

/// Reads the value of [`kernel_boot_id`] ahead of its use, so that no later shortage looks like a reboot.
///
/// # Errors
/// Fails only with a transient error.
pub fn load_kernel_boot_id() -> io::Result<()> {
    match read_boot_id() {
        Ok(id) => _ = BOOT_ID.get_or_init(|| id),
        Err(error) if shortage::is_transient(&error) => return Err(shortage::noted(error)),
        // This system has no such value.
        Err(_) => {}
    }
    Ok(())
}

fn read_boot_id() -> io::Result<[u8; 32]> {
    let id = std::fs::read("/proc/sys/kernel/random/boot_id")?;
    match id.is_empty() {
        true => Err(io::ErrorKind::UnexpectedEof.into()),
        false => Ok(*blake3::hash(&id).as_bytes()),
    }
}

/// The name of the machine, if the system reveals it.
pub fn host_name() -> Option<String> {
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
