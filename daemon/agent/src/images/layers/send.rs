//! The sender's side: the layers of an image, and its archive without some of them.

use super::layout::{Layer, survey};
use super::{StoredImage, omit, shared_count};
use crate::images::archive::{filter, written};
use crate::{Agent, ImageRequest};
use futures::{StreamExt, TryStreamExt};
use gaggle_base::pods::ByteStream;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;

/// The oldest survey is dropped beyond this number.
const MAX_SURVEYS: usize = 64;

type Survey = Arc<OnceCell<Vec<Layer>>>;

/// The layers in the archives of recently sent images, by image id. All receivers of an image share one survey.
#[derive(Default)]
pub(crate) struct Surveys(Mutex<VecDeque<(String, Survey)>>);

impl Surveys {
    fn of(&self, id: &str) -> Survey {
        let mut surveys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, survey)) = surveys.iter().find(|(other, _)| other == id) {
            return survey.clone();
        }
        let survey = Survey::default();
        surveys.push_front((id.to_owned(), survey.clone()));
        surveys.truncate(MAX_SURVEYS);
        survey
    }
}

impl Agent {
    /// The digests of the uncompressed layers of the image that [`Self::offer_image`] offers; `None` if it offers none.
    pub async fn image_layers(&self, request: &ImageRequest) -> Option<Vec<String>> {
        let offer = self.offer_image(request).await.ok()??;
        Some(self.engine_now().ok()?.image_details(&offer.name).await.ok()?.layers)
    }

    /// As [`Self::export_image`], without the lowest layers as far as they are those of `present`.
    pub fn export_image_without(&self, name: String, present: Vec<String>) -> ByteStream {
        let agent = self.clone();
        let archive = async move {
            let engine = agent.engine_now().map_err(io::Error::other)?;
            let image = engine.image_details(&name).await.map_err(io::Error::other)?;
            let count = shared_count(&image.layers, &present);
            if let Some(stored) = StoredImage::find(&*engine, &image).await {
                // Docker saves no name for a digest or an id.
                let is_tag = !name.contains('@') && !name.starts_with("sha256:");
                return Ok(written(move |to| stored.write(to, is_tag.then_some(&name), count)));
            }
            let known = agent.surveys.of(&image.id);
            let layers =
                known.get_or_try_init(|| survey(&*engine, &image.id, image.layers.len())).await?.clone();
            io::Result::Ok(filter(engine.export(&name), move |from, to| {
                omit::rewrite(from, to, &layers, &image.layers, count)
            }))
        };
        futures::stream::once(archive).try_flatten().boxed()
    }
}
