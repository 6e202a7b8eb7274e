//! Asks all other processes, for the commands that cover the whole of a single Redis.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use proto::post::question::About;
use proto::post::{Answer, Question};
use tokio::time::timeout;

use super::Post;
use super::link::Reach;
use super::roster::Peer;

/// How long a process is waited for that has not answered the last question in time: a round trip between zones.
const SLOW_WAIT: Duration = Duration::from_millis(50);

/// Why a process has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// It has stopped, or is of version 0.3.0.
    Absent,
    /// It may have clients.
    Silent,
}

/// How long to wait for answers.
#[derive(Clone, Copy, Debug)]
pub enum Patience {
    /// Until a process counts as down.
    Full,
    /// At most so long, and hardly at all for a process that has not answered last time.
    UpTo(Duration),
}

impl Post {
    /// Asks them all at once.
    pub async fn ask(
        self: &Arc<Post>,
        about: About,
        patience: Patience,
    ) -> Vec<(Peer, Result<Answer, Unanswered>)> {
        let Some(router) = self.router() else { return Vec::new() };
        let asked = self.present_links().into_iter().map(|link| {
            let wait_max = match patience {
                Patience::Full => self.timeout(&link.peer, self.silence_max()),
                Patience::UpTo(_) if link.is_slow.load(Ordering::Relaxed) => SLOW_WAIT,
                Patience::UpTo(wait_max) => wait_max + router.shard().group().quorum_delay() * 2,
            };
            let asking = link.peer.ask(&router, Question { about: Some(about.clone()) });
            let (asking, asked) = (timeout(self.silence_max().max(wait_max), asking), link.clone());
            // In a task, so that a late answer shows that the process is back. It ends by its timeout.
            let task = tokio::spawn(async move {
                let answer = asking.await.ok()?;
                asked.is_slow.store(false, Ordering::Relaxed);
                Some(answer)
            });
            async move {
                let answer = match timeout(wait_max, task).await {
                    Ok(Ok(Some(Ok(answer)))) => Ok(answer),
                    Ok(Ok(Some(Err(failure))))
                        if link.peer.reach_after(&failure) != Reach::Trying =>
                    {
                        Err(Unanswered::Absent)
                    }
                    _ => Err(Unanswered::Silent),
                };
                link.is_slow.store(answer == Err(Unanswered::Silent), Ordering::Relaxed);
                (link.peer.clone(), answer)
            }
        });
        join_all(asked).await
    }
}
