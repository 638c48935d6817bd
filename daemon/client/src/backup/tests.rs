//! Repositories in temporary directories. The end-to-end suite `storage` has a cluster.

use super::fault::Fault;
use super::lock::{EXPIRY, Lock, PRUNE};
use super::manifest::{FORMAT, Series, Volume, encode_listing};
use super::objects::Saved;
use super::pieces::{Pieces, RECORD, Reading};
use super::repository::{index_keys, listing_keys, piece_key};
use super::*;
use gaggle_base::listing::{Details, Entry, Kind};
use serde_json::json;
use std::fs::{self, File};
use std::time::{Duration, SystemTime};

struct Location {
    dir: tempfile::TempDir,
    repository: Repository,
}

fn hash(content: &str) -> String {
    blake3::hash(content.as_bytes()).to_string()
}

fn cluster(uid: &str) -> Option<ClusterUid> {
    Some(ClusterUid(uid.into()))
}

fn manifest(namespace: Option<&str>, volumes: Vec<Volume>) -> Manifest {
    let names = namespace.map_or(vec!["default", "kube-system"], |name| vec![name]);
    let object = |name| json!({"kind": "Namespace", "metadata": {"name": name}});
    let objects = names.into_iter().map(|name| Saved { collection: String::new(), object: object(name) });
    let series =
        Series { cluster: cluster("own"), namespace: namespace.map(Into::into), unlisted: Vec::new() };
    Manifest { format: FORMAT, series, objects: objects.collect(), volumes, ..Manifest::default() }
}

impl Location {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::Directory(dir.path().into());
        repository.prepare().unwrap();
        Self { dir, repository }
    }

    fn path(&self, key: &str) -> PathBuf {
        self.dir.path().join(key)
    }

    fn has(&self, content: &str) -> bool {
        self.path(&piece_key(&hash(content))).exists()
    }

    /// Keeps the file's size and its time of modification.
    fn damage(&self, key: &str) {
        let path = self.path(key);
        let modified = path.metadata().unwrap().modified().unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes[0] ^= 1;
        // A file system's clock has coarse ticks.
        std::thread::sleep(Duration::from_millis(20));
        fs::write(&path, bytes).unwrap();
        File::options().write(true).open(&path).unwrap().set_modified(modified).unwrap();
    }

    /// Each file is named after its content.
    async fn volume(&self, name: &str, contents: &[&str]) -> Volume {
        let mut pieces = Pieces::open(&self.repository, Reading::All).await.unwrap();
        let mut files = Vec::new();
        for content in contents {
            let size = content.len() as u64;
            self.repository.put(&piece_key(&hash(content)), content.as_bytes().into()).await.unwrap();
            pieces.note_written(&hash(content), size);
            let parts = vec![(size, Some(hash(content)))];
            let path = content.to_string();
            let entry = Entry { path, kind: Kind::File, size, mode: 0o644, mtime_ns: 0, target: None, parts };
            files.push((entry, Details::default()));
        }
        let listing = pieces.store_listing(&encode_listing(files).unwrap()).await.unwrap();
        pieces.finish().await.unwrap();
        Volume { namespace: "default".into(), name: name.into(), listing, bytes: 0, missing: Vec::new() }
    }

    /// Returns the hash of the backup's only listing.
    async fn add(&self, name: &str, namespace: Option<&str>, contents: &[&str]) -> String {
        let manifest = manifest(namespace, vec![self.volume("data", contents).await]);
        Index::write(&self.repository, name, &manifest).await.unwrap();
        manifest.volumes[0].listing.clone()
    }

    async fn index(&self, name: &str) -> Result<Stored<Index>, Unreadable> {
        Index::read(&self.repository, name).await.unwrap()
    }

    async fn is_intact(&self, name: &str) -> bool {
        verify::run(&self.repository, &self.index(name).await.unwrap()).await.is_ok()
    }

    async fn keep(&self, keep: usize) -> anyhow::Result<Vec<String>> {
        prune::run(&self.repository, &Selection::AllBut { keep, namespace: None, cluster: None }, false)
            .await?;
        self.repository.backups().await
    }
}

#[tokio::test]
async fn any_changed_bit_of_an_index_is_noticed_and_costs_nothing() {
    let location = Location::new();
    Index::write(&location.repository, "1", &manifest(Some("lab"), Vec::new())).await.unwrap();
    let keys = index_keys("1");
    let intact = fs::read(location.path(&keys[0])).unwrap();
    for bit in 0..8 * intact.len() {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let [damaged, other] = [&keys[bit % 2], &keys[1 - bit % 2]];
        fs::write(location.path(damaged), &bytes).unwrap();
        fs::write(location.path(other), &intact).unwrap();
        let stored = location.index("1").await.unwrap();
        assert_eq!((&stored.bytes, stored.fault), (&intact, Some(Fault::Damaged.of(damaged))));
        fs::remove_file(location.path(other)).unwrap();
        assert!(location.index("1").await.is_err(), "{}", String::from_utf8_lossy(&bytes));
    }
}

