//! What each sensor has: a thread, and its part of the shared report.

use belay_proto::health::{HealthReport, Level, Source, Symptom};
use tokio::sync::watch;

/// The shared report, in which each sensor updates its own part.
#[derive(Clone, Default)]
pub(super) struct SharedReport(pub(super) watch::Sender<HealthReport>);

impl SharedReport {
    pub(super) fn set<T: PartialEq>(&self, piece: fn(&mut HealthReport) -> &mut T, value: T) {
        self.0.send_if_modified(|report| set_if_changed(piece(report), value));
    }

    /// Sets or clears the symptom from one source, but keeps the old text while the level stays the same.
    ///
    /// Each change becomes a log entry, so a text with a temperature in it would otherwise cause one every minute.
    pub(super) fn symptom(&self, source: Source, found: Option<(Level, String)>) {
        self.0.send_if_modified(|HealthReport { symptoms, .. }| {
            let before = symptoms.iter().find(|symptom| symptom.source == source).map(|symptom| symptom.level);
            if before == found.as_ref().map(|found| found.0) {
                return false;
            }
            symptoms.retain(|symptom| symptom.source != source);
            symptoms.extend(found.map(|(level, text)| Symptom { source, level, text }));
            symptoms.sort();
            true
        });
    }
}

/// Stores the value, and returns whether it differs from the old one.
pub(super) fn set_if_changed<T: PartialEq>(place: &mut T, value: T) -> bool {
    std::mem::replace(place, value) != *place
}

pub(super) fn spawn(subject: &str, work: impl FnOnce() + Send + 'static) {
    if let Err(error) = std::thread::Builder::new().name(subject.to_owned()).spawn(work) {
        tracing::error!("cannot watch this host's {subject}: {error}; restart belayd");
    }
}
