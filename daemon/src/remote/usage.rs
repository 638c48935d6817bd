//! What desktops take of CPUs and memory, from any desktop.

use super::pods::ClusterPods;
use super::{TOTALS, USAGE, request, serve};
use gaggle_agent::{Agent, Total, TotalsQuery, UsageOwner};
use gaggle_base::pods::StreamError;
use gaggle_base::usage::{Measured, Usages};
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_gossip::transport::{Stream, Transport};
use std::time::Duration;

/// A first measurement takes a second.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The largest answer: some 300 bytes for each of the containers that are told of.
const ANSWER_LIMIT: usize = 4 << 20;
/// The same for the totals of 10,000 owners.
const TOTALS_LIMIT: usize = 16 << 20;
/// Desktops that ask at once.
const SERVED: usize = 16;

#[async_trait::async_trait]
impl Usages for ClusterPods {
    async fn measured(&self, node: &str) -> Result<Measured, StreamError> {
        if node == self.node {
            return self.agent.usage().await;
        }
        let peer = self.peer(node)?;
        let mut stream = peer.ask(USAGE, &(), ANSWER_WITHIN).await?;
        read_frame(&mut stream, ANSWER_LIMIT).await.map_err(|error| {
            StreamError::Unavailable(format!("cannot get the resource usage of node {node}: {error}"))
        })
    }
}

impl ClusterPods {
    /// What pods have used on a node.
    pub(crate) async fn totals(
        &self,
        node: &str,
        query: TotalsQuery,
    ) -> anyhow::Result<Vec<(UsageOwner, Total)>> {
        if node == self.node {
            return Ok(self.agent.totals(query).await);
        }
        let peer = self.peer(node)?;
        // Waiting for a node that is off would hold up every `workflow get`.
        anyhow::ensure!(
            self.membership.members().borrow().iter().any(|member| member.peer == peer.id && member.alive)
        );
        let mut stream = peer.ask(TOTALS, &query, ANSWER_WITHIN).await?;
        Ok(tokio::time::timeout(ANSWER_WITHIN, read_frame(&mut stream, TOTALS_LIMIT)).await??)
    }
}

pub(crate) async fn serve_totals(transport: Transport, agent: Agent) {
    let one = |mut stream: Stream| {
        let agent = agent.clone();
        async move {
            let totals = agent.totals(request(&mut stream).await?).await;
            write_frame(&mut stream, &Ok::<_, StreamError>(())).await?;
            write_frame(&mut stream, &totals).await
        }
    };
    serve(transport, TOTALS, SERVED, one).await;
}

/// Tells other desktops what this one takes, until the transport ends.
pub(crate) async fn serve_usage(transport: Transport, agent: Agent) {
    serve(transport, USAGE, SERVED, |stream| serve_one(stream, agent.clone())).await;
}

async fn serve_one(mut stream: Stream, agent: Agent) -> std::io::Result<()> {
    let () = request(&mut stream).await?;
    match agent.usage().await {
        Ok(measured) => {
            write_frame(&mut stream, &Ok::<_, StreamError>(())).await?;
            write_frame(&mut stream, &measured).await
        }
        Err(error) => write_frame(&mut stream, &Err::<(), _>(error)).await,
    }
}