#[tokio::test]
async fn an_index_of_0_3_0_is_intact_without_copies_and_shows_its_namespace() {
    let location = Location::new();
    for namespace in [None, Some("lab")] {
        let volume = location.volume("data", &["a"]).await;
        fs::remove_file(location.path(&listing_keys(&volume.listing)[1])).unwrap();
        let Manifest { objects, volumes, .. } = manifest(namespace, vec![volume]);
        let index = json!({"format": 1, "objects": objects, "volumes": volumes});
        fs::write(location.path("backups/1.json"), index.to_string()).unwrap();
        let index = location.index("1").await.unwrap().content;
        assert_eq!((index.has_checksum, index.manifest.series.namespace.as_deref()), (false, namespace));
        assert!(location.is_intact("1").await);
    }
}

#[tokio::test]
async fn the_loss_of_any_file_fails_the_verification() {
    let location = Location::new();
    let listing = location.add("1", None, &["a"]).await;
    for key in [index_keys("1"), listing_keys(&listing)].concat().into_iter().chain([piece_key(&hash("a"))]) {
        let intact = fs::read(location.path(&key)).unwrap();
        location.damage(&key);
        assert!(!location.is_intact("1").await, "{key}");
        fs::remove_file(location.path(&key)).unwrap();
        assert_eq!(location.repository.backups().await.unwrap(), ["1"]);
        assert!(!location.is_intact("1").await, "{key}");
        fs::write(location.path(&key), intact).unwrap();
        assert!(location.is_intact("1").await, "{key}");
    }
}

#[tokio::test]
async fn damage_costs_only_the_damaged_files() {
    let location = Location::new();
    let volumes = vec![location.volume("lost", &["a"]).await, location.volume("data", &["b", "c"]).await];
    listing_keys(&volumes[0].listing).iter().for_each(|key| location.damage(key));
    location.damage(&listing_keys(&volumes[1].listing)[0]);
    location.damage(&piece_key(&hash("b")));
    let index = Index { manifest: manifest(None, volumes), has_checksum: true };
    let out = location.path("out");
    let error = extract::run(&location.repository, &index, &out, None).await.unwrap_err();
    assert!(error.to_string().contains("--repair"), "{error}");
    let exists = ["default/data/b", "default/data/c", "objects.json"].map(|path| out.join(path).exists());
    assert_eq!(exists, [false, true, true]);
}

#[cfg(unix)]
#[tokio::test]
async fn a_piece_that_has_changed_is_not_reused() {
    let location = Location::new();
    let contents = ["same", "flip", "trim", "gone", "fold"];
    location.volume("data", &contents).await;
    let hashes = contents.map(hash);
    let [_, flipped, trimmed, gone, folder] = hashes.each_ref().map(|hash| piece_key(hash));
    location.damage(&flipped);
    fs::write(location.path(&trimmed), "t").unwrap();
    fs::remove_file(location.path(&gone)).unwrap();
    fs::remove_file(location.path(&folder)).unwrap();
    fs::create_dir(location.path(&folder)).unwrap();
    for unread in [4, 0] {
        let mut pieces = Pieces::open(&location.repository, Reading::ChangedAnd(0)).await.unwrap();
        pieces.check("", hashes.iter().map(|hash| (hash.as_str(), 4))).await.unwrap();
        assert_eq!(
            hashes.each_ref().map(|hash| pieces.fault(hash).is_some()),
            [false, true, true, true, true]
        );
        assert_eq!(pieces.unread_bytes(), unread);
        location.damage(RECORD);
    }
    location.repository.put(&folder, b"fold".into()).await.unwrap();
}

#[tokio::test]
async fn unchanged_pieces_are_read_in_turn() {
    let location = Location::new();
    let contents = ["a", "b", "c"];
    location.volume("data", &contents).await;
    let mut read = Vec::new();
    for _ in contents {
        let mut pieces = Pieces::open(&location.repository, Reading::ChangedAnd(1)).await.unwrap();
        for content in contents {
            let before = pieces.read_bytes();
            pieces.check("", [(hash(content).as_str(), 1)].into_iter()).await.unwrap();
            read.extend((pieces.read_bytes() > before).then_some(content));
        }
        assert_eq!(pieces.unread_bytes(), 2);
        pieces.finish().await.unwrap();
    }
    read.sort();
    assert_eq!(read, contents);
}

