//! Keeps sensitive content out of the log while the host processes it. That work spans several tasks, so a mask applies to
//! the whole process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing_subscriber::layer::{Context, Filter};

type Mask = Arc<dyn Fn(&str) -> String + Send + Sync>;

static MASKS: Mutex<Vec<Mask>> = Mutex::new(Vec::new());

fn masks() -> MutexGuard<'static, Vec<Mask>> {
    MASKS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Every entry of the log passes through its function until it is dropped.
#[must_use]
pub struct LogMask(Mask);

impl LogMask {
    pub fn new(mask: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        let mask: Mask = Arc::new(mask);
        masks().push(Arc::clone(&mask));
        Self(mask)
    }
}

impl Drop for LogMask {
    fn drop(&mut self) {
        masks().retain(|mask| !Arc::ptr_eq(mask, &self.0));
    }
}

/// The text as the log would show it now.
pub fn masked(text: &str) -> String {
    masks().iter().fold(text.to_owned(), |text, mask| mask(&text))
}

/// Keeps an event out of traces if the log masks a part of it.
pub(crate) struct WithoutContent;

impl<S> Filter<S> for WithoutContent {
    fn enabled(&self, _: &tracing::Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &tracing::Event<'_>, _: &Context<'_, S>) -> bool {
        let text = format!("{event:?}");
        masked(&text) == text
    }
}
