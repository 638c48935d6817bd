//! `--reference`: what all tasks read, and none copies.

use crate::event::{Event, Events};
use crate::plan::{Input, Source, repeated};
use anyhow::{Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform::file_id;
use gaggle_client_base::volume::{Local, printable};
use std::sync::Arc;

/// Copying this much takes about as long as starting a container.
const LARGE_BYTES: u64 = 32 << 20;
const HINT: &str = "Each task gets its own copy of the included files. Name large ones with \
                    --reference, which copies nothing.";

/// Gives each reference its name in the working directory. It takes the place of the same file among the `included`.
pub(crate) fn make_room(references: &[Arc<Input>], included: &mut Vec<Local>, events: &Events) -> Result<()> {
    if let Some(name) = repeated(references.iter().map(|input| input.name())) {
        bail!(Usage(format!("two --reference paths are named {}; name their directory", printable(name))));
    }
    for input in references {
        let is_address = matches!(input.source, Source::Address(_));
        ensure!(
            !is_address,
            Usage(format!("--reference {input} is an address; pass that to the command itself"))
        );
        let Some(other) = included.iter().find(|file| file.relative == input.name()) else { continue };
        let is_same = input.is_local() && file_id(&other.source).ok() == file_id(&input.origin).ok();
        let both = format!("--reference {input} and the included {}", printable(&other.source));
        ensure!(is_same, Usage(format!("{both} would have the same name; rename one")));
        included.retain(|file| !file.relative.starts_with(input.name()));
    }
    if included.iter().map(|file| file.metadata.len()).sum::<u64>() >= LARGE_BYTES {
        events.send(Event::Hint(HINT));
    }
    Ok(())
}
