//! The two images that environments begin with. A node makes them from its own files, so no registry is needed.

use crate::engine::{Engine, EngineError};
use futures::{StreamExt, TryStreamExt};
use gaggle_sched::environments::{BASE_IMAGE, INSTALLERS_IMAGE};
use gaggle_sched::images::architecture;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tar::{EntryType, Header};
use tokio_util::io::ReaderStream;

/// What gaggle's scripts, conda's activation scripts and common pipelines call. Those that the node lacks are left out.
const PROGRAMS: &str = "sh bash awk base64 basename cat chmod cmp comm cp cut date dd df diff dirname du echo env expr \
    false find getconf grep gunzip gzip head id ln ls md5sum mkdir mkfifo mktemp mv nproc od paste printenv printf pwd \
    readlink realpath rm rmdir sed seq sha256sum sleep sort split stat tail tar tee test timeout touch tr true uname \
    uniq wc which xargs zcat";
/// What manylinux wheels and conda packages may expect of the system, without X11 and OpenGL.
const LIBRARIES: &str = "libanl.so.1 libatomic.so.1 libcrypt.so.1 libdl.so.2 libexpat.so.1 libgcc_s.so.1 libm.so.6 \
    libmvec.so.1 libnsl.so.1 libpthread.so.0 libresolv.so.2 librt.so.1 libstdc++.so.6 libutil.so.1 libz.so.1";
