//! Compatibility with every release: its data, backups, messages and names.

mod backups;
mod bad_folders;
mod folders;
mod levels;
mod messages;
mod surface;
