//! Walking local directories: those of `--include`, which make the working directory, and those that are inputs.

use crate::event::Events;
use crate::spec::{Program, Spec};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform::{self, FileId};
use gaggle_client_base::volume::{Local, below, printable, walk};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

/// A link into one of these, such as a virtual environment's `python`, means the container's own file.
const SYSTEM: [&str; 8] = ["/bin", "/cvmfs", "/dev", "/gaggle", "/lib", "/lib64", "/sbin", "/usr"];

/// Far more than a cluster can store. Only links can make a directory that large by accident.
const MAX_LINKED_ENTRIES: u64 = 10_000_000;

/// The path of an included file in the working directory. One below the current directory stays as it is, and any other
/// keeps only its name. "." stands for its contents.
pub(crate) fn name_inside(path: &Path) -> PathBuf {
    let steps = path.components().filter(|step| *step != Component::CurDir);
    match steps.clone().all(|step| matches!(step, Component::Normal(_))) {
        true => steps.collect(),
        false => path.file_name().unwrap_or_default().into(),
    }
}

/// The same path without `.` and `..`, if it is relative and stays below its directory.
pub(crate) fn inside(path: &Path) -> Option<PathBuf> {
    let mut inside = PathBuf::new();
    for step in path.components() {
        match step {
            Component::Normal(name) => inside.push(name),
            Component::CurDir => {}
            Component::ParentDir if inside.pop() => {}
            _ => return None,
        }
    }
    Some(inside)
}

/// The local file that `--include` puts at this path of the working directory.
pub(crate) fn source_of(program: &Program, inside: &Path) -> Option<PathBuf> {
    let sources = program
        .include
        .iter()
        .filter_map(|path| Some(below(path, inside.strip_prefix(name_inside(path)).ok()?)));
    sources.into_iter().find(|path| path.exists())
}

/// Refuses `--include code/run.sh -- sh run.sh`, which would miss its file, or find another in the image.
fn check_bare_names(program: &Program) -> Result<()> {
    let text = program.command.iter().chain(&program.reduce);
    let words = text.flat_map(|text| text.split(|c: char| c.is_whitespace() || "'\"=;<>|&()".contains(c)));
    let words: Vec<_> =
        words.map(|word| word.trim_start_matches("/gaggle/work/").trim_start_matches("./")).collect();
    let is_named = |name: &Path| words.iter().any(|word| Path::new(word).starts_with(name));
    for path in program.include.iter().map(|path| name_inside(path)).filter(|path| path.iter().count() > 1) {
        let (Some(top), Some(name)) = (path.iter().next(), path.file_name()) else { continue };
        if is_named(name.as_ref()) && !is_named(top.as_ref()) && source_of(program, name.as_ref()).is_none() {
            let (path, name) = (printable(&path), printable(name.as_ref()));
            bail!(Usage(format!(
                "the command names {name}, but --include sends it as {path}; write {path} in the command, or include \
                 \"$PWD\"/{path} to send it under its name alone"
            )));
        }
    }
    Ok(())
}

/// Lists the files of `--include` and those at the further paths, without the output directory and the secrets.
pub(crate) fn list<'a>(
    spec: &'a Spec,
    further: impl Iterator<Item = &'a PathBuf>,
    events: &Events,
) -> Result<Vec<Local>> {
    check_bare_names(&spec.program)?;
    let paths = spec.program.include.iter().chain(further);
    let tops: Vec<_> = paths.map(|path| (name_inside(path), &**path)).collect();
    let tops: Vec<_> = tops.iter().map(|(name, path)| (name.as_path(), *path)).collect();
    let secrets: Vec<_> = spec.program.secrets.iter().filter_map(|secret| file_id(&secret.file)).collect();
    let written: Vec<_> = spec.destinations().filter_map(|path| file_id(path)).collect();
    let mounts = spec.program.mounts.iter().map(|mount| mount.path.as_str());
    let mut walker = Walker {
        events,
        tops: &tops,
        excluded: [&secrets[..], &written].concat(),
        in_container: mounts.chain(SYSTEM).collect(),
        keeps_links: true,
        ancestors: Vec::new(),
        entered: HashSet::new(),
        is_counted: false,
        found: BTreeMap::new(),
    };
    for (name, path) in &tops {
        // This refuses what is neither a file nor a directory.
        if !path.is_dir() {
            walk(path)?;
        }
        let id = file_id(path);
        let is_secret = id.is_some_and(|id| secrets.contains(&id));
        ensure!(!is_secret, "{} is a --secret; do not --include it", printable(path));
        if id.is_some_and(|id| written.contains(&id)) {
            events.warn(format!("{} is itself included, so what each run writes there outdates the results; choose a directory below it", printable(path)));
        }
        for parent in name.ancestors().skip(1).filter(|parent| parent.file_name().is_some()) {
            walker.add(parent, parent, fs::metadata(parent)?)?;
        }
        walker.follow(name, path)?;
    }
    if spec.program.packages.is_some() {
        // A local run of the script would otherwise outdate all results.
        walker.found.retain(|path, _| path.iter().all(|name| name != "__pycache__"));
    }
    Ok(walker.found.into_values().collect())
}

