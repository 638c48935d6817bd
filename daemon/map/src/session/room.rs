//! What is said of the cluster's limits, and of the size of an upload before anything is hashed.

use crate::event::{Event, Events};
use crate::inputs::hashing::Sizes;
use crate::plan::layout::TASKS;
use crate::spec::{Mode, Spec};
use crate::store::{Location, Room, Store};
use anyhow::{Result, bail};
use gaggle_base::health::Fullness;
use indicatif::HumanBytes;

/// Over a minute on a gigabit link, with nothing else on it.
const LONG_UPLOAD_BYTES: u64 = 8 << 30;
pub(crate) const LONG_UPLOAD: &str = "This upload will take a while. With --in-place, tasks read the files \
                                      where they are, and only what they read is sent.";

/// `None` unless the cluster tells.
async fn fullness(store: &dyn Store) -> Option<Fullness> {
    store.map_volume()?.fullness().await.ok()
}

/// Names the limits that are near, except in the words of `said`. Returns all those warnings.
pub(crate) async fn warn(store: &dyn Store, said: &[String], events: &Events) -> Vec<String> {
    let warnings = fullness(store).await.unwrap_or_default().warnings;
    warnings.iter().filter(|warning| !said.contains(warning)).for_each(|warning| events.warn(warning));
    warnings
}

/// Refuses a run only if it has to fail. Tasks that are up to date need no upload, and which those are is not known yet.
pub(crate) async fn check(spec: &Spec, store: &dyn Store, sizes: Sizes, events: &Events) -> Result<()> {
    if sizes.all == 0 {
        return Ok(());
    }
    let name = &spec.volume;
    let fullness = fullness(store).await;
    let is_detached = spec.policy.mode == Mode::Detach;
    let (subject, bytes) = match fullness.is_some() && !is_detached {
        true => ("the largest input is", sizes.largest),
        false => ("the inputs are", sizes.all),
    };
    let room = store.room_for(bytes).await?;
    let instead = if fullness.is_some() && is_detached {
        "Leave out --detach, so that they pass through, or pass"
    } else {
        "Pass"
    };
    let advice = |other: &str| format!("{instead} --in-place to read them where they are, or {other}");
    let of_volume =
        room.map(|room| (room.capacity, format!("the volume {name} holds"), "name a larger --volume"));
    // A run that is followed may outlast a shortage of nodes.
    let of_disks = fullness.as_ref().and_then(|it| it.bytes).filter(|_| is_detached);
    let of_disks = of_disks.map(|disks| (disks.limit, "the disks hold".to_owned(), "add a disk"));
    if let Some((capacity, holder, other)) =
        of_volume.into_iter().chain(of_disks).find(|(capacity, ..)| bytes > *capacity)
    {
        let both = format!("{subject} {}, and {holder} at most {}", HumanBytes(bytes), HumanBytes(capacity));
        // Results may be in the volume, or in the output directory.
        let has_local = std::fs::read_dir(&spec.output).is_ok_and(|mut entries| entries.next().is_some());
        let exists =
            room.map_or_else(|| fullness.is_some_and(|it| it.volume.is_some()), |room| room.used.is_some());
        if !has_local && (!exists || store.list(&Location::root(name).join(TASKS), 0).await?.is_empty()) {
            bail!("{both}. {}", advice(other));
        }
        events.warn(format!(
            "{both}, so the upload will fail unless enough tasks are up to date. {}",
            advice(other)
        ));
        return Ok(());
    }
    match room {
        // A cluster that tells how full it is also evicts.
        Some(Room { capacity, used: Some(used) })
            if fullness.is_none() && sizes.unknown > capacity.saturating_sub(used) =>
        {
            let [new, free] = [sizes.unknown, capacity.saturating_sub(used)].map(HumanBytes);
            let both = format!("{new} of the inputs look new, and the volume {name} has {free} free");
            events.warn(format!("{both}, so the upload may fail. {}", advice("name a larger --volume")));
        }
        _ if sizes.unknown >= LONG_UPLOAD_BYTES && store.can_serve() => events.send(Event::Hint(LONG_UPLOAD)),
        _ => {}
    }
    Ok(())
}
