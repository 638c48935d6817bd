//! What is said of the size of an upload, before anything is hashed.

use crate::event::{Event, Events};
use crate::inputs::hashing::Sizes;
use crate::plan::layout::TASKS;
use crate::spec::Spec;
use crate::store::{Location, Room, Store};
use anyhow::{Result, bail};
use indicatif::HumanBytes;

/// Over a minute on a gigabit link, with nothing else on it.
const LONG_UPLOAD_BYTES: u64 = 8 << 30;
pub(crate) const LONG_UPLOAD: &str = "This upload will take a while. With --in-place, tasks read the files \
                                      where they are, and only what they read is sent.";

/// Refuses a run only if it has to fail. Tasks that are up to date need no upload, and which those are is not known yet.
pub(crate) async fn check(spec: &Spec, store: &dyn Store, sizes: Sizes, events: &Events) -> Result<()> {
    if sizes.all == 0 {
        return Ok(());
    }
    let name = &spec.volume;
    let advice = "Pass --in-place to read them where they are, or name a larger --volume";
    match store.room_for(sizes.all).await? {
        Some(Room { capacity, used }) if sizes.all > capacity => {
            let [all, most] = [sizes.all, capacity].map(HumanBytes);
            let both = format!("the inputs are {all}, and the volume {name} holds at most {most}");
            // Results may be in the volume, or from another cluster in the output directory.
            let has_local = std::fs::read_dir(&spec.output).is_ok_and(|mut entries| entries.next().is_some());
            if !has_local
                && (used.is_none() || store.list(&Location::root(name).join(TASKS), 0).await?.is_empty())
            {
                bail!("{both}. {advice}");
            }
            let outlook = "the upload will fail unless enough tasks are up to date";
            events.warn(format!("{both}, so {outlook}. {advice}"));
        }
        Some(Room { capacity, used: Some(used) }) if sizes.unknown > capacity.saturating_sub(used) => {
            let [new, free] = [sizes.unknown, capacity.saturating_sub(used)].map(HumanBytes);
            let both = format!("{new} of the inputs look new, and the volume {name} has {free} free");
            events.warn(format!("{both}, so the upload may fail. {advice}"));
        }
        _ if sizes.unknown >= LONG_UPLOAD_BYTES && store.can_serve() => events.send(Event::Hint(LONG_UPLOAD)),
        _ => {}
    }
    Ok(())
}
