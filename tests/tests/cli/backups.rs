//! Backups of all groups are written, checked and restored.