/// A directory that is an input, without the output directory and the secrets. Links are followed, since only files and
/// directories can be read in place.
pub(crate) fn tree(spec: &Spec, path: &Path, events: &Events) -> Result<Vec<Local>> {
    let own = spec.program.secrets.iter().map(|secret| &secret.file).chain(spec.destinations());
    let excluded: Vec<_> = own.filter_map(|path| file_id(path)).collect();
    let is_output = file_id(path).is_some_and(|id| excluded.contains(&id));
    ensure!(
        !is_output,
        Usage(format!("{} is an input, so it cannot be --output or --logs", printable(path)))
    );
    let mut walker = Walker {
        events,
        tops: &[],
        excluded,
        in_container: Vec::new(),
        keeps_links: false,
        ancestors: Vec::new(),
        entered: HashSet::new(),
        is_counted: false,
        found: BTreeMap::new(),
    };
    walker.follow("".as_ref(), path)?;
    Ok(walker.found.into_values().collect())
}

fn file_id(path: &Path) -> Option<FileId> {
    platform::file_id(path).ok()
}

/// The entries at and below `path`, with links followed. It reads each directory once.
fn count(path: &Path, known: &mut HashMap<FileId, u64>) -> u64 {
    let Some(id) = file_id(path).filter(|_| path.is_dir()) else { return 1 };
    if let Some(count) = known.get(&id) {
        return *count;
    }
    known.insert(id, 1);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let sum = entries.fold(1, |sum: u64, entry| sum.saturating_add(count(&entry.path(), known)));
    known.insert(id, sum);
    sum
}

struct Walker<'a> {
    events: &'a Events,
    /// The given paths, after their names in the working directory.
    tops: &'a [(&'a Path, &'a Path)],
    excluded: Vec<FileId>,
    /// Directories that the container has of its own.
    in_container: Vec<&'a str>,
    keeps_links: bool,
    /// With their paths.
    ancestors: Vec<(FileId, PathBuf)>,
    entered: HashSet<FileId>,
    /// Whether the entries have been counted, which is done once a directory is reached twice.
    is_counted: bool,
    found: BTreeMap<PathBuf, Local>,
}

