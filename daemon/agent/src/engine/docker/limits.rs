//! How much of a machine's memory and processes its pods get. The rest is the owner's.

use crate::engine::{Caps, Processes};
use bollard::models::HostConfig;

/// What all pods together may use. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub cpu_millis: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// Processes and threads.
    pub tasks: Option<u64>,
}

/// What a machine has, where that is known.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    pub memory_bytes: Option<u64>,
    pub tasks: Option<u64>,
}

fn pods_share(amount: u64) -> u64 {
    amount / 4 * 3
}

impl Limits {
    pub(super) fn new(caps: &Caps, processes: Processes, machine: Machine) -> Self {
        // Whole MiB, so that the kernel and the Node's quantities need not round.
        let default_memory = machine.memory_bytes.map(|bytes| pods_share(bytes) >> 20 << 20);
        Self {
            cpu_millis: caps.cpu_millis,
            memory_bytes: caps.memory_bytes.or(default_memory.filter(|bytes| *bytes > 0)),
            tasks: machine.tasks.filter(|_| processes == Processes::Capped).map(pods_share),
        }
    }

    pub(crate) fn container_tasks(&self) -> Option<i64> {
        (self.tasks? / 4).try_into().ok()
    }

    /// Caps one container's memory, without swap. Docker does that for a daemon that cannot write to cgroups.
    pub(crate) fn cap_memory_of(&self, container: &mut HostConfig) {
        let Some(cap) = self.memory_bytes.and_then(|bytes| i64::try_from(bytes).ok()) else { return };
        container.memory = Some(container.memory.filter(|own| *own > 0).map_or(cap, |own| own.min(cap)));
        container.memory_swap = container.memory;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: Machine = Machine { memory_bytes: Some((16 << 30) + 4096), tasks: Some(32_768) };

    #[test]
    fn the_owner_keeps_a_quarter_unless_the_options_say_otherwise() {
        let limits = Limits::new(&Caps::default(), Processes::Capped, MACHINE);
        assert_eq!(limits, Limits { cpu_millis: None, memory_bytes: Some(12 << 30), tasks: Some(24_576) });
        assert_eq!(limits.container_tasks(), Some(6144));

        let caps = Caps { memory_bytes: Some(15 << 30), ..Caps::default() };
        let limits = Limits::new(&caps, Processes::Unlimited, MACHINE);
        assert_eq!((limits.memory_bytes, limits.container_tasks()), (Some(15 << 30), None));

        let unknown = Machine { memory_bytes: Some(0), tasks: None };
        assert_eq!(Limits::new(&Caps::default(), Processes::Capped, unknown), Limits::default());
    }

    #[test]
    fn a_container_gets_the_lower_of_its_own_limit_and_the_cap() {
        let limits = Limits { memory_bytes: Some(100), ..Limits::default() };
        for (own, wanted) in [(None, 100), (Some(0), 100), (Some(40), 40), (Some(400), 100)] {
            let mut container = HostConfig { memory: own, memory_swap: own, ..HostConfig::default() };
            limits.cap_memory_of(&mut container);
            assert_eq!((container.memory, container.memory_swap), (Some(wanted), Some(wanted)));
        }
    }
}
