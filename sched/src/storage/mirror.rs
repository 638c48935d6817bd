//! The operations that make one tree equal to another: for taking a snapshot, and for restoring one.

use super::record::SET_GROUP_ID;
use super::{Attributes, Error, FileOp, Ino, Inode, Name, Operation, ROOT, Tree};
use std::collections::HashMap;

/// The operations that make `path` in `to` what it is in `from`. Removals come first, to free capacity.
pub fn mirror(
    from: Tree,
    to: Tree,
    path: &[Name],
    mut new_ino: impl FnMut() -> Ino,
) -> Result<Vec<Operation>, Error> {
    from.resolve(path)?;
    let mut removals = Vec::new();
    let mut creations = Vec::new();
    let mut directories = Vec::new();
    // The copies of files with several names.
    let mut copies: HashMap<Ino, Ino> = HashMap::new();
    // Each directory with the number of its counterpart, and its depth.
    let mut open = vec![(from.inode(ROOT)?, ROOT, 0)];
    while let Some((directory, parent, depth)) = open.pop() {
        let is_chosen = |name: &Name| path.get(depth).is_none_or(|chosen| chosen == name);
        let counterpart = to.inode(parent).ok();
        let mut kept: HashMap<Name, Ino> = HashMap::new();
        for (name, ino, _) in to.entries(parent, b"").filter(|(name, ..)| is_chosen(name)) {
            let present = to.inode(ino)?;
            let stays = from.find(directory.ino, &name)?.is_some_and(|wanted| {
                let is_single = from.links(wanted.ino) == 1 && to.links(ino) == 1;
                (wanted.is_directory() && present.is_directory())
                    || (is_single && is_equal(&wanted, &present))
            });
            if stays {
                kept.insert(name, ino);
            } else {
                removals.extend(to.removal(parent, name, present.kind));
            }
        }
        for (name, source, _) in from.entries(directory.ino, b"").filter(|(name, ..)| is_chosen(name)) {
            let wanted = from.inode(source)?;
            let ino = match (kept.get(&name), copies.get(&source)) {
                (Some(ino), _) => *ino,
                (None, Some(&ino)) => {
                    creations.push(Operation::Link { ino, parent, name });
                    ino
                }
                (None, None) => {
                    let ino = new_ino();
                    copies.extend((from.links(source) > 1).then_some((source, ino)));
                    creations.extend(creation(
                        parent,
                        counterpart.as_ref(),
                        name,
                        Inode { ino, ..wanted.clone() },
                    ));
                    ino
                }
            };
            if wanted.is_directory() {
                open.push((wanted, ino, depth + 1));
            }
        }
        if depth >= path.len() || counterpart.is_none() {
            directories.push(set_attributes(parent, &directory));
        }
    }
    Ok(removals.into_iter().chain(creations).chain(directories).collect())
}

fn is_equal(one: &Inode, other: &Inode) -> bool {
    one.kind == other.kind && one.extents == other.extents && Attributes::of(one) == Attributes::of(other)
}

fn set_attributes(ino: Ino, like: &Inode) -> Operation {
    Operation::File(FileOp::SetAttributes { ino, attributes: Attributes::of(like) })
}

/// Creates an inode that inherits no group. A new directory gets its set-group-ID bit after its files.
fn creation(parent: Ino, existing_parent: Option<&Inode>, name: Name, mut inode: Inode) -> Vec<Operation> {
    if inode.is_directory() {
        inode.mode &= !SET_GROUP_ID;
    }
    let inherits = existing_parent.is_some_and(|parent| parent.mode & SET_GROUP_ID != 0);
    let correction = inherits.then(|| set_attributes(inode.ino, &inode));
    [Operation::File(FileOp::Create { parent, name, inode })].into_iter().chain(correction).collect()
}
