//! A cell whose initialization continues when its caller gives up.

use std::sync::{Arc, OnceLock};

use casemate_aws_wire::{Error, Result};
use tokio::sync::Mutex;

/// Like Tokio's `OnceCell`, which however starts again with the next caller when the first is
/// cancelled. Work that takes longer than its callers wait would then be repeated without end.
pub(super) struct DetachedCell<T> {
    value: Arc<OnceLock<T>>,
    turn: Arc<Mutex<()>>,
}

impl<T: Clone + Send + Sync + 'static> DetachedCell<T> {
    pub(super) fn new() -> Self {
        Self { value: Arc::default(), turn: Arc::default() }
    }

    pub(super) fn get(&self) -> Option<T> {
        self.value.get().cloned()
    }

    /// Runs `init` in a task of its own, unless the value is there once all earlier attempts have
    /// ended.
    pub(super) async fn get_or_try_init(
        &self,
        init: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        if let Some(value) = self.get() {
            return Ok(value);
        }

        let cell = Arc::clone(&self.value);
        let attempt = tokio::spawn(async move {
            let _turn = turn;
            init.await.map(|value| cell.get_or_init(|| value).clone())
        });
        attempt.await.map_err(Error::internal)?
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn an_attempt_outlives_its_caller_and_only_a_failed_one_is_repeated() {
        let cell = DetachedCell::new();
        assert!(cell.get_or_try_init(async { Err(Error::throttled()) }).await.is_err());

        let (finish, finished) = oneshot::channel();
        let slow = cell.get_or_try_init(async { Ok(finished.await.unwrap()) });
        assert!(timeout(Duration::ZERO, slow).await.is_err());

        finish.send("first").unwrap();
        assert_eq!(cell.get_or_try_init(async { Ok("second") }).await.unwrap(), "first");
    }
}
