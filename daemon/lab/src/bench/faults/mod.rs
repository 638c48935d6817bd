//! Faults other than crashes and partitions: disk, address, clock, packet loss and delay.
//!
//! Each fault is undone by its opposite here, by [`Bench::heal`], or by switching the node off.
//!
//! [`Bench::heal`]: super::Bench::heal

mod address;
mod cable;
mod clock;
mod disk;
mod files;
mod wire;

pub(crate) use disk::DISK_MEGABYTES;
pub use files::Damage;
pub use wire::LongWires;
