//! Backups as files, and a swarm that loses its managers.

mod files;
mod format_1;
mod loss;
mod swarm;
