//! Workflow artifacts: files in an internal volume, kept while a workflow's record lists them.

use crate::Storage;
use crate::files::reader;
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::ArtifactError;
use gaggle_sched::storage::{ARTIFACTS, Error, Name, ROOT};
use std::sync::Arc;

impl Storage {
    pub(crate) fn read_artifact(self: &Arc<Self>, name: &str) -> Result<ByteStream, ArtifactError> {
        let inode = self.read(|records| records.tree(ARTIFACTS).lookup(ROOT, &Name::from(name.to_owned())));
        Ok(self.read_extents(inode.map_err(classify)?.extents))
    }

    pub(crate) async fn write_artifact(
        self: &Arc<Self>,
        name: &str,
        content: ByteStream,
    ) -> Result<(), ArtifactError> {
        let (namespace, _) = name.split_once('_').unwrap_or_default();
        let name = Name::from(name.to_owned());
        self.write_for_namespace(namespace, ARTIFACTS, name, reader(content)).await.map_err(classify)
    }
}

fn classify(error: Error) -> ArtifactError {
    match error {
        Error::NotFound => ArtifactError::NotFound,
        Error::Io(why) | Error::Disrupted(why) => ArtifactError::Unavailable(why),
        other => ArtifactError::Failed(other.to_string()),
    }
}