const INSTALLERS: [&str; 2] = ["uv", "micromamba"];
/// Where Debian, Fedora and openSUSE keep the certificate authorities.
const CERTIFICATES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];
/// The files of the locale `C.UTF-8`. glibc looks in both places.
const LOCALES: [&str; 2] = ["/usr/lib/locale/C.utf8", "/usr/lib/locale/C.UTF-8"];
const TEXTS: [(&str, &str); 3] = [
    ("etc/passwd", "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/tmp:/bin/sh\n"),
    ("etc/group", "root:x:0:\nnogroup:x:65534:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
];
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Seed {
    Base,
    Installers,
}

impl Seed {
    pub(crate) fn named(image: &str) -> Option<Self> {
        [Self::Base, Self::Installers].into_iter().find(|seed| seed.name() == image)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Base => BASE_IMAGE,
            Self::Installers => INSTALLERS_IMAGE,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SeedError {
    #[error("this node lacks uv or micromamba; install both on its PATH, and restart gaggle")]
    NoInstallers,
    #[error("cannot make the image from this node's files: {0}")]
    Files(#[from] io::Error),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The node's files, by their paths in an image.
type Files = BTreeMap<PathBuf, PathBuf>;

/// A file's inode and change time, which change when a package manager replaces it. `None` if it is gone.
type Stamp = Option<(u64, i64)>;

/// An image that this daemon has loaded.
#[derive(Clone)]
struct Made {
    id: String,
    sources: Vec<(PathBuf, Stamp)>,
}

pub(crate) struct Seeds {
    /// Empty unless the node has all of them.
    installers: Files,
    made: tokio::sync::Mutex<HashMap<Seed, Made>>,
}

impl Seeds {
    /// Looks for the installers in `../lib/gaggle` from the daemon's directory, and then on the `PATH`.
    pub(crate) fn new() -> Self {
        let own =
            std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.parent()?.join("lib/gaggle")));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs: Vec<_> = own.into_iter().chain(std::env::split_paths(&path)).collect();
        let locate = |name| Some((Path::new("installers").join(name), find(&dirs, name)?));
        let installers = INSTALLERS.into_iter().map(locate).collect::<Option<_>>().unwrap_or_default();
        Self { installers, made: Default::default() }
    }

    pub(crate) fn has_installers(&self) -> bool {
        !self.installers.is_empty()
    }

    /// Loads the image, unless the engine has it and the node's files have not changed since.
    pub(crate) async fn make(&self, engine: &dyn Engine, seed: Seed) -> Result<(), SeedError> {
        if seed == Seed::Installers && !self.has_installers() {
            return Err(SeedError::NoInstallers);
        }
        let mut made = self.made.lock().await;
        let present = match engine.image_details(seed.name()).await {
            Err(EngineError::NotFound(_)) => None,
            details => Some(details?.id),
        };
        let known = made.get(&seed).filter(|known| present.as_ref() == Some(&known.id)).cloned();
        let installers = if seed == Seed::Installers { self.installers.clone() } else { Files::new() };
        let packed = tokio::task::spawn_blocking(move || {
            let is_current = |known: Made| known.sources.iter().all(|(path, before)| stamp(path) == *before);
            (!known.is_some_and(is_current)).then(|| pack(seed.name(), installers)).transpose()
        });
        let Some((archive, sources)) = packed.await.map_err(io::Error::from)?? else { return Ok(()) };
        let parts = ReaderStream::with_capacity(tokio::fs::File::from_std(archive), CHUNK_BYTES);
        engine.load(parts.map_ok(Vec::from).boxed()).await?;
        let id = engine.image_details(seed.name()).await?.id;
        if let Some(old) = present.filter(|old| *old != id)
            && let Err(error) = engine.remove_image(&old).await
        {
            tracing::debug!(%error, image = seed.name(), "an earlier build stays");
        }
        made.insert(seed, Made { id, sources });
        Ok(())
    }
}

fn find(dirs: &[impl AsRef<Path>], name: &str) -> Option<PathBuf> {
    dirs.iter().map(|dir| dir.as_ref().join(name)).find(|path| path.is_file())
}

fn stamp(path: &Path) -> Stamp {
    fs::metadata(path).ok().map(|file| (file.ino(), file.ctime()))
}

/// The shared libraries that these files load, and their loader.
fn needed<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> io::Result<Vec<PathBuf>> {
    // It fails for a script or a static program, and still lists the others.
    let listed = Command::new("ldd").env_remove("LD_PRELOAD").args(files).output();
    let listed = listed.map_err(|error| io::Error::other(format!("cannot run ldd: {error}")))?;
    Ok(libraries_in(&String::from_utf8_lossy(&listed.stdout)))
}

fn libraries_in(ldd: &str) -> Vec<PathBuf> {
    let paths = ldd.lines().filter_map(|line| {
        let (line, _address) = line.strip_prefix('\t')?.rsplit_once(" (")?;
        let path = Path::new(line.split_once(" => ").map_or(line, |(_, path)| path));
        // A variant for this CPU would not run on an older one.
        let variants = path.ancestors().find(|dir| dir.ends_with("glibc-hwcaps"));
        let path = match variants.and_then(Path::parent) {
            Some(dir) => dir.join(path.file_name()?),
            None => path.to_owned(),
        };
        path.is_absolute().then_some(path)
    });
    paths.collect()
}

/// Where a system file goes in an image whose `/bin`, `/lib` and `/lib64` are links into `/usr`.
fn below_usr(path: &Path) -> PathBuf {
    Path::new("usr").join(path.strip_prefix("/usr").or_else(|_| path.strip_prefix("/")).unwrap_or(path))
}

/// Empty if the node lacks the locale.
fn locale_files() -> Vec<PathBuf> {
    let directories = LOCALES.into_iter().flat_map(|dir| [dir.into(), Path::new(dir).join("LC_MESSAGES")]);
    let entries = directories.filter_map(|dir: PathBuf| fs::read_dir(dir).ok()).flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect()
}

/// The files of the base layer, and those of the layer with the installers.
fn layers(mut installers: Files) -> io::Result<[Files; 2]> {
    let program = |name| Some((Path::new("usr/bin").join(name), find(&["/usr/bin", "/bin"], name)?));
    let mut base: Files = PROGRAMS.split_whitespace().filter_map(program).collect();
    let libc =
        needed(base.get(Path::new("usr/bin/sh")))?.into_iter().find(|path| path.ends_with("libc.so.6"));
    let libc =
        libc.ok_or_else(|| io::Error::other("its /bin/sh does not use glibc; name a base with --image"))?;
    let dir = libc.parent().unwrap_or(&libc);
    let library = |name| Some((below_usr(dir).join(name), find(&[dir], name)?));
    base.extend(LIBRARIES.split_whitespace().filter_map(library));
    for files in [&mut base, &mut installers].into_iter().filter(|files| !files.is_empty()) {
        for path in needed(files.values())? {
            let name = path.file_name().unwrap_or_default();
            let is_loader = name.as_encoded_bytes().starts_with(b"ld-");
            files.insert(if is_loader { below_usr(&path) } else { below_usr(dir).join(name) }, path);
        }
    }
    let certificates = CERTIFICATES.into_iter().map(PathBuf::from).find(|path| path.is_file());
    base.extend(certificates.map(|path| (CERTIFICATES[0][1..].into(), path)));
    base.extend(locale_files().into_iter().map(|path| (below_usr(&path), path)));
    installers.retain(|path, _| !base.contains_key(path));
    Ok([base, installers])
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

type Archive = tar::Builder<BufWriter<File>>;

fn new_archive() -> io::Result<Archive> {
    Ok(tar::Builder::new(BufWriter::with_capacity(CHUNK_BYTES, tempfile::tempfile()?)))
}

fn add_text(archive: &mut Archive, path: &str, text: &str) -> io::Result<()> {
    archive.append_data(&mut header(EntryType::Regular, 0o644, text.len() as u64), path, text.as_bytes())
}

fn add_file(archive: &mut Archive, path: &Path, file: File) -> io::Result<()> {
    archive.append_data(&mut header(EntryType::Regular, 0o755, file.metadata()?.len()), path, file)
}

/// Returns the file, to be read from its start.
fn finish(archive: Archive) -> io::Result<File> {
    let mut file = archive.into_inner()?.into_inner()?;
    file.rewind().map(|()| file)
}

fn add_skeleton(layer: &mut Archive) -> io::Result<()> {
    for (dir, mode) in [("root", 0o700), ("tmp", 0o1777), ("var", 0o755), ("var/tmp", 0o1777)] {
        layer.append_data(&mut header(EntryType::Directory, mode, 0), dir, io::empty())?;
    }
    for dir in ["bin", "lib", "lib64"] {
        layer.append_link(&mut header(EntryType::Symlink, 0o777, 0), dir, format!("usr/{dir}"))?;
    }
    TEXTS.into_iter().try_for_each(|(path, text)| add_text(layer, path, text))
}

fn add_files(layer: &mut Archive, files: &Files) -> io::Result<()> {
    // Some systems have one program for all of coreutils.
    let mut first_names = HashMap::new();
    for (path, source) in files {
        let file = File::open(source).map_err(|error| io::Error::other(format!("{source:?}: {error}")))?;
        let metadata = file.metadata()?;
        match *first_names.entry((metadata.dev(), metadata.ino())).or_insert(path) {
            first if first == path => add_file(layer, path, file)?,
            first => layer.append_link(&mut header(EntryType::Link, 0o755, 0), path, first)?,
        }
    }
    Ok(())
}

/// An archive for `docker load`, and its sources. Equal files give an equal image.
fn pack(name: &str, installers: Files) -> io::Result<(File, Vec<(PathBuf, Stamp)>)> {
    let layers = layers(installers)?;
    let sources = layers.iter().flat_map(Files::values).map(|path| (path.clone(), stamp(path))).collect();
    let mut archive = new_archive()?;
    let mut paths = Vec::new();
    let mut digests = Vec::new();
    for (index, files) in layers.iter().filter(|files| !files.is_empty()).enumerate() {
        let mut layer = new_archive()?;
        if index == 0 {
            add_skeleton(&mut layer)?;
        }
        add_files(&mut layer, files)?;
        let mut layer = finish(layer)?;
        let mut hasher = Sha256::new();
        io::copy(&mut layer, &mut hasher)?;
        layer.rewind()?;
        let path = format!("layer-{index}.tar");
        add_file(&mut archive, path.as_ref(), layer)?;
        paths.push(path);
        digests.push(format!("sha256:{:x}", hasher.finalize()));
    }
    let mut variables =
        vec!["PATH=/usr/local/bin:/usr/bin:/bin".to_owned(), format!("SSL_CERT_FILE={}", CERTIFICATES[0])];
    variables.extend((!locale_files().is_empty()).then(|| "LANG=C.UTF-8".into()));
    let config = serde_json::json!({
        "architecture": architecture(std::env::consts::ARCH),
        "os": "linux",
        "config": {"Env": variables, "Cmd": ["sh"]},
        "rootfs": {"type": "layers", "diff_ids": digests},
    });
    let manifest = serde_json::json!([{"Config": "config.json", "RepoTags": [name], "Layers": paths}]);
    add_text(&mut archive, "config.json", &config.to_string())?;
    add_text(&mut archive, "manifest.json", &manifest.to_string())?;
    Ok((finish(archive)?, sources))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_those_that_run_on_every_cpu() {
        let listed = "/usr/bin/gzip:\n\tlinux-vdso.so.1 (0x7f)\n\tlibgone.so => not found\n\
                      \tlibz.so.1 => /lib64/glibc-hwcaps/x86-64-v3/libz.so.1 (0x7f)\n\
                      \tlibc.so.6 => /lib64/libc.so.6 (0x7f)\n\t/lib64/ld-linux-x86-64.so.2 (0x7f)\n";
        let wanted = ["/lib64/libz.so.1", "/lib64/libc.so.6", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(libraries_in(listed), wanted.map(PathBuf::from));
        assert_eq!(below_usr("/lib64/a".as_ref()), below_usr("/usr/lib64/a".as_ref()));
    }
}
