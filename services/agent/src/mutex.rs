//! A mutex that ignores poisoning.

use std::sync::{self, MutexGuard, PoisonError};

/// A mutex that ignores poisoning. Release builds abort on a panic, so only other builds are
/// affected. They can safely continue, because locked data is replaced as a whole, is reread from
/// the kernel or a file, or fails safe: a half-updated fence closes.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
