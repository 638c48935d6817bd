//! Packet loss and bandwidth limits.

use super::super::{Bench, switch};
use anyhow::{Result, ensure};

impl Bench {
    /// Randomly drops this share (0 to 1) of the packets that arrive at any node, until [`Bench::heal_cables`].
    pub fn lose_packets(&self, share: f64) -> Result<()> {
        ensure!((0.0..1.0).contains(&share), "{share} is no share of the packets");
        self.each(|desktop| {
            let rule = format!("-I INPUT -i eth0 -m statistic --mode random --probability {share} -j DROP");
            switch::filter(&self.layout, desktop.index(), &rule)
        })
    }

    /// Limits every node's link to this rate.
    pub fn shape_links(&self, megabits: u32) -> Result<()> {
        self.each(|desktop| switch::shape(&self.layout, desktop.index(), megabits))
    }

    /// Ends the packet loss.
    pub fn heal_cables(&self) -> Result<()> {
        self.each(|desktop| switch::filter(&self.layout, desktop.index(), "-F INPUT"))
    }
}
