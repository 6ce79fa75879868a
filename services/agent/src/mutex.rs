//! A mutex that ignores poisoning.

use std::sync::{self, MutexGuard, PoisonError};

/// A mutex that ignores poisoning.
///
/// Release builds abort on a panic, so poisoning can only happen in other builds. Ignoring it is
/// safe, because one of these holds for all data behind such a lock:
/// - it is always replaced as a whole,
/// - it is read again from the kernel or from a file, or
/// - it fails safe. For example, a half-updated fence blocks its address.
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