impl Walker<'_> {
    /// Adds what `source` leads to, and all below it.
    fn follow(&mut self, relative: &Path, source: &Path) -> Result<()> {
        let unreadable = || format!("cannot read {}", printable(source));
        let metadata = fs::metadata(source).with_context(unreadable)?;
        if metadata.is_dir() {
            let id = platform::file_id(source).with_context(unreadable)?;
            ensure!(
                self.ancestors.iter().all(|(other, _)| *other != id),
                "{} leads back to a directory that contains it; remove the link",
                printable(source)
            );
            self.ancestors.push((id, source.into()));
            if !self.entered.insert(id) && !std::mem::replace(&mut self.is_counted, true) {
                let top = &self.ancestors[0].1;
                ensure!(
                    count(top, &mut HashMap::new()) <= MAX_LINKED_ENTRIES,
                    "with its links followed, {} has more than {MAX_LINKED_ENTRIES} files; remove the links",
                    printable(top)
                );
            }
            for entry in fs::read_dir(source).with_context(unreadable)? {
                let entry = entry.with_context(unreadable)?;
                self.visit(&relative.join(entry.file_name()), &entry.path())?;
            }
            self.ancestors.pop();
        }
        self.add(relative, source, metadata)
    }

    fn visit(&mut self, relative: &Path, source: &Path) -> Result<()> {
        if file_id(source).is_some_and(|id| self.excluded.contains(&id)) {
            return Ok(());
        }
        if !self.keeps_links {
            return match fs::metadata(source) {
                Ok(file) if file.is_file() || file.is_dir() => self.follow(relative, source),
                Err(error) if error.kind() != ErrorKind::NotFound => self.follow(relative, source),
                Err(_) => bail!(Usage(format!(
                    "{} is a link to a missing file; repair or remove it",
                    printable(source)
                ))),
                Ok(_) => {
                    self.events
                        .warn(format!("{} is left out: it is no file or directory", printable(source)));
                    Ok(())
                }
            };
        }
        let Ok(target) = fs::read_link(source) else { return self.follow(relative, source) };
        let link = format!("{} -> {}", printable(source), printable(&target));
        if self.in_container.iter().any(|directory| target.starts_with(directory)) {
            self.events.note(format!("the link {link} stays a link, so the container must have that path"));
        } else if !source.exists() {
            self.events.warn(format!("the link {link} is dangling, and is included as it is"));
        } else if !self.stays_inside(relative, &target, source) {
            if source.is_dir() {
                self.events.note(format!("following the link {link}"));
            }
            return self.follow(relative, source);
        }
        self.add(relative, source, fs::symlink_metadata(source)?)
    }

    /// Whether a link leads to the same file in the working directory as it does here.
    fn stays_inside(&self, relative: &Path, target: &Path, source: &Path) -> bool {
        let Some(inside) = inside(&relative.with_file_name(target)) else { return false };
        let mut local =
            self.tops.iter().filter_map(|(name, path)| Some(below(path, inside.strip_prefix(name).ok()?)));
        local.any(|path| file_id(&path) == file_id(source))
    }

    fn add(&mut self, relative: &Path, source: &Path, metadata: fs::Metadata) -> Result<()> {
        let is_directory = metadata.is_dir();
        let file = Local { relative: relative.into(), source: source.into(), metadata };
        if let Some(other) = self.found.insert(relative.into(), file) {
            let are_directories = is_directory && other.metadata.is_dir();
            let both = format!("{} and {}", printable(&other.source), printable(source));
            let are_one = are_directories || file_id(&other.source) == file_id(source);
            ensure!(are_one, "{both} would have the same name; include their directory");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{silent, spec};
    use std::os::unix::fs::symlink;

    #[test]
    fn links_out_of_the_tree_are_followed_and_results_and_secrets_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for file in ["code/run", "code/proxy", "code/res/old", "shared/calib"] {
            fs::create_dir_all(at(file).parent().unwrap()).unwrap();
            fs::write(at(file), file).unwrap();
        }
        for (link, target) in [
            ("calib", "../shared/calib"),
            ("all", "../shared"),
            ("alias", "run"),
            ("gone", "no"),
            ("sh", "/bin/sh"),
        ] {
            symlink(target, at("code").join(link)).unwrap();
        }
        let listed = |more: &str| {
            let options = format!("f -o @/code/res --secret @/code/proxy --include @/code {more} -- x");
            let files =
                list(&spec(&options.replace('@', dir.path().to_str().unwrap())), [].iter(), &silent())?;
            let shown = |file: &Local| {
                format!("{}{}", file.relative.display(), if file.metadata.is_symlink() { "@" } else { "" })
            };
            anyhow::Ok(files.iter().map(shown).collect::<Vec<_>>().join(" ").replace("code/", ""))
        };
        assert_eq!(listed("").unwrap(), "code alias@ all all/calib calib gone@ run sh@");
        assert_eq!(
            listed("--include @/shared").unwrap(),
            "code alias@ all@ calib@ gone@ run sh@ shared shared/calib"
        );
        assert!(listed("--include @/code/proxy").unwrap_err().to_string().contains("is a --secret"));
        symlink(dir.path(), at("shared/up")).unwrap();
        assert!(listed("").unwrap_err().to_string().contains("leads back"));
    }

    #[test]
    fn a_relative_path_stays_that_path() {
        // Tests run in the crate's directory.
        let listed = |line: &str| {
            let files = list(&spec(&format!("f -o out {line}")), [].iter(), &silent())?;
            anyhow::Ok(Vec::from_iter(files.iter().map(|file| printable(&file.relative))).join(" "))
        };
        let both = "--include ./src/plan/mod.rs --include src/cli/mod.rs -- x src/plan/mod.rs";
        assert_eq!(listed(both).unwrap(), "src src/cli src/cli/mod.rs src/plan src/plan/mod.rs");
        assert_eq!(listed("--include ../map/src/lib.rs -- x lib.rs").unwrap(), "lib.rs");
        assert!(
            listed("--include src/lib.rs -- x ./lib.rs")
                .unwrap_err()
                .to_string()
                .contains("write src/lib.rs")
        );
    }

    #[test]
    fn an_input_with_a_dangling_link_or_with_links_that_double_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let at = |level: u32| dir.path().join(level.to_string());
        for level in 0..=30 {
            fs::create_dir(at(level)).unwrap();
            ["a", "b"]
                .iter()
                .filter(|_| level < 30)
                .for_each(|name| symlink(at(level + 1), at(level).join(name)).unwrap());
        }
        let walked =
            |level| tree(&spec("f -o out -- x"), &at(level), &silent()).map_err(|error| error.to_string());
        assert_eq!(walked(28).unwrap().len(), 7);
        assert!(walked(0).err().unwrap().contains("has more than"));
        symlink("absent", at(30).join("2.dat")).unwrap();
        assert!(walked(30).err().unwrap().contains("2.dat is a link to a missing file"));
    }
}
