//! Computes an answer once for all requests within some time.

use std::collections::HashMap;
use std::future::Future;
use std::hash::Hash;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;

/// Answers by question. Old ones are dropped when the next one is computed.
pub(super) struct SharedAnswers<Q, A: Clone>(Mutex<HashMap<Q, Pending<A>>>);

struct Pending<A: Clone> {
    asked_at: Instant,
    answer: Shared<BoxFuture<'static, A>>,
}

impl<Q, A: Clone> Default for SharedAnswers<Q, A> {
    fn default() -> SharedAnswers<Q, A> {
        SharedAnswers(Mutex::new(HashMap::new()))
    }
}

impl<Q: Eq + Hash, A: Clone + Send + Sync + 'static> SharedAnswers<Q, A> {
    /// The answer that was requested at most `age_max` ago, or else that of `compute`.
    pub(super) async fn get(
        &self,
        question: Q,
        age_max: Duration,
        compute: impl Future<Output = A> + Send + 'static,
    ) -> A {
        let answer = {
            let mut pending = self.0.lock();
            pending.retain(|_, pending| pending.asked_at.elapsed() < age_max);
            let pending = pending.entry(question).or_insert_with(|| {
                // A task of its own: it finishes even if all waiting viewers disconnect.
                let task = tokio::spawn(compute);
                let answer = async { task.await.expect("a panic ends the process") };
                Pending { asked_at: Instant::now(), answer: answer.boxed().shared() }
            });
            pending.answer.clone()
        };
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn many_who_ask_get_one_answer_until_it_is_old() {
        let (answers, asked) = (SharedAnswers::default(), Arc::new(AtomicU32::new(0)));
        let get = |age_max| {
            let asked = asked.clone();
            answers.get("question", age_max, async move {
                tokio::task::yield_now().await;
                asked.fetch_add(1, Ordering::Relaxed)
            })
        };
        let minute = Duration::from_secs(60);
        let first = futures::future::join_all((0..1_000).map(|_| get(minute))).await;
        assert!(first.iter().all(|answer| *answer == 0));
        assert_eq!(get(Duration::ZERO).await, 1);
        assert_eq!(asked.load(Ordering::Relaxed), 2);
    }
}
