//! Transfers that leave out the layers that the receiver has.
//!
//! 1. The sender lists the image's layers ([`Agent::image_layers`](crate::Agent::image_layers)).
//! 2. The receiver finds the local image that begins with most of them ([`LocalLayers`]).
//! 3. The sender writes an archive without them, from containerd's files if it can. Otherwise it filters Docker's archive, which
//!    it must read once before to learn which files are those layers: Docker writes that list last.
//! 4. The classic store loads such an archive as it is. The containerd store needs each layer's blob to save the image again, and
//!    may have a layer in another compression than the sender. There the receiver writes a manifest that names its own blobs.

mod blob_store;
mod complete;
mod layout;
mod omit;
mod receive;
mod send;
#[cfg(test)]
mod tests;

pub(super) use blob_store::StoredImage;
pub use receive::LocalLayers;
pub(crate) use send::Surveys;

/// How many layers two images share. A layer is shared only together with all below it.
fn shared_count(one: &[String], other: &[String]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