#[tokio::test]
async fn a_piece_that_goes_during_a_backup_fails_it() {
    let location = Location::new();
    location.volume("data", &["a"]).await;
    let mut pieces = Pieces::open(&location.repository, Reading::All).await.unwrap();
    pieces.check("", [(hash("a").as_str(), 1)].into_iter()).await.unwrap();
    fs::remove_file(location.path(&piece_key(&hash("a")))).unwrap();
    let error = pieces.finish().await.unwrap_err().to_string();
    assert!(error.contains("was deleted or changed meanwhile"), "{error}");
}

#[tokio::test]
async fn backups_that_end_together_get_different_names() {
    let location = Location::new();
    let manifests = [Some("a"), Some("b")].map(|namespace| manifest(namespace, Vec::new()));
    let writes = manifests.iter().map(|manifest| save::write_index(&location.repository, manifest));
    futures::future::try_join_all(writes).await.unwrap();
    assert_eq!(location.repository.backups().await.unwrap().len(), 2);
}

#[tokio::test]
async fn pruning_keeps_the_newest_of_each_namespace_and_what_they_need() {
    let location = Location::new();
    let old = location.add("1", None, &["old", "shared"]).await;
    location.add("2", Some("lab"), &["old lab"]).await;
    location.add("3", Some("lab"), &["lab"]).await;
    location.add("4", None, &["shared"]).await;
    location.add("5", Some("other"), &["other"]).await;
    fs::write(location.path("pieces/a/notes"), "").unwrap();
    let prune = async |namespace, is_dry_run| {
        prune::run(
            &location.repository,
            &Selection::AllBut { keep: 1, namespace, cluster: None },
            is_dry_run,
        )
        .await
        .unwrap();
        (location.repository.backups().await.unwrap().concat(), location.has("old"), location.has("old lab"))
    };
    assert_eq!(prune(None, true).await, ("12345".into(), true, true));
    assert_eq!(prune(Some("lab"), false).await, ("1345".into(), true, false));
    assert_eq!(prune(None, false).await, ("345".into(), false, false));
    assert!(listing_keys(&old).iter().all(|key| !location.path(key).exists()));
    assert!(location.path("pieces/a/notes").exists());
    for name in ["3", "4", "5"] {
        assert!(location.is_intact(name).await, "{name}");
    }
}

#[tokio::test]
async fn pruning_removes_only_backups_that_are_known_to_be_of_this_cluster() {
    let location = Location::new();
    let clusters = [None, None, cluster("other"), cluster("own"), cluster("other"), cluster("own")];
    for (name, cluster) in ["1", "2", "3", "4", "5", "6"].into_iter().zip(clusters) {
        let mut manifest = manifest(None, vec![location.volume("data", &[name]).await]);
        manifest.series.cluster = cluster;
        Index::write(&location.repository, name, &manifest).await.unwrap();
    }
    assert!(location.keep(1).await.unwrap_err().to_string().contains("several clusters"));
    for (uid, left) in [("third", "123456"), ("own", "12356")] {
        let selection = Selection::AllBut { keep: 1, namespace: None, cluster: cluster(uid) };
        prune::run(&location.repository, &selection, false).await.unwrap();
        assert_eq!(location.repository.backups().await.unwrap().concat(), left);
    }
    prune::run(&location.repository, &Selection::Named(&["6".into()]), false).await.unwrap();
    assert_eq!(location.keep(1).await.unwrap(), ["1", "2", "5"]);
    for name in ["1", "2", "5"] {
        assert!(location.is_intact(name).await, "{name}");
    }
}

#[tokio::test]
async fn an_index_that_records_no_cluster_opens() {
    let location = Location::new();
    let index = json!({"format": 1, "namespace": "lab", "objects": [], "volumes": []});
    fs::write(location.path("backups/1.json"), checksum::encode(&index).unwrap()).unwrap();
    let series = location.index("1").await.unwrap().content.manifest.series;
    assert!(series.cluster.is_none() && series.covers("lab", "Secret") && !series.covers("other", "Secret"));
}

#[tokio::test]
async fn a_new_backup_is_the_newest_whatever_the_clock_says() {
    let location = Location::new();
    location.add("2999-01-01-000000", None, &["a"]).await;
    for _ in 0..11 {
        let name = save::write_index(&location.repository, &manifest(None, Vec::new())).await.unwrap();
        assert_eq!(location.repository.backups().await.unwrap().pop(), Some(name));
    }
}

