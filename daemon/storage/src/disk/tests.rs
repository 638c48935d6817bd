use super::*;
use crate::packs::hash_of;

#[tokio::test]
async fn a_corrupt_copy_is_not_served_and_a_renewed_one_is_not_swept() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::open(dir.path(), "n").unwrap();
    let store = async || {
        let piece = disk.receive(&b"content"[..], PIECE_BYTES).await.unwrap();
        disk.keep(&piece.path, piece.hash).unwrap();
        piece.hash
    };
    let hash = store().await;
    fs::write(disk.find(hash).unwrap(), "corrupted").unwrap();
    assert_eq!((disk.find(hash), disk.list().unwrap().len()), (None, 0));

    store().await;
    let grace = Duration::from_secs(5);
    for (renewed, left) in [(true, 1), (false, 0)] {
        locked(&disk.unwanted).insert(hash, Instant::now() - 2 * grace);
        assert!(!renewed || disk.renew(hash));
        disk.sweep(&HashSet::from([hash]), grace).unwrap();
        assert_eq!(disk.list().unwrap().len(), left);
    }
}

fn small(texts: &[&str]) -> Vec<(Hash, ByteBuf)> {
    texts.iter().map(|text| (hash_of(text.as_bytes()), ByteBuf::from(*text))).collect()
}

fn keep_small(disk: &Disk, pieces: &[(Hash, ByteBuf)]) {
    disk.keep_small(pieces).unwrap();
    disk.unpack_all().unwrap();
}

fn packs(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir.join("packs")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn small_pieces_that_a_power_cut_loses_come_back_from_their_pack() {
    let dir = tempfile::tempdir().unwrap();
    let pieces = small(&["missing", "empty", "only packed"]);
    let disk = Disk::open(dir.path(), "n").unwrap();
    keep_small(&disk, &pieces[..2]);
    disk.retire_packs().unwrap();
    disk.keep_small(&pieces[2..]).unwrap();
    assert_eq!(disk.list().unwrap().len(), 3);
    fs::remove_file(disk.path("pieces", pieces[0].0)).unwrap();
    fs::write(disk.path("pieces", pieces[1].0), "").unwrap();
    for pack in packs(dir.path()) {
        File::options().append(true).open(pack).unwrap().write_all(b"\0\0\0\x09torn").unwrap();
    }

    let disk = Disk::open(dir.path(), "n").unwrap();
    assert_eq!((packs(dir.path()).len(), disk.list().unwrap().len()), (2, 3));
    disk.retire_packs().unwrap();
    assert_eq!(packs(dir.path()).len(), 0);
    for (hash, bytes) in pieces {
        assert_eq!(fs::read(disk.find(hash).unwrap()).unwrap(), *bytes);
    }
}

#[test]
fn a_copy_that_a_write_has_just_renewed_is_not_deleted_for_room() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::open(dir.path(), "n").unwrap();
    let pieces = small(&["renewed", "old"]);
    let age = Duration::from_secs(600);
    keep_small(&disk, &pieces);
    for (hash, _) in pieces.iter() {
        File::open(disk.path("pieces", *hash)).unwrap().set_modified(SystemTime::now() - 2 * age).unwrap();
    }
    let claims = crate::reclaim::Claims::new(age);
    let seen = [0, 1].map(|index| claims.on(&disk, pieces[index].0));
    claims.add(&disk, pieces[0].0, None);
    for ((hash, _), seen) in pieces.iter().zip(&seen) {
        claims.delete(&disk, *hash, seen).unwrap();
    }
    assert_eq!(disk.list().unwrap(), HashSet::from([pieces[0].0]));
}

#[test]
fn parts_of_served_files_count_for_the_cache_and_are_evicted_from_it() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::open(dir.path(), "n").unwrap();
    let [old, new, filler] = ["old", "new", "filler"].map(|name| hash_of(name.as_bytes()));
    let bytes = vec![7; 1 << 20];
    disk.write_segment(old, 0, &bytes).unwrap();
    assert_eq!(disk.read_segment(old, 5..8), Some(vec![7; 3]));
    {
        // Without the segment, the cache would be just within its limit.
        let cache = &mut *locked(&disk.cache);
        cache.pieces.insert(filler, (Instant::now(), MAX_CACHE_BYTES));
        cache.bytes += MAX_CACHE_BYTES;
    }
    disk.write_segment(new, 0, &bytes).unwrap();
    assert!(!disk.has_segment(old, &(5..8)) && !disk.path("cache", old).exists());
    assert_eq!(locked(&disk.cache).bytes, bytes.len() as u64);
    disk.write_segment(old, 100, b"later").unwrap();
    assert_eq!(disk.read_segment(old, 5..8), None, "evicted bytes must not come back as zeros");
}

#[test]
fn a_piece_that_two_threads_unpack_stays_deleted_and_is_counted_once() {
    let dir = tempfile::TempDir::new().unwrap();
    let disk = Disk::open(dir.path(), "n").unwrap();
    for round in 0..20_u8 {
        let pieces = crate::blobs::small_pieces((0..10).map(|byte| vec![round, byte].into()).collect());
        disk.keep_small(&pieces).unwrap();
        std::thread::scope(|threads| {
            threads.spawn(|| disk.unpack_all().unwrap());
            disk.unpack_all().unwrap();
            for (hash, _) in pieces.iter() {
                disk.delete(*hash).unwrap();
            }
        });
        assert_eq!((disk.list().unwrap().len(), disk.stored_bytes()), (0, 0));
    }
}
