//! Mistakes that a simulation can plant in the handling of sick peers, to show that it finds them. Without the feature
//! `sim`, which only tests turn on, none can be planted.

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Connections stay on a broken link.
    LinkNotBypassed,
    /// A degraded process keeps its leaders.
    DegradedLeads,
    /// A process that keeps failing is given leaders as soon as it is back.
    FlapsForgotten,
    /// An election gets the same time however slow the disks are, and however often it has failed.
    FixedElectionTimeout,
}

static PLANTED: std::sync::OnceLock<Flaw> = std::sync::OnceLock::new();

impl Flaw {
    /// Makes every node of this process have it.
    #[cfg(feature = "sim")]
    pub fn plant(self) {
        PLANTED.set(self).expect("a process has one flaw");
    }

    pub(crate) fn is_planted(self) -> bool {
        cfg!(feature = "sim") && PLANTED.get() == Some(&self)
    }
}