#[tokio::test]
async fn a_restore_does_not_pass_over_a_backup_that_it_cannot_read() {
    let location = Location::new();
    for (name, namespace) in [("1", None), ("2", None), ("3", Some("lab")), ("4", Some("other"))] {
        location.add(name, namespace, &["a"]).await;
    }
    let names = location.repository.backups().await.unwrap();
    index_keys("1").iter().for_each(|key| location.damage(key));
    assert_eq!(newest(&location.repository, &names).await.unwrap(), ["4", "3", "2"]);
    index_keys("3").iter().for_each(|key| location.damage(key));
    assert!(newest(&location.repository, &names).await.unwrap_err().to_string().contains("backup 3"));
}

#[tokio::test]
async fn a_backup_with_a_gap_does_not_displace_a_complete_one() {
    let location = Location::new();
    location.add("1", None, &["a"]).await;
    let lacking = Manifest { unclaimed: vec!["pvc-1".into()], ..manifest(None, Vec::new()) };
    Index::write(&location.repository, "2", &lacking).await.unwrap();
    assert_eq!(location.keep(1).await.unwrap(), ["1", "2"]);
}

#[tokio::test]
async fn a_damaged_or_incomplete_backup_does_not_displace_a_complete_one() {
    let location = Location::new();
    location.add("1", None, &["a"]).await;
    location.add("2", None, &["b"]).await;
    location.add("3", None, &["c", "d"]).await;
    let volume = Volume { missing: vec!["f".into()], ..location.volume("data", &["e"]).await };
    Index::write(&location.repository, "4", &manifest(None, vec![volume])).await.unwrap();
    location.damage(&piece_key(&hash("c")));
    assert_eq!(location.keep(1).await.unwrap(), ["2", "3", "4"]);
    assert_eq!(["a", "b", "c", "d", "e"].map(|it| location.has(it)), [false, true, true, true, true]);
}

#[tokio::test]
async fn nothing_is_pruned_while_the_needs_of_a_kept_backup_are_unknown() {
    for harm in ["index", "listing", "format"] {
        let location = Location::new();
        location.add("1", None, &["a"]).await;
        location.add("2", None, &["b"]).await;
        let listing = location.add("3", None, &["c"]).await;
        for key in if harm == "listing" { listing_keys(&listing) } else { index_keys("3") } {
            fs::write(location.path(&key), if harm == "format" { r#"{"format": 2}"# } else { "{" }).unwrap();
        }
        let error = location.keep(1).await.unwrap_err().to_string();
        assert!(
            error.starts_with("nothing was removed") && location.has("a") && location.has("c"),
            "{error}"
        );
        prune::run(&location.repository, &Selection::Named(&["3".into()]), false).await.unwrap();
        assert_eq!(["a", "b", "c"].map(|it| location.has(it)), [true, true, false]);
    }
}

#[tokio::test]
async fn pruning_goes_on_where_it_was_killed() {
    let location = Location::new();
    for name in ["1", "2", "3"] {
        location.add(name, None, &[name]).await;
    }
    let has_deleted = tokio::sync::Notify::new();
    let killed = Lock::hold(&location.repository, PRUNE, async |_| {
        for key in index_keys("1").iter().chain(&index_keys("2")[1..]) {
            location.repository.delete(key).await?;
        }
        has_deleted.notify_one();
        std::future::pending::<anyhow::Result<()>>().await
    });
    tokio::select! {
        ended = killed => panic!("{ended:?}"),
        () = has_deleted.notified() => {}
    }
    fs::write(location.path("pieces/a/.tmpAbCdEf"), "").unwrap();
    assert_eq!(location.keep(1).await.unwrap(), ["3"]);
    assert_eq!(["1", "2", "3"].map(|it| location.has(it)), [false, false, true]);
    assert!(location.repository.list("locks").await.unwrap().is_empty());
    assert!(location.repository.temporary_files().unwrap().is_empty());
}

#[tokio::test]
async fn pruning_and_a_backup_exclude_each_other() {
    let location = Location::new();
    let repository = &location.repository;
    location.add("1", None, &["a"]).await;
    let backup = Lock::hold(repository, "backup", async |_| {
        location.volume("data", &["in progress"]).await;
        fs::write(location.path("pieces/a/.tmpAbCdEf"), "")?;
        assert!(location.keep(1).await.unwrap_err().to_string().contains("another command"));
        Lock::hold(repository, "backup", async |second| {
            second.await_pruning().await?;
            second.remove_temporary_files().await
        })
        .await
    });
    backup.await.unwrap();
    assert!(location.has("in progress") && location.path("pieces/a/.tmpAbCdEf").exists());

    let elsewhere = File::create(location.path("locks/prune.elsewhere.0")).unwrap();
    let backup = Lock::hold(repository, "backup", async |lock| {
        tokio::time::timeout(Duration::from_millis(300), lock.await_pruning()).await.unwrap_err();
        elsewhere.set_modified(SystemTime::now() - 2 * EXPIRY)?;
        lock.await_pruning().await
    });
    backup.await.unwrap();
}
