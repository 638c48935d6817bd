//! Transfers that leave out the layers that the receiver has.
//!
//! 1. The sender lists the image's layers ([`Agent::image_layers`](crate::Agent::image_layers)).
//! 2. The receiver finds the local image that begins with most of them ([`LocalLayers`]).
//! 3. The sender reads its archive once to learn which files are those layers, because Docker writes that list last. It then sends
//!    the archive without them.
//! 4. The classic store loads such an archive as it is. The containerd store needs each layer's blob to save the image again, and
//!    may have a layer in another compression than the sender. There the receiver writes a manifest that names its own blobs.

mod complete;
mod layout;
mod omit;
mod receive;
mod send;
#[cfg(test)]
mod tests;

pub use receive::LocalLayers;
pub(crate) use send::Surveys;

/// How many layers two images share. A layer is shared only together with all below it.
fn shared_count(one: &[String], other: &[String]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
