//! Secrets in a backup that others may read: they are encrypted, or left out. Pure, apart from nonces.

use super::manifest::Manifest;
use super::objects::Saved;
use anyhow::anyhow;
use chacha20poly1305::aead::Aead;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use k8s_openapi::ByteString;
use serde::{Deserialize, Serialize};

pub(super) const KIND: &str = "Secret";
const NONCE_BYTES: usize = 24;

pub(super) struct Key(pub [u8; 32]);

/// A Secret that is not among a backup's objects.
#[derive(Serialize, Deserialize)]
pub(super) struct Protected {
    pub namespace: String,
    pub name: String,
    /// A nonce, and the [`Saved`] object as JSON under XChaCha20-Poly1305. `None` if it was left out.
    pub encrypted: Option<ByteString>,
}

impl Key {
    fn encrypt(&self, secret: &Saved) -> anyhow::Result<ByteString> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let sealed = self.cipher().encrypt(&nonce.into(), &serde_json::to_vec(secret)?[..]);
        let sealed = sealed.map_err(|_| anyhow!("cannot encrypt the {}", secret.describe()))?;
        Ok(ByteString([&nonce[..], &sealed].concat()))
    }

    fn decrypt(&self, encrypted: &ByteString) -> Option<Saved> {
        let (nonce, sealed) = encrypted.0.split_first_chunk::<NONCE_BYTES>()?;
        serde_json::from_slice(&self.cipher().decrypt(nonce.into(), sealed).ok()?).ok()
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&self.0.into())
    }
}

/// Takes the Secrets out of the objects. Without a key only their names stay.
pub(crate) fn protect(manifest: &mut Manifest, key: Option<&Key>) -> anyhow::Result<()> {
    for secret in manifest.objects.extract_if(.., |saved| saved.kind() == KIND) {
        let encrypted = key.map(|key| key.encrypt(&secret)).transpose()?;
        manifest.secrets.push(Protected {
            namespace: secret.namespace().into(),
            name: secret.name().into(),
            encrypted,
        });
    }
    Ok(())
}

/// Puts the Secrets that the key decrypts back among the objects.
pub(crate) fn decrypt(manifest: &mut Manifest, key: &Key) {
    manifest.secrets.retain(|secret| {
        let Some(saved) = secret.encrypted.as_ref().and_then(|it| key.decrypt(it)) else { return true };
        manifest.objects.push(saved);
        false
    });
}

/// `NAMESPACE/NAME` of the first few, for messages. `None` if there are none.
pub(super) fn names<'a>(secrets: impl Iterator<Item = &'a Protected>) -> Option<String> {
    const SHOWN: usize = 5;
    let all: Vec<_> = secrets.map(|secret| format!("{}/{}", secret.namespace, secret.name)).collect();
    let more = if all.len() > SHOWN { format!(" and {} more", all.len() - SHOWN) } else { String::new() };
    (!all.is_empty()).then(|| all[..all.len().min(SHOWN)].join(", ") + &more)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn protected(key: Option<&Key>) -> Manifest {
        let objects = [KIND, "ConfigMap"].map(|kind| {
            let metadata =
                json!({"namespace": "lab", "name": "a", "annotations": {"applied": format!("{kind}-value")}});
            Saved { collection: String::new(), object: json!({"kind": kind, "metadata": metadata}) }
        });
        let mut manifest = Manifest { objects: objects.into(), ..Manifest::default() };
        protect(&mut manifest, key).unwrap();
        let stored = serde_json::to_string(&manifest).unwrap();
        assert!(!stored.contains("Secret-value") && stored.contains("ConfigMap-value"));
        serde_json::from_str(&stored).unwrap()
    }

    #[test]
    fn only_its_key_brings_a_secret_back() {
        let mut manifest = protected(Some(&Key([1; 32])));
        assert_eq!(manifest.gaps().count(), 0);
        decrypt(&mut manifest, &Key([2; 32]));
        assert_eq!((manifest.objects.len(), manifest.secrets.len()), (1, 1));
        decrypt(&mut manifest, &Key([1; 32]));
        assert!(manifest.secrets.is_empty());
        assert_eq!(manifest.objects[1].object["metadata"]["annotations"]["applied"], "Secret-value");
    }

    #[test]
    fn without_a_key_the_backup_is_incomplete_and_names_the_secret() {
        let gaps: Vec<_> = protected(None).gaps().map(|gap| gap.to_string()).collect();
        assert!(matches!(&gaps[..], [gap] if gap.contains("lab/a")), "{gaps:?}");
    }
}
